"""Alembic runs this file to apply revisions. `console.database.schema` passes it an open transaction."""

from alembic import context

from console.database.tables import metadata

context.configure(connection=context.config.attributes["connection"], target_metadata=metadata)
context.run_migrations()
