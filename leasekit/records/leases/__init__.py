"""The rules of leases and fences, and the statements that store their decisions."""
