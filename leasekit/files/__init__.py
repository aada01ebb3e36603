"""Publish and edit files atomically."""
