"""Create the tables of `fence` and `record_once`."""

from django.db import migrations

from leasekit.sql import DDL


class Migration(migrations.Migration):
    """A reversal keeps the tables, because unfinished jobs would otherwise repeat their steps."""

    dependencies = (("django_shop", "0001_initial"),)
    operations = (migrations.RunSQL(DDL, reverse_sql=migrations.RunSQL.noop),)
