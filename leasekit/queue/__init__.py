"""The public functions of the job queue, and their types."""
