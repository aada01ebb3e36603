"""Harnesses that pause, kill and cut off real processes, and then verify what is stored."""
