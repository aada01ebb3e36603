"""Edit and merge shared files without overwriting concurrent changes."""
