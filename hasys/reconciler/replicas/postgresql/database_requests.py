"""Carry out :mod:`hasys.api.schema.node_steps.postgresql_steps` on this node's replica of a database."""

from collections.abc import Awaitable, Callable, Mapping
from typing import Any, Concatenate

import anyio

from hasys.api.schema.node_steps import postgresql_steps
from hasys.api.schema.node_steps.base import Handlers, NodeStep
from hasys.model.coded_messages import msg
from hasys.model.errors import Refused
from hasys.model.postgresql_backup_actions import StanzaFacts, StanzaLocation
from hasys.model.postgresql_restore import WAIT_SECONDS, RecoveryResult, RecoveryTarget
from hasys.model.postgresql_settings import PendingRestart, SettingsPage
from hasys.reconciler.replicas.postgresql.major_upgrade import handle_upgrade_step
from hasys.reconciler.replicas.postgresql.manager import ManagedReplica, PostgresReplicaManager
from hasys.resources.postgresql.backup.primary import request_backup
from hasys.resources.postgresql.backup.setup_checks import check_standby, prepare_primary
from hasys.resources.postgresql.configuration import actions
from hasys.v1 import objects_pb2 as pb


def get_handlers(node: str, databases: PostgresReplicaManager) -> Handlers:
    """Return the handler of each step."""

    def on_replica[Reply, **Request](
        step: NodeStep[Concatenate[str, str, Request], Reply],
        function: Callable[Concatenate[ManagedReplica, Request], Awaitable[Reply]],
    ) -> tuple[NodeStep[..., Any], Callable[..., Any]]:
        async def handle(group: str, name: str, /, *args: Request.args, **kwargs: Request.kwargs) -> Reply:
            for replica in databases.replicas_of(group):
                if replica.ref.name == name:
                    return await function(replica, *args, **kwargs)
            raise Refused(msg("replica_rebuild.no_replica", t"{node} has no such replica of {group}"))

        return step.handled_by(handle)

    return dict(
        (
            on_replica(postgresql_steps.backup_prepare, _backup_prepare),
            on_replica(postgresql_steps.backup_check, _backup_check),
            on_replica(postgresql_steps.backup_run, _backup_run),
            on_replica(postgresql_steps.list_settings, _list_settings),
            on_replica(postgresql_steps.change_settings, _change_settings),
            on_replica(postgresql_steps.repair_settings, _repair_settings),
            on_replica(postgresql_steps.reload, _reload),
            on_replica(postgresql_steps.restart, _restart),
            on_replica(postgresql_steps.restore_prepare, _restore_prepare),
            on_replica(postgresql_steps.restore_commit, _restore_commit),
            on_replica(postgresql_steps.inspect_entry, _inspect_entry),
            on_replica(postgresql_steps.restore_cancel, _restore_cancel),
            on_replica(postgresql_steps.upgrade, handle_upgrade_step),
        )
    )


async def _backup_prepare(
    replica: ManagedReplica, location: StanzaLocation, replace_archiving: bool, take_over: bool
) -> StanzaFacts:
    context, spec = (await replica.get_replica()).context, pb.PostgreSQLBackup(**location)
    return await prepare_primary(context, spec, replace_archiving=replace_archiving, take_over=take_over)


async def _backup_check(replica: ManagedReplica, location: StanzaLocation) -> None:
    await check_standby((await replica.get_replica()).context.cluster, pb.PostgreSQLBackup(**location))


async def _backup_run(replica: ManagedReplica, backup_type: str) -> str:
    return await request_backup((await replica.get_replica()).context, backup_type)


async def _list_settings(replica: ManagedReplica, after: str) -> SettingsPage:
    settings = await actions.list_settings((await replica.get_replica()).context)
    return SettingsPage([setting for setting in settings if setting.name > after])


async def _change_settings(replica: ManagedReplica, changes: Mapping[str, str | None], node_only: bool) -> None:
    await actions.change_settings((await replica.get_replica()).context, changes, node_only=node_only)


async def _repair_settings(replica: ManagedReplica, changes: Mapping[str, str | None], node_only: bool) -> None:
    await replica.repair_settings(changes, node_only)


async def _reload(replica: ManagedReplica) -> PendingRestart:
    return await actions.reload((await replica.get_replica()).context, replica.upstream)


async def _restart(replica: ManagedReplica, wait_for_limits: bool) -> None:
    await actions.restart((await replica.get_replica()).context, replica.upstream, wait_for_limits=wait_for_limits)


async def _restore_prepare(replica: ManagedReplica, target: RecoveryTarget) -> RecoveryResult | None:
    return await _wait_for_restore(replica, target, commits=False)


async def _restore_commit(replica: ManagedReplica, target: RecoveryTarget) -> RecoveryResult | None:
    if not await replica.is_group_stopped():
        raise Refused(msg("postgresql_restore.group_started", t"{replica.ref.group} was started during the restore"))
    return await _wait_for_restore(replica, target, commits=True)


async def _inspect_entry(replica: ManagedReplica, entry: str) -> float:
    return await (await replica.get_replica()).restorer.inspect_entry(entry, replica.record)


async def _restore_cancel(replica: ManagedReplica) -> None:
    await (await replica.get_replica()).restorer.cancel()


async def _wait_for_restore(replica: ManagedReplica, target: RecoveryTarget, *, commits: bool) -> RecoveryResult | None:
    restorer = (await replica.get_replica()).restorer
    run = restorer.commit if commits else restorer.prepare
    with anyio.move_on_after(WAIT_SECONDS):
        return await restorer.run_job(replica.tasks, (commits, target), lambda: run(target, replica.record))
    return None
