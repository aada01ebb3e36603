"""Run COMMAND as a child process, and supervise it."""
