"""The PostgreSQL backend of the CLI, `hold` and the queue, selected by a `postgresql://` URL.

Stored deadlines use the server's clock, so a worker with a wrong clock takes over neither early nor
late. The lease table accepts and returns local times in milliseconds, and converts them.

A URL can name the schema of the tables as it would for psql, as in
`postgresql://db/app?options=-csearch_path%3Djobs`. Otherwise, `schema_choice` selects it.
Connection poolers reject or ignore that startup option, so the backend removes it and sets
`search_path` in each transaction instead.
"""
