"""Import paths that remain for compatibility."""
