"""The settings of a new project, and the two that leases needs."""

SECRET_KEY = "test"
INSTALLED_APPS = ["django.contrib.contenttypes", __package__, "leasekit.django"]
DATABASES = {"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": "site.sqlite3"}}
DEFAULT_AUTO_FIELD = "django.db.models.BigAutoField"
ROOT_URLCONF = f"{__package__}.urls"
TASKS = {"default": {"BACKEND": "leasekit.django.backend.Backend", "QUEUES": ["default", "mail"]}}
