"""The subcommands of `leases`, one per module."""
