"""Fenced files: publish a new output, or edit and merge a shared file."""
