"""Format the experiment's results."""
