"""An alias of `leasekit.backends.postgres.backend` for pickles. It is not public."""

from leasekit.backends.postgres import PostgresBackend as PostgresBackend
