"""The list of the user's replication slots, which the primary stores in the comment on the hasys role.

The comment is replicated like any other row. A standby therefore notices a new slot without querying the primary, and
the next primary knows which slots it lacks, even after a failover.
"""

import json
import re
from collections.abc import Iterable
from dataclasses import asdict, dataclass, field

from hasys.resources.postgresql.settings import ROLE
from hasys.resources.postgresql.slots.slot import ARCHIVE_SLOT, Slot
from hasys.resources.postgresql.sql_session import Session

COMMENT_SQL = f"coalesce((select shobj_description(oid, 'pg_authid') from pg_roles where rolname = '{ROLE}'), '')"  # noqa: S608
"""An SQL expression for the stored inventory."""
_COMMENT_PREFIX = "hasys slots: "
NO_END = 2**64 - 1
"""The end of a gap beyond which no consumer can be."""
_SLOT_NAME = re.compile(r"[a-z0-9_]+")


@dataclass(frozen=True, slots=True)
class WalGap:
    """The positions that a failover left without commits. The field names are stored as JSON keys."""

    fork: int
    """The end of the former primary's WAL that the promoted standby had."""
    end: int
    """The position before which the new primary has committed nothing, or :data:`NO_END`."""

    def after_report(self, fork: int, wal_end: int, *, has_commits: bool) -> WalGap | None:
        """Return the gap that remains to be checked, or None if the consumer cannot be affected.

        The former primary has reported that its WAL, which the last failover abandoned at ``fork``, ends at or before
        ``wal_end``. ``has_commits`` is whether the abandoned WAL may contain a commit.
        """
        if wal_end > self.end:
            return self
        return WalGap(self.fork, NO_END) if has_commits or self.fork != fork else None

    def followed_by(self, later: WalGap, confirmed_lsn: int) -> WalGap:
        """Return the gap to check after another failover. ``confirmed_lsn`` is the position of the slot."""
        if confirmed_lsn > self.fork:  # The consumer has resumed between the two failovers.
            return later
        return WalGap(self.fork, min(self.end, later.end))


@dataclass(frozen=True, slots=True)
class SlotInventory:
    """The names of the user's slots on the primary of one timeline. The field names are stored as JSON keys."""

    timeline: int = 0
    """The timeline of the primary, or 0 if no inventory is stored."""
    physical: list[str] = field(default_factory=list)
    logical: list[str] = field(default_factory=list)
    invalid: list[str] = field(default_factory=list)
    unverified: dict[str, WalGap] = field(default_factory=dict)
    """The logical slots whose consumer has not connected since a failover, and may be ahead of this primary."""

    @classmethod
    def parse(cls, comment: str) -> SlotInventory:
        """Parse the comment on the hasys role. A comment that hasys did not write counts as an empty inventory."""
        try:
            stored = json.loads(comment.removeprefix(_COMMENT_PREFIX))
            physical, logical, invalid = (_valid_names(stored[kind]) for kind in ("physical", "logical", "invalid"))
            gaps = stored.get("unverified", {})
            unverified = {name: WalGap(int(gaps[name]["fork"]), int(gaps[name]["end"])) for name in _valid_names(gaps)}
            return cls(int(stored["timeline"]), physical, logical, invalid, unverified)
        except ValueError, TypeError, KeyError:
            return cls()

    @classmethod
    def of(cls, timeline: int, slots: Iterable[Slot], unverified: dict[str, WalGap]) -> SlotInventory:
        """Return the inventory of the user's slots among ``slots``."""
        inventory = cls(timeline, unverified=unverified)
        for slot in slots:
            if slot.is_member or slot.name == ARCHIVE_SLOT or slot.is_being_created:
                continue
            names = inventory.logical if slot.is_logical else inventory.physical
            (inventory.invalid if slot.is_invalid else names).append(slot.name)
        return inventory

    @property
    def names(self) -> list[str]:
        return [*self.physical, *self.logical, *self.invalid]

    def omits(self, name: str) -> bool:
        """Return whether a promotion would take the slot for dropped. A new slot is listed only at the next check."""
        return bool(self.timeline) and name not in (*self.physical, *self.logical)

    @property
    def literal(self) -> str:
        """The comment that stores this inventory, as an SQL string literal."""
        return f"'{_COMMENT_PREFIX}{json.dumps(asdict(self))}'"


async def read_inventory(session: Session) -> SlotInventory:
    """Return the stored inventory. Raise ``QueryFailed`` on failure."""
    return SlotInventory.parse(await session.query_value(f"select {COMMENT_SQL}"))


async def write_inventory(session: Session, inventory: SlotInventory) -> None:
    """Store the inventory on a primary. Raise ``QueryFailed`` on failure."""
    await session.query(f"comment on role {ROLE} is {inventory.literal}")


def replace_inventory_sql(old: SlotInventory, new: SlotInventory) -> str:
    """Return the statements with which another node stores ``new`` on the primary, unless ``old`` has changed."""
    return (
        f"set synchronous_commit = local; do $$ begin if {COMMENT_SQL} = {old.literal} "
        f"then comment on role {ROLE} is {new.literal}; end if; end $$; select 1"
    )


def _valid_names(names: Iterable[str]) -> list[str]:
    """Return the names that PostgreSQL allows for a slot. Such a name needs no quoting in a string literal."""
    return [name for name in names if _SLOT_NAME.fullmatch(name)]
