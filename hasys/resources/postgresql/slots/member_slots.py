"""Decide which member slots the primary keeps, which retain WAL for the other replicas. The module does no I/O."""

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field

from hasys.model.coded_messages import msg
from hasys.model.data_rate_and_size_units import format_bytes
from hasys.resources.postgresql.slots.slot import Slot, member_slot_name

ABSENT_XMIN_SECONDS = 1800.0
"""The time for which the slot of an absent replica may keep VACUUM from removing rows."""
ABSENT_SYNC_SECONDS = 10.0
"""The time for which logical consumers wait for a synchronous standby that is not connected."""


@dataclass(slots=True)
class MemberPlan:
    """The changes to the member slots of a primary."""

    drop: dict[str, str] = field(default_factory=dict)
    """The slots to drop, with the cause for an event. The cause is empty if the replica has left the group."""
    create: list[str] = field(default_factory=list)
    advance: dict[str, int] = field(default_factory=dict)


class MemberSlotPlanner:
    """The state that one primary keeps between two checks of its member slots."""

    def __init__(self) -> None:
        self._absent_since: dict[str, float] = {}
        self._released: set[str] = set()
        """The nodes whose slot was dropped. They get a new one when they have caught up."""
        self._named_since: dict[str, float] = {}

    def plan(
        self,
        nodes: Sequence[str],
        slots: Mapping[str, Slot],
        flushed: Mapping[str, int],
        position: int,
        limit: int,
        now: float,
    ) -> MemberPlan:
        """Return the changes for the replicas on ``nodes``.

        ``flushed`` has the position of each connected replica, and ``position`` is that of the primary. A slot may
        retain ``limit`` bytes of WAL.
        """
        self._absent_since = {node: self._absent_since.get(node, now) for node in nodes if node not in flushed}
        self._released = {node for node in self._released if position - flushed.get(node, -limit) > limit // 2}
        names = set(map(member_slot_name, nodes))
        plan = MemberPlan(drop={name: "" for name, slot in slots.items() if slot.is_member and name not in names})
        for node in nodes:
            slot = slots.get(member_slot_name(node))
            if slot is None:
                plan.create += [] if node in self._released else [member_slot_name(node)]
            elif cause := self._find_reason_to_drop(node, slot, position, limit, now):
                plan.drop[slot.name] = cause
                self._released.add(node)
            elif not slot.active_pid and 0 < slot.restart_lsn < flushed.get(node, 0):
                plan.advance[slot.name] = flushed[node]  # An older version of hasys streams without its slot.
        return plan

    def find_unavailable(
        self, nodes: Sequence[str], named: Collection[str], slots: Collection[str], now: float
    ) -> set[str]:
        """Return the nodes for which logical consumers must not wait, because that wait would not end.

        ``named`` are the nodes that commits wait for. Only those count as absent, so that consumers wait for a replica
        from the moment at which it becomes a synchronous standby.
        """
        self._named_since = {node: self._named_since.get(node, now) for node in named}
        absent = {
            node
            for node in named
            if now - max(self._absent_since.get(node, now), self._named_since[node]) >= ABSENT_SYNC_SECONDS
        }
        return absent | {node for node in (*nodes, *named) if member_slot_name(node) not in slots}

    def _find_reason_to_drop(self, node: str, slot: Slot, position: int, limit: int, now: float) -> str:
        if slot.is_invalid:
            return msg("postgresql.member_slot_invalidated", t"PostgreSQL invalidated the slot of {node}")
        if slot.restart_lsn and position - slot.restart_lsn > limit:
            return msg(
                "postgresql.member_slot_too_large",
                "{node} is more than {size} behind, which is half of the usable space of the WAL disk",
                node=node,
                size=format_bytes(limit),
            )
        if slot.holds_xmin and now - self._absent_since.get(node, now) >= ABSENT_XMIN_SECONDS:
            return msg(
                "postgresql.member_slot_blocks_vacuum",
                "{node} has been absent for {minutes:g} minutes, and its slot keeps VACUUM from removing rows",
                node=node,
                minutes=ABSENT_XMIN_SECONDS / 60,
            )
        return ""
