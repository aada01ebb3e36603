"""The project's routes."""

from django.urls import path

from .views import create_order

urlpatterns = [path("orders", create_order)]
