"""The SQLite and PostgreSQL backends of leasekit."""
