"""Make PostgreSQL's synchronous standbys confirm a transaction. Requires no database driver.

A commit is stored on the primary before it waits for the standbys. If a restart or a cancellation
interrupts that wait, the commit becomes visible although a promotion would lose it. A retry that
finds its work done must therefore wait too. The log is replicated in order, so any later commit
that writes to it confirms all that came before.
"""

from typing import Final

# This expression differs between a database and any standby or restored copy.
DATABASE_IDENTITY: Final = (
    "concat(extract(epoch FROM pg_postmaster_start_time()), '/', current_database())"
)
HAS_STANDBYS: Final = "current_setting('synchronous_standby_names') <> ''"
# Two columns of a query. The second keeps the server from hiding a cancelled wait.
REQUIRE_DURABLE_COMMIT: Final = """
set_config('synchronous_commit', CASE current_setting('synchronous_commit')
           WHEN 'remote_apply' THEN 'remote_apply' ELSE 'on' END, true),
CASE current_setting('client_min_messages')
WHEN 'error' THEN set_config('client_min_messages', 'warning', true) END
"""

HAS_NOT_WRITTEN: Final = "pg_current_xact_id_if_assigned() IS NULL"
# A commit waits only if its transaction wrote to the log. A message does that without a table or a
# lock, and the rollback hides it from the application's logical decoding.
WRITE_TO_LOG: Final = (
    "SAVEPOINT leases_wait",
    f"SELECT pg_logical_emit_message(true, 'leases', '') IS NULL WHERE {HAS_NOT_WRITTEN}",
    "ROLLBACK TO leases_wait",
    "RELEASE leases_wait",
)

# The source of the warning about a cancelled wait, which is translated and has no code of its own.
WAIT_FUNCTION: Final = "SyncRepWaitForLSN"
WAIT_CANCELLED: Final = "the wait for a synchronous standby was cancelled"
