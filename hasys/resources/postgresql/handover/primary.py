"""Run a primary that came from Patroni. No error in this module stops the server."""

import logging
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress

import anyio

from hasys.model.coded_messages import concat, msg
from hasys.model.database_replica_record import Begin, Lead, StandbySet
from hasys.model.errors import HasysError
from hasys.resources.driver import PermanentError
from hasys.resources.postgresql import control_data
from hasys.resources.postgresql.config_maintenance import is_overridden
from hasys.resources.postgresql.control_data import ReplicaMarkerKind
from hasys.resources.postgresql.handover import common, pin
from hasys.resources.postgresql.handover.state import Handover
from hasys.resources.postgresql.hasys_login_role import ensure_login, repair_access
from hasys.resources.postgresql.interfaces import Peer, ReplicaRecordStore, ReplicaState, update_record_with_retry
from hasys.resources.postgresql.promotion import STOP_TIMEOUT_SECONDS, TIMELINE_QUERY
from hasys.resources.postgresql.replica_context import ReplicaContext
from hasys.resources.postgresql.settings import BLOCK_COMMITS
from hasys.resources.postgresql.sql_session import QueryFailed
from hasys.resources.postgresql.synchronous_standby_names import SyncStandbyNames

log = logging.getLogger(__name__)

LOGIN_TIMEOUT_SECONDS = 20.0
"""The time for which the server may fail to answer before the adoption is given up."""
RELOAD_TIMEOUT_SECONDS = 5.0
_SYSTEM_QUERY = "select system_identifier::text from pg_control_system()"
_CREATE_SLOT = """
select pg_create_physical_replication_slot($1, true)
where not exists (select from pg_replication_slots where slot_name = $1)
"""
_NO_FREE_SLOT_SQLSTATE = "53400"


