"""Place two orders, roll one back, and run a worker. Emails are printed instead of being sent.

    python3 -m tools.servers postgres -- python3 -m examples.django_shop

This stands in for a project's settings, migrations and worker command. It creates its tables in the
PostgreSQL database that PGHOST, PGPORT, PGUSER and PGDATABASE select.
"""

import os

import django
from django.conf import settings
from django.core.management import call_command
from django.db import connection, transaction

import leasekit
from leasekit import sql

DATABASE = os.environ["PGDATABASE"]

settings.configure(
    DATABASES={"default": {"ENGINE": "django.db.backends.postgresql", "NAME": DATABASE}},
    DEFAULT_AUTO_FIELD="django.db.models.BigAutoField",
    EMAIL_BACKEND="django.core.mail.backends.console.EmailBackend",
    INSTALLED_APPS=["examples.django_shop"],
)
django.setup()

from .models import Invoice, confirm, place_order  # noqa: E402  # needs setup

db = leasekit.connect("postgresql://")  # the same database
call_command("migrate", run_syncdb=True, verbosity=0)
sql.create_tables(connection)
leasekit.add(db=db)  # creates the queue

place_order("kept@example.com")
with transaction.atomic():
    place_order("rolled-back@example.com")
    transaction.set_rollback(True)

leasekit.work(confirm, db=db)
print("invoices:", Invoice.objects.count())
