"""Keep a standby's copies of the primary's replication slots up to date."""

import logging
from collections.abc import Callable, Mapping
from contextlib import suppress
from typing import NoReturn

import anyio

from hasys.api.schema.prose_fields import set_prose
from hasys.model.coded_messages import join_texts, msg
from hasys.model.database_replica_record import SLOT_NOT_COPIED
from hasys.model.errors import Refused
from hasys.resources.postgresql import wal_retention
from hasys.resources.postgresql.interfaces import Peer, ReplicaState
from hasys.resources.postgresql.remote_primary_queries import UpstreamState, UpstreamUnavailable
from hasys.resources.postgresql.replica_context import ReplicaContext
from hasys.resources.postgresql.slots import files
from hasys.resources.postgresql.slots.awaited_standbys import parse_runtime_settings
from hasys.resources.postgresql.slots.copy_plan import CopyPlan, StandbyState, plan_copies, slots_retain_all_wal
from hasys.resources.postgresql.slots.inventory import SlotInventory, read_inventory
from hasys.resources.postgresql.slots.report import REPORT_PART, publish
from hasys.resources.postgresql.slots.slot import (
    ARCHIVE_SLOT,
    SLOTS_JSON,
    Slot,
    format_names,
    is_table_sync_slot,
    member_slot_name,
    parse_slots,
)
from hasys.resources.postgresql.slots.takeover import can_restart
from hasys.resources.postgresql.slots.upstream import UpstreamSlots, fetch_files, query_slots
from hasys.resources.postgresql.sql_session import QueryFailed, Session
from hasys.v1 import objects_pb2 as pb

log = logging.getLogger(__name__)

CHECK_SECONDS = 1.0
"""The interval between checks of the inventory, and between synchronizations while a slot is not installed."""
SYNC_SECONDS, IDLE_SYNC_SECONDS = 5.0, 30.0
"""The interval between synchronizations of a standby with and without slots of the user."""
ADVANCE_TIMEOUT_SECONDS = 600.0
"""The timeout for advancing a copy, which decodes all WAL since its ``restart_lsn``."""
ADVANCE_PAUSE_FACTOR = 4.0
"""How much longer than the last advance the pause before the next one is. This limits the share of decoding."""
RESTART_DELAY_SECONDS, RESTART_INTERVAL_SECONDS = 10.0, 60.0
"""The time for which no further slot must appear before the standby restarts, and the time between two restarts."""
_STREAMING_STATES = (ReplicaState.IN_SYNC, ReplicaState.FOLLOWING)
_UNREADABLE_WAL_SQLSTATES = ("58P01", "XX")
_HAS_PENDING_RESTART_QUERY = "select bool_or(pending_restart) from pg_settings"
_STATE_QUERY = f"""
select {SLOTS_JSON}::text as slots, coalesce((pg_last_wal_replay_lsn() - '0/0')::bigint, 0) as replayed,
  current_setting('max_replication_slots')::int as max_slots, current_setting('wal_level') = 'logical' as logical,
  array(select name from pg_settings where name in ('hot_standby_feedback', 'sync_replication_slots')
    and setting = 'off' and sourcefile like '%/postgresql.auto.conf') as disabled
"""  # noqa: S608


