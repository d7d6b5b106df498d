"""Convert the primary's data while its server is stopped, and have the store switch to the new instance."""

from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from dataclasses import replace

import anyio

from hasys.model.coded_messages import concat, msg
from hasys.model.errors import Refused
from hasys.model.major_upgrade_steps import StepRequest
from hasys.model.major_version_change import Upgrade, no_standby_message
from hasys.resources.driver import PermanentError, TemporaryError
from hasys.resources.postgresql import control_data, remote_primary_queries
from hasys.resources.postgresql.interfaces import Peer, ReplicaState
from hasys.resources.postgresql.local_instance_discovery import PostgresCluster
from hasys.resources.postgresql.program_directories import find_bin_dir
from hasys.resources.postgresql.remote_primary_queries import UpstreamUnavailable
from hasys.resources.postgresql.replica_context import ReplicaContext
from hasys.resources.postgresql.upgrade import catalog_facts, checks, locations, marker, new_instance, pg_upgrade, tools
from hasys.resources.postgresql.upgrade.configuration import carry_over_hidden_settings
from hasys.resources.postgresql.upgrade.marker import Stage, UpgradeMarker

MAX_CHECKPOINT_RECORD_BYTES = 256
"""An upper bound for a checkpoint record in the WAL, including a page header within it."""
_WAL_END_QUERY = "select coalesce((pg_last_wal_receive_lsn() - '0/0')::bigint, 0)"


class VersionSwitch:
    """One attempt to replace the running primary with its prepared instance of the new version."""

    def __init__(
        self,
        context: ReplicaContext,
        request: StepRequest,
        peers: Sequence[Peer],
        commit: Callable[[Upgrade], Awaitable[None]],
    ) -> None:
        """Create the attempt. ``commit`` returns when the store has made the change, and raises if it refuses."""
        self._context, self._request, self._commit = context, request, commit
        self._peers = peers
        self._is_committed = False
        self.system = ""
        """The system identifier of the new instance, once the store may know it."""
        self.stopped_at = 0.0
        """The time at which the old version had stopped."""

    async def run(self) -> None:
        """Return once the store has switched.

        After a ``HasysError``, the old version continues or starts again, unless the store has recorded :attr:`system`.
        That change can end the primary role before the store's response arrives.
        """
        old = self._context.cluster
        state = await old.threads.run(marker.read, old)
        if state is None or (state.stage, state.new.version) != (Stage.PREPARED, self._request.version):
            raise Refused(msg("major_upgrade.not_prepared", "the new instance is not prepared; run the command again"))
        facts = await catalog_facts.query_facts(self._context)
        checks.check_primary(facts, old.version, accept_slot_loss=self._request.accept_slot_loss)
        try:
            await self._context.restarter.restart(lambda: self._switch_stopped_server(state, facts.superuser))
        except Refused:
            if not self._is_committed:
                raise

    async def _switch_stopped_server(self, state: UpgradeMarker, superuser: str) -> None:
        context, old = self._context, self._context.cluster
        self.stopped_at = anyio.current_time()
        message = msg("major_upgrade.in_progress", t"upgrading to PostgreSQL {state.new.version}")
        context.set_state(ReplicaState.STARTING, message)
        try:
            upgrade = await self._convert(state, superuser)
            self.system = upgrade.system
            await self._commit(upgrade)
            self._is_committed = True
        except OSError as e:
            raise TemporaryError(concat(old.data, ": ", e)) from None
        finally:
            if not self._is_committed:
                with anyio.CancelScope(shield=True):
                    await old.threads.run(new_instance.restore_control_file, old)
                    await old.threads.run(control_data.write_standby_signal, old)
        # The old version must not start again. The changed spec replaces the driver, which cancels this task.
        await anyio.sleep_forever()

    async def _convert(self, state: UpgradeMarker, superuser: str) -> Upgrade:
        old, link = self._context.cluster, not self._request.copy
        control = await old.threads.run(control_data.read_control, old)
        if control is None or not control.is_clean_shutdown:
            raise PermanentError(msg("major_upgrade.unclean_shutdown", "the old version did not shut down cleanly"))
        holders = (*(() if link else (self._context.node,)), *await self._find_complete_standbys(control.checkpoint))
        if not holders:
            raise Refused(no_standby_message())
        tablespaces = tuple((await old.threads.run(locations.tablespace_dirs, old.data)).values())
        state = replace(state, stage=Stage.CONVERTING, linked=link, tablespaces=tablespaces)
        await old.threads.run(marker.write, old, state)
        await old.threads.run(carry_over_hidden_settings, old, state.new, self._context.password)
        await old.threads.run(control_data.remove_signal_files, old)
        async with tools.workspace(self._context) as work:
            await pg_upgrade.run(work, old.data, state.new, superuser, link=link)
            await old.threads.run(control_data.write_standby_signal, old)
            await new_instance.sync(work, (*state.new.directories, *tablespaces))
        system = await old.threads.run(_read_system_identifier, old, state)
        await old.threads.run(marker.write, old, replace(state, stage=Stage.CONVERTED))
        return Upgrade(state.new.name, system, holders, control.checkpoint)

    async def _find_complete_standbys(self, checkpoint: int) -> list[str]:
        """Return the nodes at this site whose WAL ends with the shutdown checkpoint at the position ``checkpoint``."""
        context, names = self._context, []

        async def check(peer: Peer) -> None:
            with suppress(UpstreamUnavailable):
                end = await remote_primary_queries.query_value(context.cluster, peer, context.password, _WAL_END_QUERY)
                if checkpoint < int(end) <= checkpoint + MAX_CHECKPOINT_RECORD_BYTES:
                    names.append(peer.name)

        async with anyio.create_task_group() as tasks:
            for peer in self._peers:
                if not peer.is_remote:
                    tasks.start_soon(check, peer)
        return sorted(names)


def _read_system_identifier(old: PostgresCluster, state: UpgradeMarker) -> str:
    new = replace(old, bin_dir=find_bin_dir(state.new.version), data=state.new.data)
    if (control := control_data.read_control(new)) is None:
        raise PermanentError(
            msg("major_upgrade.no_control_file", "cannot read the control file in {path}", path=new.data)
        )
    return control.system_id
