"""Import the project's tasks, for a worker."""

import django
from django.utils.module_loading import autodiscover_modules

lazy from leasekit.django.backend import register_project_tasks


def import_project_tasks() -> None:
    """Import the module `tasks` of each app."""
    autodiscover_modules("tasks")
    if django.VERSION >= (6, 0):  # which has added `django.tasks`
        register_project_tasks()
