"""The `leases` command. The modules at this level parse its input and define its exit statuses.

commands  one module for each subcommand
process   running and supervising COMMAND
display   messages, tables, progress and suggested commands
recovery  integrity checks, and reading damaged files
"""
