"""Tests of the dashboard in Chromium, beside real workers. They need Playwright and psycopg."""
