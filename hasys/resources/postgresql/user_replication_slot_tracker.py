"""Track the user's replication slots, which PostgreSQL does not replicate.

The primary lists its slots in the comment on the hasys role. The comment is replicated like any other row, so the next
primary knows which slots it lacks, even after a failover.

A physical slot is recreated: its consumer requests a position, and gets an error if that WAL is gone. A logical slot is
not, because a new one would start at the current position and its consumer would skip changes without any error.
"""

from __future__ import annotations

import json
from collections.abc import Callable
from dataclasses import asdict, dataclass, field

from hasys.model.coded_messages import msg
from hasys.resources.postgresql.settings import ROLE
from hasys.resources.postgresql.sql_session import QueryFailed, Session

_SLOTS_QUERY = """
select slot_name::text as name, slot_type as kind, coalesce(wal_status, '') = 'lost' as invalid
from pg_replication_slots where not temporary order by 1
"""
_COMMENT_QUERY = "select (select shobj_description(oid, 'pg_authid') from pg_roles where rolname = $1)"
_COMMENT_PREFIX = "hasys slots: "
_MAX_LISTED = 5
"""The number of slot names that a message lists."""


@dataclass(frozen=True, slots=True)
class SlotInventory:
    """The names of the permanent slots on the primary of one timeline. The field names are stored as JSON keys."""

    timeline: int = 0
    physical: list[str] = field(default_factory=list)
    logical: list[str] = field(default_factory=list)
    invalid: list[str] = field(default_factory=list)

    @classmethod
    def parse(cls, comment: str) -> SlotInventory:
        """Parse the list of replication slots that is stored in the comment on the ``hasys`` database role.

        A comment that hasys did not write counts as an empty inventory.
        """
        try:
            stored = json.loads(comment.removeprefix(_COMMENT_PREFIX))
            names = ([str(name) for name in stored[kind]] for kind in ("physical", "logical", "invalid"))
            return cls(int(stored["timeline"]), *names)
        except (ValueError, TypeError, KeyError):
            return cls()

    @property
    def names(self) -> list[str]:
        return [*self.physical, *self.logical, *self.invalid]


class SlotTracker:
    """The tracker of one primary's replication slots."""

    def __init__(self, session: Session, record_event: Callable[[str, str], None]) -> None:
        """Create the tracker. ``record_event`` receives the reason and the cause of an event."""
        self._session, self._record_event = session, record_event
        self.warning = ""
        """The status message about slots that a switchover would lose."""

    async def reconcile(self, timeline: int) -> None:
        """Report or recreate missing slots, and update the inventory. Raise ``QueryFailed`` on failure."""
        stored = SlotInventory.parse(await self._session.query_value(_COMMENT_QUERY, ROLE) or "")
        current = await self._read_slots(timeline)
        if stored.names and stored.timeline != timeline:  # On the same timeline, the user dropped any missing slot.
            await self._recreate_missing_slots(stored, current)
            current = await self._read_slots(timeline)
        if invalid := [name for name in current.invalid if name not in stored.invalid]:
            self._record_event(
                "SlotsLost",
                msg(
                    "postgresql.slots_invalidated",
                    "replication slots {names} fell too far behind, and PostgreSQL removed the required WAL",
                    names=_format_names(invalid),
                ),
            )
        self.warning = ""
        if current.logical:
            self.warning = msg(
                "postgresql.logical_slots_at_risk",
                "a switchover or failover loses the logical replication slots {names}",
                names=_format_names(current.logical),
            )
        if current != stored and (current.names or stored.names):
            # PostgreSQL allows only lower-case letters, digits and underscores in the name of a slot.
            comment = f"'{_COMMENT_PREFIX}{json.dumps(asdict(current))}'" if current.names else "null"
            await self._session.query(f"comment on role {ROLE} is {comment}")

    async def _read_slots(self, timeline: int) -> SlotInventory:
        inventory = SlotInventory(timeline)
        for row in await self._session.query(_SLOTS_QUERY):
            names = (
                inventory.invalid
                if row["invalid"]
                else inventory.logical
                if row["kind"] == "logical"
                else inventory.physical
            )
            names.append(row["name"])
        return inventory

    async def _recreate_missing_slots(self, stored: SlotInventory, current: SlotInventory) -> None:
        lost = [name for name in stored.logical if name not in current.names]
        recreated: list[str] = []
        for name in stored.physical:
            if name not in current.names:
                (recreated if await self._create_slot(name) else lost).append(name)
        if recreated:
            self._record_event("SlotsRecreated", _format_names(recreated))
        if lost:
            self._record_event(
                "SlotsLost",
                msg(
                    "postgresql.slots_lost",
                    "replication slots {names} existed only on the former primary",
                    names=_format_names(lost),
                ),
            )

    async def _create_slot(self, name: str) -> bool:
        """Create a physical slot. Return false if PostgreSQL refuses, as when max_replication_slots is too small."""
        try:
            await self._session.query("select from pg_create_physical_replication_slot($1, true)", name)
        except QueryFailed as e:
            if not e.sqlstate.startswith(("42", "53", "55")):
                raise
            return False
        return True


def _format_names(names: list[str]) -> str:
    more = f" (+{len(names) - _MAX_LISTED})" if len(names) > _MAX_LISTED else ""
    return ", ".join(names[:_MAX_LISTED]) + more
