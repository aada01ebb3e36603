"""The job queue: its state transitions, storage and workers."""