class StandbySlots:
    """The slots of one standby, for as long as its role runs."""

    def __init__(self, context: ReplicaContext, get_primary: Callable[[], Peer | None]) -> None:
        self._context, self._get_primary = context, get_primary
        self._session = Session(context.cluster)
        self._member_slot = member_slot_name(context.node)
        written = parse_runtime_settings(context.settings.read_runtime_file())  # An earlier agent may have written it.
        self._uses_member_slot = "primary_slot_name" in written
        self._needs_feedback = "hot_standby_feedback" in written
        self._needs_native_sync = "sync_replication_slots" in written
        self._can_restart = True
        self._advance_at = 0.0
        self._advance_errors: dict[str, str] = {}
        self._staged_at = anyio.current_time()
        """The time at which a new slot was last staged, or a restart was last considered."""
        self.warning = ""
        """The status message about slots that a promotion of this standby would lose."""

    def settings(self) -> dict[str, str]:
        """Return the PostgreSQL settings that the standby needs for its slots."""
        settings = {"primary_slot_name": self._member_slot} if self._uses_member_slot else {}
        if self._needs_feedback:  # The primary must keep the catalog rows that the copies need.
            settings["hot_standby_feedback"] = "on"
        if self._needs_native_sync and self._uses_member_slot:
            settings["sync_replication_slots"] = "on"
        return settings

    def observe_primary(self, primary: UpstreamState) -> None:
        """Use the member slot only if the primary has it, because a standby that names a missing slot cannot stream."""
        self._uses_member_slot = self._member_slot in primary.slots

    async def stage_all(self, peer: Peer, primary: UpstreamState) -> None:
        """Fetch the primary's slots before the server starts, which saves a restart later."""
        context = self._context
        self.observe_primary(primary)
        if primary.slots <= {self._member_slot, ARCHIVE_SLOT}:
            context.staged_slots.files = {}
            return
        with suppress(UpstreamUnavailable):  # Redundancy comes first. The next synchronization retries.
            upstream = await query_slots(context, peer)
            context.staged_slots.files = await fetch_files(context, peer, upstream, upstream.wanted)

    async def install_staged(self) -> None:
        """Install the staged slots. The server must be stopped."""
        cluster, staged = self._context.cluster, self._context.staged_slots
        await cluster.threads.run(files.install, cluster, staged.files)
        staged.files = {}
        states = (await cluster.threads.run(files.read_states, cluster)).values()
        self._needs_feedback = any(state.is_logical for state in states)
        self._needs_native_sync = any(state.is_synced for state in states)

    async def run(self) -> NoReturn:
        """Synchronize the copies while the standby streams, until cancelled."""
        synced: tuple[Peer | None, SlotInventory] = None, SlotInventory()
        sync_at = 0.0
        try:
            while True:
                peer = self._get_primary()
                if peer is None or self._context.status.state not in _STREAMING_STATES:
                    self._session.close()
                    sync_at = 0.0
                else:
                    with suppress(QueryFailed):  # The role reports why the server does not answer.
                        inventory = await read_inventory(self._session)
                        if (peer, inventory) != synced or anyio.current_time() >= sync_at:
                            sync_at = anyio.current_time() + await self._synchronize(peer, inventory)
                            synced = peer, inventory
                        await self._restart_if_due()
                await anyio.sleep(CHECK_SECONDS)
        finally:
            self._session.close()
            self._context.details.set(REPORT_PART, pb.PostgreSQLReplica())

    async def _synchronize(self, peer: Peer, inventory: SlotInventory) -> float:
        """Bring the copies up to date, and return the delay before the next synchronization."""
        context, staged = self._context, self._context.staged_slots
        try:
            upstream = await query_slots(context, peer)
            standby = await self._read_standby_state(upstream.segment_size)
            plan = plan_copies(upstream, standby)
            fetched = await fetch_files(context, peer, upstream, plan.fetch)
        except UpstreamUnavailable as e:
            await self._continue_without_primary(inventory, e)
            return SYNC_SECONDS
        if any(not is_table_sync_slot(name) for name in fetched.keys() - staged.files.keys()):
            self._staged_at = anyio.current_time()
        staged.files = {name: found for name in plan.fetch if (found := fetched.get(name) or staged.files.get(name))}
        copies = [slot for slot in standby.slots.values() if standby.is_copy(slot) and slot.name not in plan.drop]
        logical = [slot for slot in (*upstream.wanted.values(), *copies) if slot.is_logical]
        self._uses_member_slot = upstream.has_member_slot
        self._needs_feedback = bool(logical)
        self._needs_native_sync = standby.allows_logical and any(slot.failover for slot in logical)
        await self._apply(plan, standby)
        if plan.create or plan.drop:
            standby = await self._read_standby_state(upstream.segment_size)
        replicas = len(context.settings.peer_hosts())
        await context.rely_on_slots(enabled=slots_retain_all_wal(upstream, standby, replicas))
        self._report(upstream, plan, inventory)
        await self._advance(plan.advance, standby.slots)
        if plan.fetch:
            return 0.0
        return SYNC_SECONDS if inventory.names or not upstream.has_member_slot else IDLE_SYNC_SECONDS

    async def _continue_without_primary(self, inventory: SlotInventory, error: UpstreamUnavailable) -> None:
        """Protect the WAL disk and keep the report true while the standby streams but cannot query the primary."""
        await self._context.rely_on_slots(enabled=False)
        standby = await self._read_standby_state(0)
        for slot in standby.slots.values():
            if standby.is_copy(slot) and standby.exceeds_limit(slot) and not slot.is_synced:
                await self._drop(slot.name)
        present = standby.slots.keys() | self._context.staged_slots.files.keys()
        names = [*inventory.physical, *inventory.logical]
        self._publish({name: "" if name in present else str(error) for name in names})

    async def _read_standby_state(self, segment_size: int) -> StandbyState:
        cluster = self._context.cluster
        row = (await self._session.query(_STATE_QUERY))[0]
        return StandbyState(
            slots=parse_slots(row["slots"]),
            origins=await cluster.threads.run(files.list_copies, cluster),
            replayed=row["replayed"],
            oldest_wal=await cluster.threads.run(files.oldest_wal_position, cluster, segment_size),
            retention_limit=(await cluster.threads.run(wal_retention.measure_wal_space, cluster.data)).slot_limit,
            max_slots=row["max_slots"],
            allows_logical=row["logical"],
            disabled_settings=frozenset(row["disabled"]),
        )

    async def _apply(self, plan: CopyPlan, standby: StandbyState) -> None:
        cluster = self._context.cluster
        for name in plan.drop:
            await self._drop(name)
        for slot in plan.create:
            try:
                await self._session.query(
                    "select from pg_create_physical_replication_slot($1, $2)", slot.name, bool(slot.restart_lsn)
                )
            except QueryFailed as e:
                plan.problems[slot.name] = str(e)
            else:
                await cluster.threads.run(files.mark_as_copy, cluster, slot.name)
        for slot in standby.slots.values():
            if slot.is_synced and slot.name not in standby.origins:
                with suppress(FileNotFoundError):  # PostgreSQL has just dropped the slot.
                    await cluster.threads.run(files.mark_as_copy, cluster, slot.name)

    async def _drop(self, name: str) -> None:
        try:
            await self._session.query("select from pg_drop_replication_slot($1)", name)
        except QueryFailed as e:  # A client is using the copy. The next synchronization retries.
            log.warning("cannot drop the copy of replication slot %s: %s", name, e)

    async def _advance(self, positions: Mapping[str, int], slots: Mapping[str, Slot]) -> None:
        started_at = anyio.current_time()
        if started_at < self._advance_at:
            return
        self._advance_errors = {}
        for name, position in positions.items():
            # Before PostgreSQL 17, a logical slot can be advanced only from its own database.
            session = Session(self._context.cluster, database=slots[name].database)
            try:
                await (session if slots[name].is_logical else self._session).query(
                    "select from pg_replication_slot_advance($1, $2)",
                    name,
                    position,
                    timeout=ADVANCE_TIMEOUT_SECONDS,
                )
            except QueryFailed as e:
                if e.sqlstate:
                    self._advance_errors[name] = str(e)
                if e.sqlstate.startswith(_UNREADABLE_WAL_SQLSTATES):
                    await self._drop(name)
            finally:
                session.close()
        self._advance_at = anyio.current_time() + ADVANCE_PAUSE_FACTOR * (anyio.current_time() - started_at)

    async def _restart_if_due(self) -> None:
        """Restart the standby to install the staged slots, so that a promotion does not have to."""
        staged, now = self._context.staged_slots, anyio.current_time()
        names = [name for name in staged.files if not is_table_sync_slot(name)]
        due_at = max(self._staged_at + RESTART_DELAY_SECONDS, staged.restarted_at + RESTART_INTERVAL_SECONDS)
        if not names or now < due_at:
            return
        self._staged_at = now
        self._can_restart = await can_restart(self._context.cluster, self._session)
        # The administrator chooses when a changed setting takes effect, and that restart installs the slots too.
        if self._can_restart and not await self._session.query_value(_HAS_PENDING_RESTART_QUERY):
            staged.restarted_at = now
            self._context.record_event("SlotsCopied", format_names(names))
            with suppress(Refused):
                await self._context.restarter.restart()

    def _report(self, upstream: UpstreamSlots, plan: CopyPlan, inventory: SlotInventory) -> None:
        listed = {*inventory.physical, *inventory.logical}  # The next inventory may still omit any other slot.
        problems = {name: SLOT_NOT_COPIED for name in upstream.wanted if name not in listed} | self._advance_errors
        for name in plan.fetch:
            if name not in self._context.staged_slots.files:
                problems[name] = SLOT_NOT_COPIED
            elif not self._can_restart:
                problems[name] = msg(
                    "postgresql.slot_needs_restart",
                    "an error in the configuration files prevents the restart that loads the slot",
                )
        problems |= plan.problems
        self._publish({name: problems.get(name, "") for name, slot in upstream.wanted.items() if not slot.is_member})

    def _publish(self, problems: Mapping[str, str]) -> None:
        """Report each slot of the user, with the reason why it would not survive, or ""."""
        reports = [pb.PostgreSQLSlot(name=name) for name in problems]
        for report in reports:
            set_prose(report, problem=problems[report.name])
        publish(self._context, reports)
        self.warning = join_texts(
            "; ",
            [
                msg(
                    "postgresql.slots_at_risk",
                    "a switchover or failover to this node loses the replication slots {names} ({cause})",
                    names=format_names(name for name in problems if problems[name] == cause),
                    cause=cause,
                )
                for cause in dict.fromkeys(filter(None, problems.values()))
            ],
        )
