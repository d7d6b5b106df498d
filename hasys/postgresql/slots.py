"""Tracks the user's replication slots, which PostgreSQL does not replicate.

The primary lists its slots in the comment on the role of hasys. The comment is replicated like any other row, so the
next primary knows which slots it lacks, also after a failover.

A physical slot is recreated: its consumer requests a position, and gets an error if that WAL is gone. A logical slot is
not: a new one would start at the current position, and its consumer would skip changes without any error.
"""

from __future__ import annotations

import json
from collections.abc import Callable
from dataclasses import asdict, dataclass, field

from hasys.postgresql.settings import ROLE
from hasys.postgresql.sql import Session, Unanswered

_SLOTS = """
select slot_name::text as name, slot_type as kind, coalesce(wal_status, '') = 'lost' as invalid
from pg_replication_slots where not temporary order by 1
"""
_COMMENT = "select (select shobj_description(oid, 'pg_authid') from pg_roles where rolname = $1)"
_PREFIX = "hasys slots: "
_SHOWN = 5
"""The number of slot names that a message lists."""


@dataclass(frozen=True, slots=True)
class Inventory:
    """The names of the permanent slots of the primary of one timeline."""

    timeline: int = 0
    physical: list[str] = field(default_factory=list)
    logical: list[str] = field(default_factory=list)
    invalid: list[str] = field(default_factory=list)

    @classmethod
    def parse(cls, comment: str) -> Inventory:
        """Read a comment. One that hasys did not write counts as an empty inventory."""
        try:
            found = json.loads(comment.removeprefix(_PREFIX))
            names = ([str(name) for name in found[kind]] for kind in ("physical", "logical", "invalid"))
            return cls(int(found["timeline"]), *names)
        except (ValueError, TypeError, KeyError):
            return cls()

    @property
    def names(self) -> list[str]:
        return [*self.physical, *self.logical, *self.invalid]


class SlotTracker:
    """The slots of one primary."""

    def __init__(self, session: Session, record: Callable[[str, str], None]) -> None:
        """``record`` raises an event, given its reason and its cause."""
        self._session, self._record = session, record
        self.warning = ""
        """The status message about slots that a switchover would lose."""

    async def reconcile(self, timeline: int) -> None:
        """Report or recreate missing slots, and update the inventory. Raises ``Unanswered``."""
        stored = Inventory.parse(await self._session.one(_COMMENT, ROLE) or "")
        current = await self._read(timeline)
        if stored.names and stored.timeline != timeline:  # on the same timeline, a missing slot was dropped by the user
            await self._recover(stored, current)
            current = await self._read(timeline)
        if invalid := [name for name in current.invalid if name not in stored.invalid]:
            self._record(
                "SlotsLost", f"{_listed(invalid)} fell too far behind, and PostgreSQL removed the required WAL"
            )
        self.warning = ""
        if current.logical:
            self.warning = f"a switchover or failover loses the logical replication slots {_listed(current.logical)}"
        if current != stored and (current.names or stored.names):
            # PostgreSQL allows only lower-case letters, digits and underscores in the name of a slot.
            comment = f"'{_PREFIX}{json.dumps(asdict(current))}'" if current.names else "null"
            await self._session.ask(f"comment on role {ROLE} is {comment}")

    async def _read(self, timeline: int) -> Inventory:
        found = Inventory(timeline)
        for row in await self._session.ask(_SLOTS):
            names = found.invalid if row["invalid"] else found.logical if row["kind"] == "logical" else found.physical
            names.append(row["name"])
        return found

    async def _recover(self, stored: Inventory, current: Inventory) -> None:
        lost = [name for name in stored.logical if name not in current.names]
        recreated: list[str] = []
        for name in stored.physical:
            if name not in current.names:
                (recreated if await self._create(name) else lost).append(name)
        if recreated:
            self._record("SlotsRecreated", _listed(recreated))
        if lost:
            self._record("SlotsLost", f"{_listed(lost)} existed only on the former primary")

    async def _create(self, name: str) -> bool:
        """Create a physical slot. Return false if PostgreSQL refuses, as when max_replication_slots is too small."""
        try:
            await self._session.ask("select from pg_create_physical_replication_slot($1, true)", name)
        except Unanswered as e:
            if not e.code.startswith(("42", "53", "55")):
                raise
            return False
        return True


def _listed(names: list[str]) -> str:
    more = f" (+{len(names) - _SHOWN})" if len(names) > _SHOWN else ""
    return ", ".join(names[:_SHOWN]) + more
