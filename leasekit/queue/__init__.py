"""The job queue: its public functions and their types. `worker` runs the jobs."""
