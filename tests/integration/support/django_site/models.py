"""What the tasks write."""

from django.db import models


class Note(models.Model):
    text = models.TextField()


def write(text):
    return Note.objects.create(text=text).text


def list_notes():
    return list(Note.objects.order_by("pk").values_list("text", flat=True))
