"""A line in the user's settings that PostgreSQL cannot read: as long as it is there, no file of settings counts, nor do
those of hasys. A partner could not be dropped, so commits would wait for one that is lost.

So the server then reads what it has, without that file, until the line is corrected.
"""

from __future__ import annotations

from hasys.postgresql.server import Server
from hasys.postgresql.settings import Settings
from hasys.postgresql.sql import Session

LOOK = 10.0
"""Seconds between two looks."""
_ASK = """
select sourcefile || ', line ' || sourceline || ': ' || error from pg_file_settings
where error is not null and error <> 'setting could not be applied' and sourcefile is not null order by seqno limit 1
"""
"""A value that is refused, or needs a restart, is no obstacle for the others. A row without a file stands for a setting
that was removed and keeps its value until a restart."""
_HAS = "select name, setting from pg_settings where source = 'configuration file' and sourcefile <> all($1::text[])"


async def pass_typos(server: Server, settings: Settings) -> str:
    """See that the server can read what hasys writes. Returns where a typo is and what to do, "" there is none. Raises
    ``Unanswered``."""
    before = settings.begun()
    settings.begin()
    found = await server.session.ask(_ASK)  # this reads the files anew, and changes nothing
    if found:
        settings.begin(await _has(server, settings))
    if settings.begun() != before:
        server.tell()
    return f"{found[0][0]}: correct it: PostgreSQL keeps its old settings, and does not start again" if found else ""


async def _has(server: Server, settings: Settings) -> dict[str, str]:
    """What the user's files said when they were read last."""
    session = Session(server.cluster, plain=True)
    try:
        await session.ask("begin isolation level read committed")  # the user's default may not work on a standby
        rows = await session.ask(_HAS, settings.files)
    finally:
        session.close()
    return {row["name"]: row["setting"] for row in rows}