class PrimaryHandover:
    """Alternates between sharing the primary with Patroni and managing it in the ordinary way."""

    def __init__(
        self,
        context: ReplicaContext,
        store: ReplicaRecordStore,
        peers: Callable[[], Sequence[Peer]],
        allow_alone: bool,
        is_adopting: Callable[[], bool],
    ) -> None:
        self._context, self._store, self._peers = context, store, peers
        self._allow_alone, self._is_adopting = allow_alone, is_adopting
        self._sync_names = SyncStandbyNames(context.server, context.settings)
        self._stall = pin.StallDetector()
        self._is_sharing = False
        """Whether the steps that begin the sharing are complete."""

    async def run(self, role: common.Role, wait_for_permit: Callable[[], Awaitable[None]]) -> None:
        """Run until cancelled. ``role`` is the ordinary primary role, whose errors are raised unchanged."""
        context = self._context
        if await common.load_handover(context) is None:
            await role()
            return
        answered_at = anyio.current_time()
        while True:
            handover = await common.load_handover(context)
            try:
                is_managed = handover is None or await self._advance(handover, wait_for_permit)
            except QueryFailed as e:
                if self._is_adopting() and anyio.current_time() > answered_at + LOGIN_TIMEOUT_SECONDS:
                    raise PermanentError(str(e)) from None
                context.set_state(context.status.state, str(e))
                is_managed = False
            except OSError as e:
                if self._is_adopting():
                    raise PermanentError(concat(context.cluster.data, ": ", e)) from None
                raise
            else:
                answered_at = anyio.current_time()
            if is_managed:
                self._is_sharing = False
                await common.run_until_shared(context, role, lambda: context.status.state is ReplicaState.PRIMARY)
            else:
                await anyio.sleep(common.POLL_SECONDS)

    async def _advance(self, handover: Handover, wait_for_permit: Callable[[], Awaitable[None]]) -> bool:
        """Take the next step, and return whether the ordinary role must run now."""
        context = self._context
        is_configured = await common.is_configured_by_hasys(context)
        if is_configured and not handover.is_shared:
            await context.cluster.threads.run(common.set_role_settings, context, {})  # An agent was interrupted.
            return True
        if not is_configured and not context.server.is_running():
            await wait_for_permit()
            await context.server.attach()
        if not await self._is_running_as_primary():
            return await self._handle_missing_primary(handover, is_configured=is_configured)
        if not handover.is_shared:
            await self._record_as_primary()
            await self._take_configuration(handover)
            return True
        if not self._is_sharing:
            await self._begin_sharing(handover, is_configured=is_configured)
            self._is_sharing = True
        await self._watch_commits(handover)
        return False

    async def _is_running_as_primary(self) -> bool:
        context = self._context
        if not context.server.is_running():
            return False
        await ensure_login(context, [peer.host for peer in self._peers()])
        return not await context.server.session.query_value("select pg_is_in_recovery()")

    async def _handle_missing_primary(self, handover: Handover, *, is_configured: bool) -> bool:
        """Return whether the ordinary role may start the server. It must not while Patroni owns the configuration."""
        context = self._context
        cause = msg("postgresql.not_running_as_primary", "no primary is running in {path}", path=context.cluster.data)
        if self._is_adopting():
            raise PermanentError(cause)
        if is_configured:
            return True
        if handover.is_shared:
            context.set_state(ReplicaState.STARTING, cause)
            return False
        await context.server.stop(STOP_TIMEOUT_SECONDS)  # A standby with Patroni's settings is restarted with ours.
        return True

    def _member_names(self, handover: Handover) -> dict[str, str]:
        return {peer.name: handover.member_names.get(peer.name, peer.name) for peer in self._peers()}

    async def _begin_sharing(self, handover: Handover, *, is_configured: bool) -> None:
        """Pin the synchronous standbys, and give up the configuration if hasys has it.

        No standby may take over while the server is shared, because hasys does not control what commits wait for.
        """
        context, members = self._context, self._member_names(handover)
        await repair_access(context, self._peers())
        standbys = pin.find_nodes((await self._sync_names.query_replication_state()).standby_names, members)
        if not (standbys.names or self._allow_alone):
            standbys = StandbySet(tuple(members), 1)
        if handover.is_synchronous:
            await self._set_pin(pin.format_pin(standbys, members))
        await self._record_as_primary()
        if self._store.record.standby_set.names:
            floor = await self._sync_names.emit_wal_record()
            await update_record_with_retry(self._store, StandbySet().to_change(floor))
        if is_configured:
            await self._create_member_slots(handover)
            await context.cluster.threads.run(control_data.remove_signal_files, context.cluster)
            await context.cluster.threads.run(common.withdraw_configuration, context, {})
        context.server.reload()

    async def _create_member_slots(self, handover: Handover) -> None:
        """Create Patroni's slots in advance. A standby that finds its slot missing retries only after five seconds."""
        for node, name in handover.member_slots.items():
            try:
                if node != self._context.node:
                    await self._context.server.session.query(_CREATE_SLOT, name)
            except QueryFailed as e:
                if e.sqlstate != _NO_FREE_SLOT_SQLSTATE:
                    raise
                log.warning("cannot create replication slot %s for Patroni: %s", name, e)

    async def _set_pin(self, value: str) -> None:
        """Set or remove the pin. The server needs a reload."""
        literal = "E'" + value.replace("\\", "\\\\").replace("'", "''") + "'"
        await self._context.server.session.query(
            f"alter system set {pin.SETTING} = {literal}" if value else f"alter system reset {pin.SETTING}"
        )

    async def _record_as_primary(self) -> None:
        """Have the store record this server as the primary, on the timeline that it already writes."""
        context, store = self._context, self._store
        timeline = await context.server.session.query_value(TIMELINE_QUERY)
        await context.cluster.threads.run(control_data.set_marker, context.cluster, ReplicaMarkerKind.PRIMARY, timeline)
        if (store.record.primary, store.record.epoch, store.record.line) == (context.node, store.epoch, timeline):
            return
        while store.record.number < timeline:  # A blind retry could allocate a second number.
            with suppress(HasysError):
                await store.apply(Begin(timeline - 1))
                break
            await anyio.sleep(common.POLL_SECONDS)
        system = await context.server.session.query_value(_SYSTEM_QUERY)
        await update_record_with_retry(store, Lead(timeline, system, await self._sync_names.emit_wal_record()))

    async def _watch_commits(self, handover: Handover) -> None:
        """Report the shared server, and end a wait for a pinned standby that has failed."""
        context = self._context
        snapshot = await self._sync_names.query_replication_state()
        context.set_state(ReplicaState.PRIMARY, timeline=self._store.record.line, position=snapshot.flush_lsn)
        if pin.is_pin(snapshot.standby_names) and self._stall.is_stalled(snapshot, anyio.current_time()):
            members, self._stall = self._member_names(handover), pin.StallDetector()
            streaming = {standby.name for standby in snapshot.standbys if standby.streams and not standby.priority}
            others = tuple(node for node, member in members.items() if {node, member} & streaming)
            if others or self._allow_alone:
                await self._set_pin(pin.format_pin(StandbySet(others, min(1, len(others))), members))
                context.server.reload()

    async def _take_configuration(self, handover: Handover) -> None:
        """Put hasys's settings into effect by a reload. Commits wait for the same standbys as before."""
        context, members = self._context, self._member_names(handover)
        await repair_access(context, self._peers())
        standbys = pin.find_nodes((await self._sync_names.query_replication_state()).standby_names, members)
        value = pin.format_pin(standbys, members) or ("" if self._allow_alone else BLOCK_COMMITS)
        await context.cluster.threads.run(self._write_configuration, value)
        context.server.reload()
        with anyio.move_on_after(RELOAD_TIMEOUT_SECONDS):  # The ordinary role reports why a reload has no effect.
            while await is_overridden(context.server, context.settings, pin.SETTING):  # noqa: ASYNC110
                await anyio.sleep(0.01)

    def _write_configuration(self, standby_names: str) -> None:
        context = self._context
        context.cluster.refresh()
        control_data.write_standby_signal(context.cluster)
        context.settings.write_primary_settings(standby_names)  # First, because the persistent file blocks commits.
        context.settings.write_persistent()
        context.settings.unreported_resets.discard(pin.SETTING)
        context.settings.disable_autostart()
        common.set_role_settings(context, {})
