"""The pages, as template strings. Their words for a state come from `leasekit.cli.display`."""
