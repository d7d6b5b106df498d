"""What people type (``ALTER SYSTEM``), or write after the settings of hasys, beats these: it is taken out again."""

from __future__ import annotations

from hasys.postgresql.server import PostgresServer
from hasys.postgresql.settings import ManagedConfig

_OVERRIDE_QUERY = """
select coalesce(bool_or(source <> 'configuration file' or sourcefile <> all($1::text[])), false) from pg_settings
where name = $2
"""
"""Does a setting come from another file than these? Whoever may not know does not say so."""


async def is_overridden(server: PostgresServer, settings: ManagedConfig, name: str) -> bool:
    """Does somebody else's value hold? Raises ``Unanswered``."""
    return bool(await server.session.query_value(_OVERRIDE_QUERY, settings.managed_paths, name))


async def restore_precedence(server: PostgresServer, settings: ManagedConfig) -> bool:
    """See that what hasys says holds in a server that runs. Did anything change? Raises ``Unanswered``."""
    threads = server.cluster.threads
    changed = await threads.run(settings.ensure_included_last)
    for name in await threads.run(settings.altered_settings):
        await server.session.query(f"alter system reset {name}")
        changed = True
    if changed:
        server.reload()
    return changed
