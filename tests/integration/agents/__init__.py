"""Tests with the real agent frameworks. They need PostgreSQL, and the groups `dev` and `agents`."""

import os

os.environ.update(LANGSMITH_TRACING="false", OPENAI_AGENTS_DISABLE_TRACING="1")
