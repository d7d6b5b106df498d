"""Maintain the replication slots of a primary: its member slots, the inventory, and the events about lost slots."""

import json
import logging
import math
import re
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from enum import Enum, auto
from typing import NoReturn

import anyio

from hasys.api.schema.prose_fields import set_prose
from hasys.model.coded_messages import msg
from hasys.resources.postgresql import wal_retention
from hasys.resources.postgresql.control_data import format_lsn, parse_lsn
from hasys.resources.postgresql.interfaces import Peer
from hasys.resources.postgresql.replica_context import ReplicaContext
from hasys.resources.postgresql.settings import ROLE
from hasys.resources.postgresql.side_tasks import run_with_side_tasks
from hasys.resources.postgresql.slots.awaited_standbys import parse_runtime_settings, standby_nodes
from hasys.resources.postgresql.slots.inventory import COMMENT_SQL, SlotInventory, WalGap, write_inventory
from hasys.resources.postgresql.slots.member_slots import MemberPlan, MemberSlotPlanner
from hasys.resources.postgresql.slots.report import REPORT_PART, publish
from hasys.resources.postgresql.slots.slot import (
    ARCHIVE_SLOT,
    SLOTS_JSON,
    SPARE_SLOTS,
    Slot,
    format_names,
    member_slot_name,
    parse_slots,
)
from hasys.resources.postgresql.sql_session import QueryFailed, Session
from hasys.v1 import objects_pb2 as pb

log = logging.getLogger(__name__)

CHECK_SECONDS = 1.0
"""The interval between checks of the slots."""
CONSUMER_CHECK_SECONDS = 0.2
"""The interval while a consumer has not connected since a failover.

The position that the consumer requests is visible only while it is connected.
"""
MEASURE_SECONDS = 10.0
"""The interval between measurements of the WAL disk."""
REPORT_SECONDS = 30.0
"""The interval between reports in which only the amount of retained WAL has changed."""
_REFUSAL_SQLSTATES = ("42", "53", "55")
"""The SQLSTATE prefixes with which PostgreSQL refuses to change a slot, as when it is in use or none is free."""
_STATE_QUERY = f"""
select {COMMENT_SQL} as comment, {SLOTS_JSON}::text as slots, (pg_current_wal_lsn() - '0/0')::bigint as position,
  current_setting('max_replication_slots')::int - (select count(*) from pg_replication_slots) as free,
  (select coalesce(jsonb_object_agg(application_name, (least(flush_lsn, sent_lsn) - '0/0')::bigint), '{{}}')
   from pg_stat_replication where usename = '{ROLE}' and flush_lsn is not null)::text as flushed
"""  # noqa: S608
_COMMAND_QUERY = "select coalesce((select query from pg_stat_activity where pid = $1), '')"

_START_COMMAND = re.compile(r"\s*START_REPLICATION\s+SLOT\s+\S+\s+LOGICAL\s+([0-9A-F]+/[0-9A-F]+)", re.IGNORECASE)


class ConsumerPosition(Enum):
    """Where a consumer resumed after a failover, relative to the gap that the new primary left in its WAL."""

    UNKNOWN = auto()
    """The consumer has not connected yet."""
    BEFORE_GAP = auto()
    IN_GAP = auto()
    """The consumer misses nothing, but may have transactions that the failover discarded."""
    AFTER_GAP = auto()
    """The consumer skips transactions of the new primary, unless it has received them in an unnoticed connection."""


def locate_consumer(slot: Slot, command: str, gap: WalGap) -> ConsumerPosition:
    """Return where the consumer of ``slot`` resumed. ``command`` is the statement of the process that uses the slot."""
    if match := _START_COMMAND.match(command):
        requested = parse_lsn(match[1])
        if requested <= gap.fork:
            return ConsumerPosition.BEFORE_GAP
        return ConsumerPosition.IN_GAP if requested <= gap.end else ConsumerPosition.AFTER_GAP
    # A consumer that reads through SQL functions requests no position, so it continues where the slot is.
    return ConsumerPosition.BEFORE_GAP if slot.confirmed_lsn > gap.fork else ConsumerPosition.UNKNOWN


async def maintain_primary_slots(context: ReplicaContext, peers: Callable[[], Sequence[Peer]]) -> None:
    """Maintain the slots of a promoted primary until cancelled. No failure of this work ends the primary."""
    await run_with_side_tasks(anyio.sleep_forever, [PrimarySlots(context, peers).run])


