"""Tests of the survey of other locks. They require POSIX."""
