"""Create the shop's tables."""

from django.db import migrations, models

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
