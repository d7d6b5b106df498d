"""Decide how a standby brings its copies of replication slots up to date. The module does no I/O."""

from collections.abc import Mapping
from dataclasses import dataclass, field

from hasys.model.coded_messages import msg
from hasys.resources.postgresql.slots.files import CopyOrigin
from hasys.resources.postgresql.slots.slot import SPARE_SLOTS, Slot
from hasys.resources.postgresql.slots.upstream import UpstreamSlots

_NATIVE_SYNC = "sync_replication_slots"


@dataclass(frozen=True, slots=True)
class StandbyState:
    """The slots, the WAL and the settings of a standby at one moment."""

    slots: Mapping[str, Slot]
    origins: Mapping[str, CopyOrigin]
    """The origin of each slot that is marked as a copy."""
    replayed: int
    oldest_wal: int
    """The first position for which the standby has WAL."""
    retention_limit: int
    """The number of bytes of WAL that a copy may retain."""
    max_slots: int
    allows_logical: bool
    disabled_settings: frozenset[str] = frozenset()
    """The settings for logical slots that ``ALTER SYSTEM`` has turned off."""

    def is_copy(self, slot: Slot) -> bool:
        """Return whether a local slot belongs to hasys or to PostgreSQL's synchronization, and not to the user."""
        return slot.name in self.origins or slot.is_synced or slot.is_member

    def exceeds_limit(self, slot: Slot) -> bool:
        return bool(slot.restart_lsn) and self.replayed - slot.restart_lsn > self.retention_limit


@dataclass(slots=True)
class CopyPlan:
    """The steps that a standby takes, in the order of the fields."""

    fetch: list[str] = field(default_factory=list)
    """The logical slots that must be installed from their files."""
    drop: list[str] = field(default_factory=list)
    create: list[Slot] = field(default_factory=list)
    """The physical slots to create."""
    advance: dict[str, int] = field(default_factory=dict)
    problems: dict[str, str] = field(default_factory=dict)
    """Why each slot would not survive a promotion of this standby."""


def plan_copies(upstream: UpstreamSlots, standby: StandbyState) -> CopyPlan:
    """Return the steps that give ``standby`` a current copy of each slot of the primary."""
    plan = CopyPlan()
    copies = {name: slot for name, slot in standby.slots.items() if standby.is_copy(slot)}
    current = {name: copy for name, copy in copies.items() if _is_usable(copy, upstream, standby)}
    # The user's slots take precedence over member slots if there is no room for all.
    own = len(standby.slots) - len(copies)
    room = standby.max_slots - SPARE_SLOTS - own - sum(not slot.is_member for slot in upstream.wanted.values())
    for name in [name for name, copy in current.items() if copy.is_member][max(0, room) :]:
        del current[name]
    # Only PostgreSQL can drop a slot that it synchronizes.
    plan.drop = [name for name, copy in copies.items() if name not in current and not copy.is_synced]
    free = standby.max_slots - own - len(current)
    for slot in sorted(upstream.wanted.values(), key=lambda slot: slot.is_member):
        copy = current.get(slot.name)
        if copy is not None:
            _plan_advance(plan, slot, copy, standby)
        elif problem := _find_obstacle(slot, standby, has_free_slot=free > (SPARE_SLOTS if slot.is_member else 0)):
            plan.problems[slot.name] = problem
        elif not slot.is_logical:
            free -= 1
            plan.create.append(slot)
        elif slot.restart_lsn >= standby.oldest_wal:
            free -= 1
            plan.fetch.append(slot.name)
        if slot.is_logical and (
            disabled := standby.disabled_settings - ({_NATIVE_SYNC} if not slot.failover else set())
        ):
            plan.problems.setdefault(
                slot.name,
                msg(
                    "postgresql.slot_setting_disabled",
                    "ALTER SYSTEM has turned off {name}; reset that setting",
                    name=min(disabled),
                ),
            )
        # A copy that is further ahead than the slot does not retain all WAL that the consumer needs.
        if (copy is None or not slot.is_logical) and 0 < slot.restart_lsn < standby.oldest_wal:
            plan.problems.setdefault(
                slot.name,
                msg(
                    "postgresql.slot_wal_missing",
                    "the consumer must first catch up, because it needs older WAL than this replica has",
                ),
            )
    return plan


def slots_retain_all_wal(upstream: UpstreamSlots, standby: StandbyState, other_replicas: int) -> bool:
    """Return whether this standby's copies retain the WAL that any known reader would need after a promotion."""
    members = sum(slot.is_member for slot in upstream.wanted.values())
    if upstream.has_slotless_reader or upstream.has_lagging_member or members < other_replicas:
        return False
    return all(
        (copy := standby.slots.get(name)) is not None
        and _is_usable(copy, upstream, standby)
        and (copy.is_logical or copy.restart_lsn <= slot.restart_lsn)
        for name, slot in upstream.wanted.items()
    )


def _is_usable(copy: Slot, upstream: UpstreamSlots, standby: StandbyState) -> bool:
    """Return whether a copy still represents a slot of the primary."""
    slot = upstream.wanted.get(copy.name)
    return (
        slot is not None
        and not copy.is_invalid
        and not standby.exceeds_limit(copy)
        and (copy.plugin, copy.database_oid, copy.is_synced) == (slot.plugin, slot.database_oid, slot.failover)
        and (copy.two_phase == slot.two_phase or copy.is_synced)
        and (copy.is_logical or not copy.holds_xmin or bool(copy.active_pid))  # No advance moves that xmin.
        # Patroni copies a logical slot even to a standby that never had the WAL from which it is decoded.
        and (not copy.is_logical or copy.is_synced or copy.restart_lsn >= standby.oldest_wal)
        and bool(copy.restart_lsn) == bool(slot.restart_lsn)
        and standby.origins.get(copy.name, CopyOrigin()).is_in_history(upstream.timeline, upstream.forks)
    )


def _plan_advance(plan: CopyPlan, slot: Slot, copy: Slot, standby: StandbyState) -> None:
    """Advance a copy to the position of its slot and never beyond, so that the consumer skips nothing."""
    goal, position = (
        (slot.confirmed_lsn, copy.confirmed_lsn) if slot.is_logical else (slot.restart_lsn, copy.restart_lsn)
    )
    if min(goal, standby.replayed) > position and not copy.is_synced and not copy.active_pid:
        plan.advance[slot.name] = min(goal, standby.replayed)


def _find_obstacle(slot: Slot, standby: StandbyState, *, has_free_slot: bool) -> str:
    """Return why the standby cannot have a copy of ``slot``, or ""."""
    local = standby.slots.get(slot.name)
    if local is not None and not standby.is_copy(local):
        return msg("postgresql.slot_name_taken", "this replica has its own slot of that name; drop that slot")
    if slot.is_logical and not standby.allows_logical:
        return msg("postgresql.slot_wal_level", "this replica must be restarted with wal_level = logical")
    if standby.exceeds_limit(slot):
        return msg("postgresql.slot_exceeds_disk", "the WAL disk of this replica is too small for the consumer's lag")
    if not has_free_slot:
        return msg(
            "postgresql.slot_limit_reached", "this replica must be restarted with a higher max_replication_slots"
        )
    return ""
