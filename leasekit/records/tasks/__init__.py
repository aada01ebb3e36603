"""What only the jobs of tasks store: their locks and schedules, and their removal."""
