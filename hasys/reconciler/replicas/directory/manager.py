"""Manage this node's directory workers, one for each group with replicated directories that may run here."""

import logging
from collections.abc import Callable, Mapping
from contextlib import AbstractAsyncContextManager, suppress

import anyio
from anyio import to_thread

from hasys.api.schema.node_steps.base import (
    CheckFailed,
)
from hasys.directories.storage.replica_reset import reset_replica
from hasys.model.coded_messages import concat, msg
from hasys.model.errors import HasysError, Refused
from hasys.model.replica_rebuild import no_other_primary_message
from hasys.reconciler.cluster.in_memory_object_cache import ObjectCache
from hasys.reconciler.replicas.directory import boot_views, clones, message_conversion
from hasys.reconciler.replicas.directory.message_conversion import DirectoryContext
from hasys.reconciler.replicas.directory.worker_supervisor import RETRY_SECONDS, WorkerSupervisor, worker_cgroup
from hasys.reconciler.replicas.interfaces import ReplicaManager
from hasys.reconciler.replicas.sites import find_async_nodes
from hasys.resources.application.cgroup import Cgroup
from hasys.resources.driver import PermanentError
from hasys.resources.postgresql.interfaces import ReplicaStatus
from hasys.util import systemd
from hasys.util.async_commands import run_abandonable
from hasys.v1 import objects_pb2 as pb

log = logging.getLogger(__name__)

REBUILD_POLL_SECONDS = 0.2
"""The interval between checks whether the resync has ended."""
EXIT_TIMEOUT_SECONDS = 4.0
"""How long an exiting agent waits for the workers. systemd gives the agent 10 s."""


