"""A Django project with one application, whose orders are confirmed by jobs."""
