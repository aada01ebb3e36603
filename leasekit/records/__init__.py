"""What is stored: its tables, its pure transitions and their transactions."""
