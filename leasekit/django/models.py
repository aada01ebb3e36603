"""The model that gives the dashboard its permissions. It has no table."""

from django.db import models


class _NoRows(models.Manager["LeasesDashboard"]):
    def get_queryset(self) -> models.QuerySet[LeasesDashboard]:
        return super().get_queryset().none()  # for `dumpdata`, which reads every model


class LeasesDashboard(models.Model):
    """Stands for the dashboard in the admin site. In `shell`, a shorter name could hide another."""

    id = models.IntegerField(primary_key=True)
    objects = _NoRows()

    class Meta:
        """Keeps `migrate` from creating a table."""

        managed = False
        base_manager_name = "objects"
        verbose_name = verbose_name_plural = "dashboard"
        default_permissions = ()
        permissions = (
            ("view_dashboard", "Can view the dashboard, with the arguments and results of jobs"),
            ("change_dashboard", "Can also retry, cancel, wake and resolve jobs"),
        )
