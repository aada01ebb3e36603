"""Sessions, pools and retries on SQLite and PostgreSQL, and the low-level store on etcd."""
