"""The import path that a handle has if 0.21.0 has pickled it."""
