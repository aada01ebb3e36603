"""The job queue: its public functions, transactions and workers."""
