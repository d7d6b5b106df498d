"""Detect and undo overrides of hasys's settings, made by ``ALTER SYSTEM`` or by lines that follow hasys's file."""

from __future__ import annotations

from hasys.resources.postgresql.server import PostgresServer
from hasys.resources.postgresql.settings import ManagedConfig

_OVERRIDE_QUERY = """
select coalesce(bool_or(source <> 'configuration file' or sourcefile <> all($1::text[])), false) from pg_settings
where name = $2
"""
"""A query for whether a setting comes from outside the given files. It returns false if the source is not visible."""


async def is_overridden(server: PostgresServer, settings: ManagedConfig, name: str) -> bool:
    """Return whether a value from outside hasys's files is in effect. Raise ``QueryFailed`` on failure."""
    return bool(await server.session.query_value(_OVERRIDE_QUERY, settings.managed_paths, name))


async def restore_precedence(server: PostgresServer, settings: ManagedConfig) -> bool:
    """Make hasys's settings take precedence in a running server, and return whether anything changed.

    Raise ``QueryFailed`` on failure.
    """
    threads = server.cluster.threads
    changed = await threads.run(settings.ensure_included_last)
    for name in await threads.run(settings.altered_settings):
        await server.session.query(f"alter system reset {name}")
        changed = True
    if changed:
        server.reload()
    return changed
