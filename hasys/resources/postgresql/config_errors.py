"""Work around an error in the user's configuration files.

While one line cannot be parsed, PostgreSQL reloads no configuration file at all, including those of hasys. A lost
synchronous standby could then not be dropped, and commits would wait for it. Until the line is corrected, the server is
therefore given its current values in place of the user's files.
"""

from __future__ import annotations

from hasys.resources.postgresql.server import PostgresServer
from hasys.resources.postgresql.settings import ManagedConfig
from hasys.resources.postgresql.sql import Session

CHECK_SECONDS = 10.0
"""The interval between checks for errors."""
_FIRST_ERROR_QUERY = """
select sourcefile || ', line ' || sourceline || ': ' || error from pg_file_settings
where error is not null and error <> 'setting could not be applied' and sourcefile is not null order by seqno limit 1
"""
"""A query for the first error that blocks a reload.

A value that is rejected or needs a restart does not block the other settings. A row without a file stands for a setting
that was removed and keeps its value until a restart.
"""
_USER_SETTINGS_QUERY = (
    "select name, setting from pg_settings where source = 'configuration file' and sourcefile <> all($1::text[])"
)


async def bypass_config_errors(server: PostgresServer, settings: ManagedConfig) -> str:
    """Make sure that the server can reload hasys's settings. Return the error's location and advice, or "".

    Raise ``QueryFailed`` on failure.
    """
    before = settings.read_main_file()
    settings.write_main_file()
    errors = await server.session.query(_FIRST_ERROR_QUERY)  # This parses the files again without applying them.
    if errors:
        settings.write_main_file(await _current_user_settings(server, settings))
    if settings.read_main_file() != before:
        server.reload()
    return f"{errors[0][0]}: correct it: PostgreSQL keeps its old settings, and does not start again" if errors else ""


async def _current_user_settings(server: PostgresServer, settings: ManagedConfig) -> dict[str, str]:
    """Return the values that the user's files had when the server last loaded them."""
    session = Session(server.cluster, server_defaults=True)
    try:
        await session.query("begin isolation level read committed")  # The user's default may not work on a standby.
        rows = await session.query(_USER_SETTINGS_QUERY, settings.managed_paths)
    finally:
        session.close()
    return {row["name"]: row["setting"] for row in rows}
