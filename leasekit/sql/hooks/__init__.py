"""Tell an `Ending` how each driver ends a transaction."""
