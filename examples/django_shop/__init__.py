"""A Django application whose orders are confirmed by jobs."""
