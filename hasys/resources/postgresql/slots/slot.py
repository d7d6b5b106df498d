"""The description of a replication slot, and the names of the slots that hasys owns."""

import hashlib
import json
import re
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from typing import Any

MEMBER_PREFIX = "hasys_member_"
"""The prefix of the physical slots that retain WAL for the group's replicas."""
ARCHIVE_SLOT = "hasys_archive"
"""The slot that retains WAL until it is archived. Each server maintains its own, so it is never copied."""
SPARE_SLOTS = 1
"""The number of slots that member slots leave free, because ``pg_basebackup`` needs a temporary one."""
NATIVE_SYNC_VERSION = 17
"""The first PostgreSQL version that can synchronize logical slots itself."""
SLOTS_JSON = "(select coalesce(jsonb_agg(s), '[]') from pg_replication_slots s where not temporary)"
"""An SQL expression for the permanent slots. JSON hides which columns each version has."""
_MAX_NAME_LENGTH = 63
_MAX_LISTED = 5
"""The number of slot names that a message lists."""
_TABLE_SYNC_NAME = re.compile(r"pg_\d+_sync_\d+_\d+")


@dataclass(frozen=True, slots=True)
class Slot:
    """A permanent replication slot of one server. Positions are in bytes, and 0 if they are not set."""

    name: str
    plugin: str = ""
    """The output plugin of a logical slot. Empty for a physical slot."""
    database: str = ""
    database_oid: int = 0
    restart_lsn: int = 0
    confirmed_lsn: int = 0
    active_pid: int = 0
    is_invalid: bool = False
    holds_xmin: bool = False
    """Whether the slot keeps VACUUM from removing rows."""
    two_phase: bool = False
    failover: bool = False
    """Whether the slot has PostgreSQL's ``failover`` option."""
    is_synced: bool = False
    """Whether PostgreSQL's own synchronization manages the slot while the server is a standby."""

    @classmethod
    def from_row(cls, row: Mapping[str, Any]) -> Slot:
        """Convert a row of ``pg_replication_slots``, as JSON."""
        return cls(
            name=row["slot_name"],
            plugin=row["plugin"] or "",
            database=row.get("database") or "",
            database_oid=int(row["datoid"] or 0),
            restart_lsn=_parse_lsn(row["restart_lsn"]),
            confirmed_lsn=_parse_lsn(row["confirmed_flush_lsn"]),
            active_pid=row["active_pid"] or 0,
            is_invalid=row["wal_status"] == "lost",
            holds_xmin=bool(row["xmin"] or row["catalog_xmin"]),
            two_phase=bool(row.get("two_phase")),
            failover=bool(row.get("failover")),
            is_synced=bool(row.get("synced")),
        )

    @property
    def is_logical(self) -> bool:
        return bool(self.plugin)

    @property
    def is_member(self) -> bool:
        """Whether the slot retains WAL for a replica of the group."""
        return self.name.startswith(MEMBER_PREFIX) and not self.is_logical

    @property
    def is_being_created(self) -> bool:
        """Whether this is a logical slot that still waits for its first consistent snapshot."""
        return self.is_logical and not self.confirmed_lsn and not self.is_invalid


def parse_slots(rows: str | Iterable[Mapping[str, Any]]) -> dict[str, Slot]:
    """Parse the result of :data:`SLOTS_JSON` into the slots by name, sorted by name."""
    slots = map(Slot.from_row, json.loads(rows) if isinstance(rows, str) else rows)
    return {slot.name: slot for slot in sorted(slots, key=lambda slot: slot.name)}


def member_slot_name(node: str) -> str:
    """Return the name of the slot that retains WAL for the replica on ``node``."""
    name = MEMBER_PREFIX + node.replace("-", "_")
    if len(name) <= _MAX_NAME_LENGTH and re.fullmatch(r"[a-z0-9-]+", node):
        return name
    suffix = "_" + hashlib.sha256(node.encode()).hexdigest()[:8]
    return re.sub(r"[^a-z0-9_]", "_", name.lower())[: _MAX_NAME_LENGTH - len(suffix)] + suffix


def is_table_sync_slot(name: str) -> bool:
    """Return whether a subscription created this slot for the initial copy of one table, and drops it afterward."""
    return _TABLE_SYNC_NAME.fullmatch(name) is not None


def format_names(names: Iterable[str]) -> str:
    """Format slot names for a message."""
    listed = sorted(names)
    more = f" (+{len(listed) - _MAX_LISTED})" if len(listed) > _MAX_LISTED else ""
    return ", ".join(listed[:_MAX_LISTED]) + more


def _parse_lsn(text: str | None) -> int:
    high, _, low = (text or "0/0").partition("/")
    return int(high, 16) << 32 | int(low, 16)
