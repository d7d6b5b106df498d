"""Run a standby that came from Patroni. It reconnects to its primary once per handover, and is never restarted."""

from collections.abc import Callable

import anyio

from hasys.model.coded_messages import concat, msg
from hasys.resources.driver import TemporaryError
from hasys.resources.postgresql import remote_primary_queries
from hasys.resources.postgresql.atomic_file_io import read_file
from hasys.resources.postgresql.configuration.syntax import last_values, split_lines
from hasys.resources.postgresql.handover import common
from hasys.resources.postgresql.handover.state import Handover
from hasys.resources.postgresql.hasys_login_role import ensure_login
from hasys.resources.postgresql.interfaces import Peer, ReplicaState
from hasys.resources.postgresql.remote_primary_queries import UpstreamUnavailable
from hasys.resources.postgresql.replica_context import ReplicaContext
from hasys.resources.postgresql.slots import files
from hasys.resources.postgresql.slots.slot import member_slot_name
from hasys.resources.postgresql.sql_session import QueryFailed

SLOT_TIMEOUT_SECONDS = 5.0
"""The time to wait for the primary to create this node's member slot, which saves a second reconnect."""
RECONNECT_SECONDS = 1.0
_STATUS_QUERY = "select exists (select from pg_stat_wal_receiver where status = 'streaming')"
_HAS_RECONNECTED_QUERY = (
    "select exists (select from pg_stat_wal_receiver where status = 'streaming' and conninfo like 'user=hasys %')"
)
_REBUILDING_STATES = (ReplicaState.COPYING, ReplicaState.REWINDING)


class StandbyHandover:
    """Alternates between sharing the standby with Patroni and managing it in the ordinary way."""

    def __init__(self, context: ReplicaContext, get_primary: Callable[[], Peer | None]) -> None:
        self._context, self._get_primary = context, get_primary
        self._slot_deadline: float | None = None

    async def run(self, role: common.Role) -> None:
        """Run until cancelled. ``role`` is the ordinary standby role, whose errors are raised unchanged."""
        context = self._context
        while True:
            is_managed = False
            try:
                if (handover := await common.load_handover(context)) is None:
                    break
                is_managed = await self._advance(handover)
            except (QueryFailed, UpstreamUnavailable) as e:
                context.set_state(ReplicaState.STARTING, str(e))
            except (OSError, TemporaryError) as e:
                context.set_state(ReplicaState.STARTING, concat(context.cluster.data, ": ", e))
            if is_managed:
                self._slot_deadline = None
                await common.run_until_shared(context, role, lambda: context.status.state not in _REBUILDING_STATES)
            else:
                await anyio.sleep(common.POLL_SECONDS)
        await role()

    async def _advance(self, handover: Handover) -> bool:
        """Take the next step, and return whether the ordinary role must run now."""
        context = self._context
        if await common.is_configured_by_hasys(context):
            if not handover.is_shared:
                return True
            await context.cluster.threads.run(self._withdraw_configuration)
        if not (context.server.is_running() or await context.server.attach()):
            context.set_state(ReplicaState.STOPPED, msg("application.not_running", "the service is not running"))
            return not handover.is_shared
        if not handover.is_shared and (peer := self._get_primary()) is not None:
            try:
                if await self._take_configuration(handover, peer):
                    return True
            except UpstreamUnavailable:  # The primary admits this node once Patroni has stopped there too.
                if not await self._is_streaming():
                    raise
        context.set_state(ReplicaState.FOLLOWING if await self._is_streaming() else ReplicaState.STARTING)
        return False

    async def _is_streaming(self) -> bool:
        await ensure_login(self._context, ())
        return bool(await self._context.server.session.query_value(_STATUS_QUERY))

    async def _take_configuration(self, handover: Handover, peer: Peer) -> bool:
        """Put hasys's settings into effect by a reload. Return False if it is worth waiting for the member slot."""
        context, now = self._context, anyio.current_time()
        primary = await remote_primary_queries.query_state(context.cluster, peer, context.node, context.password)
        has_slot = member_slot_name(context.node) in primary.slots
        self._slot_deadline = self._slot_deadline or now + SLOT_TIMEOUT_SECONDS
        if not has_slot and now < self._slot_deadline:
            return False
        await context.cluster.threads.run(self._write_configuration, handover, peer, has_slot)
        context.server.reload()
        with anyio.move_on_after(
            RECONNECT_SECONDS
        ):  # Commits may be waiting, so the start of the role must not compete.
            while not await context.server.session.query_value(_HAS_RECONNECTED_QUERY):  # noqa: ASYNC110
                await anyio.sleep(common.POLL_SECONDS)
        return True

    def _write_configuration(self, handover: Handover, peer: Peer, has_slot: bool) -> None:
        context = self._context
        context.cluster.refresh()
        states = files.read_states(context.cluster)
        for name in states.keys() & handover.permanent_slots:
            files.mark_as_copy(context.cluster, name)
        context.settings.write_standby_settings(
            primary_conninfo=context.settings.primary_conninfo(peer.host, context.node, context.password),
            recovery_target_timeline="latest",
            **({"primary_slot_name": member_slot_name(context.node)} if has_slot else {}),
            **({"hot_standby_feedback": "on"} if any(state.is_logical for state in states.values()) else {}),
        )
        context.settings.write_persistent()
        context.settings.write_access_rules(())
        context.settings.disable_autostart()
        common.set_role_settings(context, {})

    def _withdraw_configuration(self) -> None:
        """Leave the present upstream in postgresql.conf, so that the stream lasts until Patroni writes its own."""
        upstream = last_values(split_lines(read_file(self._context.settings.runtime_file)))
        common.withdraw_configuration(self._context, upstream)
