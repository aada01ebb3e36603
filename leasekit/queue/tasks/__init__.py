"""Tasks: the registry, the adding of their jobs, their schedules, and their worker."""