class PrimarySlots:
    """The slots of one primary, from its promotion until its role ends."""

    def __init__(self, context: ReplicaContext, peers: Callable[[], Sequence[Peer]]) -> None:
        self._context, self._peers = context, peers
        self._timeline = context.status.timeline
        self._session = Session(context.cluster)
        self._awaits_consumers = False
        self._members = MemberSlotPlanner()
        self._limit, self._measured_at = 0, -math.inf
        self._reported: list[pb.PostgreSQLSlot] = []
        """The last report, without the amounts of retained WAL."""
        self._reported_at = -math.inf

    async def run(self) -> NoReturn:
        """Check the slots until cancelled."""
        try:
            while True:
                with suppress(QueryFailed):  # Other tasks decide whether the server has failed.
                    await self._check()
                await anyio.sleep(CONSUMER_CHECK_SECONDS if self._awaits_consumers else CHECK_SECONDS)
        finally:
            self._session.close()
            self._context.settings.awaited_standbys.unavailable = set()
            self._context.details.set(REPORT_PART, pb.PostgreSQLReplica())

    async def _check(self) -> None:
        row = (await self._session.query(_STATE_QUERY))[0]
        stored, slots = SlotInventory.parse(row["comment"]), parse_slots(row["slots"])
        nodes, now = [peer.name for peer in self._peers()], anyio.current_time()
        # On the same timeline, the user dropped any missing slot.
        is_changed = stored.timeline != self._timeline and await self._recover_missing_slots(stored, slots)
        if now >= self._measured_at + MEASURE_SECONDS:
            space = await self._context.cluster.threads.run(wal_retention.measure_wal_space, self._context.cluster.data)
            self._limit, self._measured_at = space.member_slot_limit, now
        plan = self._members.plan(nodes, slots, json.loads(row["flushed"]), row["position"], self._limit, now)
        del plan.create[max(0, row["free"] - SPARE_SLOTS) :]  # A refused attempt would fill PostgreSQL's log.
        await self._apply(plan, slots)
        if is_changed or plan.create or plan.drop:
            slots = parse_slots(await self._session.query_value(f"select {SLOTS_JSON}::text"))
        self._update_awaited_standbys(nodes, slots, now)
        await self._update_inventory(stored, slots)
        self._report(nodes, slots, row["position"], now)

    async def _recover_missing_slots(self, stored: SlotInventory, slots: Mapping[str, Slot]) -> bool:
        """Recreate or report the slots of the former primary that this server has no copy of.

        A physical slot is recreated: its consumer requests a position, and gets an error if that WAL is gone. A logical
        slot is not, because its consumer would skip changes without any error. Return whether a slot was created.
        """
        lost = [name for name in stored.logical if name not in slots]
        recreated: list[str] = []
        for name in stored.physical:
            if name not in slots:
                (recreated if await self._create(name) else lost).append(name)
        if recreated:
            self._context.record_event("SlotsRecreated", format_names(recreated))
        if lost:
            self._context.record_event(
                "SlotsLost",
                msg(
                    "postgresql.slots_lost",
                    "replication slots {names} existed only on the former primary",
                    names=format_names(lost),
                ),
            )
        return bool(recreated)

    async def _apply(self, plan: MemberPlan, slots: Mapping[str, Slot]) -> None:
        for name, cause in plan.drop.items():
            if await self._drop(slots[name]) and cause:
                self._context.record_event("WalRetentionEnded", cause)
        for name in plan.create:
            await self._create(name)
        for name, position in plan.advance.items():
            await self._try("select from pg_replication_slot_advance($1, $2)", name, position)

    async def _create(self, name: str) -> bool:
        return await self._try("select from pg_create_physical_replication_slot($1, true)", name)

    async def _drop(self, slot: Slot) -> bool:
        """Drop a member slot, and disconnect its replica if that uses the slot."""
        if slot.active_pid:  # The replica reconnects after 200 ms.
            await self._session.query("select pg_terminate_backend($1), pg_sleep(0.05)", slot.active_pid)
        return await self._try("select from pg_drop_replication_slot($1)", slot.name)

    async def _try(self, sql: str, name: str, *values: object) -> bool:
        """Run a statement on the slot ``name``, and return False if PostgreSQL refuses it."""
        try:
            await self._session.query(sql, name, *values)
        except QueryFailed as e:
            if not e.sqlstate.startswith(_REFUSAL_SQLSTATES):
                raise
            log.info("cannot change replication slot %s: %s", name, e)
            return False
        return True

    def _update_awaited_standbys(self, nodes: Sequence[str], slots: Mapping[str, Slot], now: float) -> None:
        """Keep standbys that are absent or have no slot out of ``synchronized_standby_slots``."""
        settings, awaited = self._context.settings, self._context.settings.awaited_standbys
        written = parse_runtime_settings(settings.read_runtime_file())
        if (standby_names := written.get("synchronous_standby_names")) is None:
            return  # Commits are still blocked, as they were before the promotion.
        valid = [name for name, slot in slots.items() if not slot.is_invalid]
        awaited.unavailable = self._members.find_unavailable(nodes, standby_nodes(standby_names), valid, now)
        if not awaited.settings(self._context.cluster.version, standby_names).items() <= written.items():
            settings.write_primary_settings(standby_names)
            self._context.server.reload()

    async def _update_inventory(self, stored: SlotInventory, slots: Mapping[str, Slot]) -> None:
        unverified = {
            name: gap
            for name, gap in stored.unverified.items()
            if name in slots and not await self._verify_consumer(slots[name], gap)
        }
        self._awaits_consumers = bool(unverified)
        current = SlotInventory.of(self._timeline, slots.values(), unverified)
        if invalid := [name for name in current.invalid if name not in stored.invalid]:
            self._context.record_event(
                "SlotsLost",
                msg(
                    "postgresql.slots_invalidated",
                    "replication slots {names} fell too far behind, and PostgreSQL removed the required WAL",
                    names=format_names(invalid),
                ),
            )
        if current != stored and (current.names or stored.names):
            await write_inventory(self._session, current)

    async def _verify_consumer(self, slot: Slot, gap: WalGap) -> bool:
        """Report a consumer that is ahead of this primary. Return False if it has not connected since the failover."""
        command = await self._session.query_value(_COMMAND_QUERY, slot.active_pid) if slot.active_pid else ""
        position = locate_consumer(slot, command, gap)
        if position is ConsumerPosition.IN_GAP:
            self._context.record_event(
                "SlotConsumerAhead",
                msg(
                    "postgresql.slot_consumer_ahead",
                    "the consumer of slot {name} resumed beyond {position}, where a failover ended the WAL",
                    name=slot.name,
                    position=format_lsn(gap.fork),
                ),
            )
        elif position is ConsumerPosition.AFTER_GAP:
            self._context.record_event(
                "SlotConsumerAtRisk",
                msg(
                    "postgresql.slot_consumer_skips",
                    "the consumer of slot {name} resumed far beyond {position}, where a failover ended the WAL",
                    name=slot.name,
                    position=format_lsn(gap.fork),
                ),
            )
        return position is not ConsumerPosition.UNKNOWN

    def _report(self, nodes: Sequence[str], slots: Mapping[str, Slot], position: int, now: float) -> None:
        members = {member_slot_name(node): node for node in nodes}
        reports = [_describe(slot, members.get(name, "")) for name, slot in slots.items()]
        if reports == self._reported and now < self._reported_at + REPORT_SECONDS:
            return
        self._reported, self._reported_at = reports, now
        measured = [_describe(slot, members.get(name, "")) for name, slot in slots.items()]
        for report in measured:
            restart_lsn = slots[report.name].restart_lsn
            report.retained_bytes = _round_size(max(0, position - restart_lsn)) if restart_lsn else 0
        publish(self._context, measured)


def _describe(slot: Slot, member: str) -> pb.PostgreSQLSlot:
    report = pb.PostgreSQLSlot(
        name=slot.name,
        type="logical" if slot.is_logical else "physical",
        database=slot.database,
        active=bool(slot.active_pid),
        failover=slot.failover,
        member=member,
        archive=slot.name == ARCHIVE_SLOT,
    )
    if slot.is_invalid:
        set_prose(report, problem=msg("postgresql.slot_invalid", "PostgreSQL has invalidated the slot; drop it"))
    return report


def _round_size(size: int) -> int:
    """Round down to whole megabytes and two significant digits, so that small changes cause no report."""
    return int(float(f"{size // 1_000_000:.2g}")) * 1_000_000
