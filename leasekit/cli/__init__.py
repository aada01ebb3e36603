"""The subcommands of `leases`, one per module, and their shared code."""
