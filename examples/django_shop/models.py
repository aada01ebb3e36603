"""The shop's tables."""

from django.db import models


class Order(models.Model):
    """What a customer has bought."""

    email: models.EmailField[str, str] = models.EmailField()


class Invoice(models.Model):
    """The bill for an order."""

    order: models.ForeignKey[Order, Order] = models.ForeignKey(Order, models.PROTECT)
