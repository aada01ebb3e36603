"""Model checks of the transitions of steps and attempts."""
