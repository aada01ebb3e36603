"""Settings for development. PGHOST, PGPORT, PGUSER and PGDATABASE select the database."""

import os

PROJECT = __name__.removesuffix(".settings")

DEBUG = True
SECRET_KEY = "for development only"
ROOT_URLCONF = f"{PROJECT}.urls"

# Other projects install the shop too, so it has no migrations, commands or hooks of its own.
INSTALLED_APPS = [PROJECT.removesuffix(".project"), PROJECT]
MIGRATION_MODULES = {"django_shop": f"{PROJECT}.shop_migrations"}

DATABASES = {
    "default": {"ENGINE": "django.db.backends.postgresql", "NAME": os.environ["PGDATABASE"]}
}
DEFAULT_AUTO_FIELD = "django.db.models.BigAutoField"
EMAIL_BACKEND = "django.core.mail.backends.console.EmailBackend"  # prints each email
