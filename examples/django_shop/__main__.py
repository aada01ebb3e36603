"""Place two orders, roll one back, and run a worker. Emails are printed instead of being sent.

    python3 -m tools.servers postgres -- python3 -m examples.django_shop

The program migrates the PostgreSQL database that PGHOST, PGPORT, PGUSER and PGDATABASE select.
"""

import os

import django
from django.core.management import call_command
from django.db import transaction

from leasekit.django import tasks

os.environ["DJANGO_SETTINGS_MODULE"] = f"{__package__}.settings"
django.setup()

from .models import Invoice  # noqa: E402  # needs setup
from .tasks import place_order  # noqa: E402

call_command("migrate", fake_initial=True, verbosity=0)  # keeps any tables that exist

place_order("kept@example.com")
with transaction.atomic():
    place_order("rolled-back@example.com")
    transaction.set_rollback(True)

tasks.work()
print("invoices:", Invoice.objects.count())
