"""The project around the shop: its settings, queue, view, worker, migrations and tests."""
