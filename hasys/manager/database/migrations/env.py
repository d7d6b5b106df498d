"""The entry point for Alembic. :class:`hasys.manager.database.Database` provides the connection."""

from alembic import context

from hasys.manager.database.tables import METADATA

context.configure(connection=context.config.attributes["connection"], target_metadata=METADATA)
context.run_migrations()
