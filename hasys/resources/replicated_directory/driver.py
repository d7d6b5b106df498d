"""Driver for ReplicatedDirectory resources, which this node's worker serves while the group runs here.

The grant decides which node may serve at all, and a fence aborts the file system and kills the worker. The store
records which replicas are in sync (hasys/model/in_sync_set.py), and the group moves only to one of those.
"""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path
from typing import Protocol

from hasys.directories.control_protocol import Role
from hasys.directories.control_protocol import State as WorkerState
from hasys.model.coded_messages import msg
from hasys.resources.application.service_interface import ServicePaths
from hasys.resources.driver import CgroupTarget, Driver, DriverContext, FenceTarget, FuseTarget, State
from hasys.v1 import objects_pb2 as pb


class WorkerHandle(Protocol):
    """The agent's handle for the group's replication worker on this node."""

    @property
    def cgroup(self) -> Path: ...

    def is_serving(self, path: str) -> bool:
        """Return whether the application accesses ``path`` through the worker."""

    async def serve(self, name: str, epoch: int, on_status: Callable[[WorkerState | None, str], None]) -> str: ...

    async def prepare_handover(self) -> None: ...

    async def close(self, name: str, *, force: bool, on_progress: Callable[[str], None]) -> None: ...


class ReplicatedDirectoryDriver(Driver):
    """The driver of a ReplicatedDirectory resource."""

    supports_flush = True
    flush_timeout = 30.0  # The rest is written during the outage.
    serves_file_system = True

    def __init__(
        self, context: DriverContext, spec: pb.ReplicatedDirectorySpec, paths: ServicePaths, worker: WorkerHandle
    ) -> None:
        """Create the driver. ``paths`` is used to record that this epoch has started on this node."""
        super().__init__(context)
        self._path = spec.path
        self._paths = paths
        self._worker = worker
        self._has_run = False
        self._worker_progress = 0

    @property
    def was_mounted(self) -> bool:
        return self._has_run or self._worker.is_serving(self._path)

    def fence_targets(self) -> tuple[FenceTarget, ...]:
        return FuseTarget(self._path), CgroupTarget(str(self._worker.cgroup))

    async def adopt(self) -> bool:
        return self._paths.is_record_current(self._paths.load_record())

    def can_take_over(self, previous: Driver) -> bool:
        return (
            isinstance(previous, ReplicatedDirectoryDriver)
            and previous._worker is self._worker
            and previous._path == self._path
        )

    async def run(self) -> None:
        if self.condition.state is not State.RUNNING:  # After a spec change in place, the directory keeps serving.
            self.set_state(State.STARTING, self.condition.message)
        await self.context.wait_for_permit()
        self._paths.save_record()
        instance = self.context.instance
        error = await self._worker.serve(instance.name, instance.epoch, self._on_worker_status)
        self.set_state(State.FAILED, error)

    def _on_worker_status(self, state: WorkerState | None, message: str) -> None:
        if state is None or state.role not in (Role.WRITING, Role.ENDING):
            self.set_state(State.STARTING, message)
            previous, self._worker_progress = self._worker_progress, state.progress if state is not None else 0
            if self._worker_progress > previous:
                self.report_progress(message)
        elif self._worker.is_serving(self._path):
            self._has_run = True
            self.set_state(State.RUNNING, message)
        else:
            self.set_state(
                State.STARTING,
                msg(
                    "replicated_directory.restart_required",
                    "the directory is new; replication begins at the group's next start, with the files on that "
                    "node; run 'hasys stop {group}', then 'hasys start {group} --to {node}'",
                    group=self.context.instance.group,
                    node=self.context.instance.node,
                ),
            )

    async def flush(self) -> None:
        await self._worker.prepare_handover()

    async def stop(self, *, force: bool) -> None:
        await self._worker.close(self.context.instance.name, force=force, on_progress=self.report_progress)
        self._paths.delete_record()
