"""The records of jobs, which the queue, effects and `hold` share: their tables and transitions."""
