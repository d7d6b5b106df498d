"""Find the parameters whose configured values need a restart.

The flag ``pg_settings.pending_restart`` alone is not reliable. It stays set after a change has been removed from the
files again, and it misses a limit that hasys raised on the command line and that no file sets.
"""

import os

from hasys.model.postgresql_settings import PendingRestart
from hasys.resources.postgresql.sql_session import Session
from hasys.resources.postgresql.standby_required_limits import LIMITS

_CONFIGURED_QUERY = "select lower(name), setting from pg_file_settings where sourcefile is not null order by seqno"
"""This query also updates the flags of its session, so that they do not depend on a reload."""
_CANDIDATES_QUERY = """
select lower(name) as name, setting, boot_val, source, pending_restart from pg_settings
where pending_restart or (source = 'command line' and name = any($1::text[])) order by 1
"""


async def find_pending_restart(session: Session) -> PendingRestart:
    """Compare the running server with its files as they are on disk. Raise ``QueryFailed`` on failure."""
    configured = {row[0]: row[1] for row in await session.query(_CONFIGURED_QUERY)}
    names, lowered = [], []
    for row in await session.query(_CANDIDATES_QUERY, list(LIMITS)):
        name, running = row["name"], row["setting"]
        value = configured.get(name, row["boot_val"]) or ""
        if name in configured:
            is_pending = row["pending_restart"] and not _is_same_path(value, running)
        else:
            is_pending = row["source"] in ("configuration file", "command line") and value != running
        if is_pending:
            names.append(name)
            if name in LIMITS and value.isdigit() and int(value) < int(running):
                lowered.append(name)
    return PendingRestart(tuple(names), tuple(lowered))


def _is_same_path(configured: str, running: str) -> bool:
    """PostgreSQL normalizes the path that it uses, and then finds that the configured one differs."""
    return configured.startswith("/") and os.path.normpath(configured) == running
