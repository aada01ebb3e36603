"""Harnesses that inject crashes, I/O errors and power failures."""
