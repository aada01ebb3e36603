"""Settings for development. PGHOST, PGPORT, PGUSER and PGDATABASE select the database."""

import os

DEBUG = True
SECRET_KEY = "for development only"
ROOT_URLCONF = f"{__package__}.urls"
INSTALLED_APPS = [__package__, "leasekit.django"]

DATABASES = {
    "default": {"ENGINE": "django.db.backends.postgresql", "NAME": os.environ["PGDATABASE"]}
}
DEFAULT_AUTO_FIELD = "django.db.models.BigAutoField"
EMAIL_BACKEND = "django.core.mail.backends.console.EmailBackend"  # prints each email
