"""Create the shop's tables."""

from django.db import migrations, models
from django.db.backends.base.schema import BaseDatabaseSchemaEditor
from django.db.migrations.state import ProjectState

ID = models.BigAutoField(auto_created=True, primary_key=True, serialize=False, verbose_name="ID")


class Migration(migrations.Migration):
    """Create `Order` and `Invoice`."""

    initial = True
    operations = (
        migrations.CreateModel("Order", [("id", ID), ("email", models.EmailField())]),
        migrations.CreateModel(
            "Invoice",
            [("id", ID), ("order", models.ForeignKey("django_shop.order", models.PROTECT))],
        ),
    )

    def apply(
        self,
        project_state: ProjectState,
        schema_editor: BaseDatabaseSchemaEditor,
        collect_sql: bool = False,
    ) -> ProjectState:
        """Keep any tables that `migrate --run-syncdb` has created."""
        if "django_shop_order" in schema_editor.connection.introspection.table_names():
            return self.mutate_state(project_state)
        return super().apply(project_state, schema_editor, collect_sql)
