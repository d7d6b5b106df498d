"""Create or upgrade the stanza of a database, but never one that may be the wrong one."""

from collections.abc import Collection

from hasys.model.coded_messages import msg
from hasys.model.errors import Refused
from hasys.resources.postgresql.backup.pgbackrest import PgBackRest
from hasys.resources.postgresql.backup.repository import Stanza, read_stanza


class ForeignStanza(Refused):
    """The stanza holds the backups of another database cluster."""


async def ensure_stanza(tool: PgBackRest, system_id: str, known_systems: Collection[str]) -> Stanza:
    """Return the stanza once it accepts the WAL of the database cluster ``system_id``. Raise ``HasysError`` otherwise.

    ``known_systems`` are the system identifiers under which this database has used the stanza before. If there are
    any, a missing stanza is not created again, because an unmounted share would silently become a second repository.
    """
    stanza = await read_stanza(tool)
    foreign = [archive for archive in stanza.archives if archive.system_id != system_id]
    if not stanza.archives:
        if known_systems:
            raise Refused(missing_stanza_message(tool))
        await tool.run("stanza-create", "--no-online")
    elif not foreign:
        return stanza
    elif all(archive.version != tool.cluster.version and archive.system_id in known_systems for archive in foreign):
        await tool.run("stanza-upgrade", "--no-online")
    else:
        raise ForeignStanza(
            msg(
                "postgresql_backup.foreign_stanza",
                "stanza {stanza} belongs to another database, so nothing is archived; restore that database with "
                "'hasys postgresql restore', or choose another stanza",
                stanza=tool.spec.stanza,
            )
        )
    return await read_stanza(tool)


async def check_stanza_exists(tool: PgBackRest) -> None:
    """Raise ``HasysError`` unless this node can read the stanza that the primary has created."""
    if not (await read_stanza(tool)).archives:
        raise Refused(missing_stanza_message(tool))


def missing_stanza_message(tool: PgBackRest) -> str:
    """Return the error for a stanza that exists, or existed, but that this node does not find."""
    return msg(
        "postgresql_backup.stanza_missing",
        t"the backup repository of this node has no stanza {tool.spec.stanza}; all nodes need the same repository",
    )
