"""Messages, tables, progress and suggested commands."""
