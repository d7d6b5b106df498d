"""A line in the user's settings that PostgreSQL cannot read: as long as it is there, no file of settings counts, nor do
those of hasys. A partner could not be dropped, so commits would wait for one that is lost.

So the server then reads what it has, without that file, until the line is corrected.
"""

from __future__ import annotations

from hasys.postgresql.server import PostgresServer
from hasys.postgresql.settings import ManagedConfig
from hasys.postgresql.sql import Session

CHECK_SECONDS = 10.0
"""Seconds between two looks."""
_FIRST_ERROR_QUERY = """
select sourcefile || ', line ' || sourceline || ': ' || error from pg_file_settings
where error is not null and error <> 'setting could not be applied' and sourcefile is not null order by seqno limit 1
"""
"""A value that is refused, or needs a restart, is no obstacle for the others. A row without a file stands for a setting
that was removed and keeps its value until a restart."""
_USER_SETTINGS_QUERY = (
    "select name, setting from pg_settings where source = 'configuration file' and sourcefile <> all($1::text[])"
)


async def bypass_config_errors(server: PostgresServer, settings: ManagedConfig) -> str:
    """See that the server can read what hasys writes. Returns where a typo is and what to do, "" there is none. Raises
    ``Unanswered``."""
    before = settings.read_main_file()
    settings.write_main_file()
    errors = await server.session.query(_FIRST_ERROR_QUERY)  # this reads the files anew, and changes nothing
    if errors:
        settings.write_main_file(await _current_user_settings(server, settings))
    if settings.read_main_file() != before:
        server.reload()
    return f"{errors[0][0]}: correct it: PostgreSQL keeps its old settings, and does not start again" if errors else ""


async def _current_user_settings(server: PostgresServer, settings: ManagedConfig) -> dict[str, str]:
    """What the user's files said when they were read last."""
    session = Session(server.cluster, server_defaults=True)
    try:
        await session.query("begin isolation level read committed")  # the user's default may not work on a standby
        rows = await session.query(_USER_SETTINGS_QUERY, settings.managed_paths)
    finally:
        session.close()
    return {row["name"]: row["setting"] for row in rows}
