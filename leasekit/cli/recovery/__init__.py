"""Check a database's integrity, and read damaged SQLite files."""
