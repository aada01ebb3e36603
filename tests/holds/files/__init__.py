"""Tests of editing shared files."""
