"""Tests with the real agent frameworks. They need PostgreSQL, and the groups `dev` and `agents`."""

import os

os.environ.update(LANGSMITH_TRACING="false", OPENAI_AGENTS_DISABLE_TRACING="1")

# No test uses TLS. Each HTTP client would parse a whole file of certificates, but not a directory.
os.environ.pop("SSL_CERT_FILE", None)
os.environ["SSL_CERT_DIR"] = os.path.dirname(__file__)
