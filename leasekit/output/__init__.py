"""Publish output files atomically, and fence off stale workers."""