class DirectoryReplicaManager(ReplicaManager):
    """Manages all directory workers on this node."""

    def __init__(self, context: DirectoryContext, listen: Callable[[], None]) -> None:
        """Create the manager. ``listen`` opens the port through which other nodes reach the workers."""
        self._context, self._listen = context, listen
        self._workers: dict[str, WorkerSupervisor] = {}

    def ensure_worker_supervisor(self, resource: pb.ReplicatedDirectory) -> WorkerSupervisor:
        """Return the supervisor of a resource's worker, creating it if necessary."""
        group = resource.metadata.group
        if group not in self._workers:
            self._workers[group] = WorkerSupervisor(self._context, group)
        self._listen()
        return self._workers[group]

    def resume_tracking_replicas(self, previous: ObjectCache) -> set[str]:
        """Release the directories that the boot has protected, but that were removed while this node was off."""
        cache, local = self._context.cache, self._context.local
        if protected := boot_views.recorded(local.run_dir):
            resources = (resource for group in cache.groups for resource in cache.resources(group).values())
            directories = (resource for resource in resources if isinstance(resource, pb.ReplicatedDirectory))
            wanted = {entry.path for entry in boot_views.directories_of(local.node, cache.groups.values(), directories)}
            paths = [
                entry.path
                for entry in protected
                # A worker that has started from the disk cache still uses all of its directories.
                if entry.path not in wanted and not Cgroup(worker_cgroup(self._context, entry.group)).is_alive()
            ]
            self._context.tasks.start_soon(to_thread.run_sync, boot_views.release, local.run_dir, paths)
        return set()

    def reconcile_standby(self, group: str) -> None:
        """Run the worker of a group that is not active here as a secondary, or remove it if it is unwanted."""
        stored = self._context.cache.groups.get(group)
        is_candidate = stored is not None and any(node.name == self._context.local.node for node in stored.spec.nodes)
        desired = [
            resource
            for resource in self._context.cache.resources(group).values()
            if isinstance(resource, pb.ReplicatedDirectory)
        ]
        desired = [resource for resource in desired if is_candidate and not resource.metadata.HasField("deleting")]
        if desired:
            self.ensure_worker_supervisor(desired[0]).ensure_running()
        elif is_candidate and stored is not None and stored.metadata.HasField("deleting"):
            return  # The Active is still stopping, and the last writes of its programs must arrive here.
        elif group in self._workers:
            self._context.tasks.start_soon(self._remove_worker, self._workers.pop(group))

    def reconcile_active(self, group: str) -> None:
        """Keep the worker of an active group running with current settings."""
        if (worker := self._workers.get(group)) is not None:
            worker.ensure_running()

    def can_take_over(self, group: str) -> bool:
        """Return whether the group can start here without consulting another node.

        This is always true for a group without replicated directories.
        """
        if self._context.cache.stale and group not in self._workers:
            self.reconcile_standby(group)  # After a boot without a store, only the worker knows of an earlier takeover.
        return not self._has_directories(group) or (group in self._workers and self._workers[group].is_in_sync)

    def on_policy_change(self) -> None:
        for worker in self._workers.values():
            worker.on_policy_change()

    async def before_agent_exit(self) -> None:
        """Stop the secondary workers if the machine is shutting down.

        systemd is about to unmount their read-only views. A worker that sees this demands a full comparison, which
        quarantines every file that the primary changes in the meantime.
        """
        if not self._workers:
            return
        with anyio.move_on_after(EXIT_TIMEOUT_SECONDS), suppress(OSError):
            if await run_abandonable(systemd.is_shutting_down):
                async with anyio.create_task_group() as tasks:
                    for worker in self._workers.values():
                        tasks.start_soon(worker.stop_secondary)

    def is_known_to_store(self, group: str) -> bool:
        """Return whether the store has every change that this node has made to the group's in-sync set."""
        worker = self._workers.get(group)
        return not self._has_directories(group) or (worker is not None and worker.is_known_to_store)

    def _has_directories(self, group: str) -> bool:
        return any(
            isinstance(resource, pb.ReplicatedDirectory) and not resource.metadata.HasField("deleting")
            for resource in self._context.cache.resources(group).values()
        )

    def status_of(self, group: str, name: str) -> ReplicaStatus | None:
        """Return the status of a directory's replica for monitors, or None if this node has no such replica."""
        worker = self._workers.get(group)
        if worker is None or all(directory.metadata.name != name for directory in worker.directories()):
            return None
        return worker.get_status_for_monitors()

    async def verify_replicas(self, group: str) -> str:
        """Compare the replicas of a group, and return the report. Raises ``CheckFailed`` with it if they differ."""
        worker = self._workers.get(group)
        if worker is None:
            raise Refused(
                msg("agent_directory.none_in_group", t"group {group} has no replicated directory on this node")
            )
        is_identical, report = await worker.verify_replicas()
        if not is_identical:
            raise CheckFailed(report)
        return report

    def has_replica(self, group: str) -> bool:
        """Return whether this node keeps a replica of the group's directories."""
        return group in self._workers

    def is_secondary(self, group: str) -> bool:
        """Return whether this node supervises a secondary replica of the group's directories."""
        return group in self._workers and self._workers[group].is_secondary

    async def rebuild_replica(self, group: str) -> None:
        """Resync a secondary replica from the start, and return when it is complete. Raises ``HasysError``.

        The resync continues if the caller is cancelled.
        """
        context, worker = self._context, self._workers[group]
        node, stored = context.local.node, context.cache.groups.get(group)
        primary = stored.status.directories.writer if stored is not None else ""
        if (
            not worker.is_secondary
            or stored is None
            or primary in ("", node, *message_conversion.find_lost_nodes(context.cache, node))
            or stored.status.assignment.node != primary
        ):
            raise Refused(no_other_primary_message(group, node))
        settings = message_conversion.build_worker_settings(context.local, context.cache, group, worker.directories())
        try:
            with anyio.CancelScope(shield=True):
                async with worker.hold_stopped():
                    await to_thread.run_sync(reset_replica, settings, context.local.run_dir)
        except OSError as e:
            raise Refused(concat(settings.directories[0].path, ": ", e.strerror)) from None
        finally:
            if self._workers.get(group) is worker:
                worker.ensure_running()
        while not _is_complete(context, worker):
            if self._workers.get(group) is not worker or not worker.is_secondary:
                raise Refused(msg("replica_rebuild.interrupted", "the group moved to this node or was removed"))
            if worker.error and (worker.state is None or not worker.state.life):
                raise Refused(worker.error)
            await anyio.sleep(REBUILD_POLL_SECONDS)

    def freeze_replica(self, group: str) -> AbstractAsyncContextManager[float]:
        """Return a context that freezes the replica of a group. See :meth:`WorkerSupervisor.freeze_replica`."""
        return self._require_worker(group).freeze_replica()

    def clone_for_backup(
        self, group: str, quiescence: AbstractAsyncContextManager[None] | None = None
    ) -> AbstractAsyncContextManager[clones.BackupClone]:
        """Return a context with a consistent clone of a group. See :func:`clones.clone_for_backup`."""
        return clones.clone_for_backup(self._context, self._require_worker(group), quiescence)

    async def clone_for_drill(self, directories: Mapping[str, str]) -> float | None:
        """See :func:`clones.clone_for_drill`."""
        workers = [self._require_worker(group) for group in sorted(set(directories.values()))]
        return await clones.clone_for_drill(self._context, workers, directories)

    def _require_worker(self, group: str) -> WorkerSupervisor:
        worker = self._workers.get(group)
        if worker is None:
            raise Refused(
                msg(
                    "agent_directory.no_replica",
                    t"{self._context.local.node} has no replica of the directories of {group}",
                )
            )
        return worker

    async def suspend(self, group: str) -> None:
        """Stop supervising the group's worker, so that it is not restarted while the group is killed here."""
        if (worker := self._workers.get(group)) is not None:
            await worker.suspend_supervision()

    @staticmethod
    async def _remove_worker(worker: WorkerSupervisor) -> None:
        """Remove a worker, retrying until that succeeds."""
        while True:
            try:
                await worker.remove()
            except (HasysError, OSError, PermanentError) as e:
                log.warning("%s: cannot remove the directory worker: %s", worker.group, e)
                await anyio.sleep(RETRY_SECONDS)
            else:
                return


def _is_complete(context: DirectoryContext, worker: WorkerSupervisor) -> bool:
    """Return whether the replica is in sync or, at another site, consistent again."""
    state, group = worker.state, context.cache.groups.get(worker.group)
    if state is None or state.notes is None or state.notes.joining or not state.notes.line or group is None:
        return False
    primary = group.status.directories.writer
    is_remote = primary in find_async_nodes(context.local.node, context.cache, worker.group)
    return is_remote or group.status.directories.members.get(context.local.node) == state.life
