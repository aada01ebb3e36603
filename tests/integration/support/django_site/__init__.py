"""A Django app with the tasks, and with the tests that `test_django_app` runs in it."""
