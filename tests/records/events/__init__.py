"""Tests of the history: recording, reading, retention and logging."""
