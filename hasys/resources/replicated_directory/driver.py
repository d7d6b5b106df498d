"""Driver for ReplicatedDirectory resources, which this node's worker serves while the group runs here.

The grant decides which node may serve at all, and a fence aborts the file system and kills the worker. The store
records which replicas are in sync (hasys/model/in_sync_set.py), and the group moves only to one of those.
"""

from collections.abc import Callable, Collection, Sequence
from functools import partial
from pathlib import Path
from typing import Protocol

import anyio

from hasys.directories.control_protocol import Directory, Role
from hasys.directories.control_protocol import State as WorkerState
from hasys.model.coded_messages import msg
from hasys.model.errors import HasysError
from hasys.resources.application.service_interface import ServicePaths
from hasys.resources.driver import CgroupTarget, Driver, DriverContext, FenceTarget, FuseTarget, State
from hasys.v1 import objects_pb2 as pb

WORKER_EXIT_SECONDS = 1.0
"""The time after an error in the mount within which the exit of its worker provides a better explanation."""


class WorkerHandle(Protocol):
    """The agent's handle for the group's replication worker on this node."""

    @property
    def cgroup(self) -> Path: ...

    def is_serving(self, path: str) -> bool:
        """Return whether the application accesses ``path`` through the worker."""

    async def serve(self, name: str, epoch: int, on_status: Callable[[WorkerState | None, str], None]) -> str: ...

    async def prepare_handover(self) -> None: ...

    async def close(
        self, name: str, *, force: bool, on_progress: Callable[[str], None], on_wait: Callable[[str], None]
    ) -> None: ...


class RestoreGate(Protocol):
    """Keeps a service from starting on files that a restore has replaced only in part."""

    def list_held(self, *, is_checked: bool) -> Collection[str]:
        """Return the resources that must wait. ``is_checked`` says that the caller no longer waits for the gate."""

    async def pass_through(
        self,
        directories: Sequence[Directory],
        epoch: int,
        on_progress: Callable[[str], None],
        on_files_ready: Callable[[], None],
    ) -> None:
        """Finish any restore of the mounted directories, or raise ``HasysError``. Cancellation does not stop it.

        ``on_files_ready`` is called if the restore then waits for a database, which may depend on the directories.
        """

    async def interrupt(self) -> None: ...


class ReplicatedDirectoryDriver(Driver):
    """The driver of a ReplicatedDirectory resource."""

    supports_flush = True
    flush_timeout = 30.0  # The rest is written during the outage.
    serves_file_system = True

    def __init__(
        self,
        context: DriverContext,
        spec: pb.ReplicatedDirectorySpec,
        paths: ServicePaths,
        worker: WorkerHandle,
        gate: RestoreGate | None = None,
    ) -> None:
        """Create the driver. ``paths`` is used to record that this epoch has started on this node."""
        super().__init__(context)
        self._path = spec.path
        self._paths = paths
        self._worker = worker
        self._has_run = False
        self._worker_progress = 0
        self._gate = gate
        self._has_passed = self._are_files_ready = gate is None
        self._is_new = False
        """Whether the directory was added to a running group, so that it is not mounted before the next start."""
        self._mounted = anyio.Event()
        self._directories: Sequence[Directory] = ()
        self._error = ""
        self._worker_status: tuple[WorkerState | None, str] = None, ""

    @property
    def held_resources(self) -> Collection[str]:
        return self._gate.list_held(is_checked=self._has_passed or self._is_new) if self._gate else ()

    def take_over(self, previous: Driver) -> None:
        super().take_over(previous)
        if isinstance(previous, ReplicatedDirectoryDriver) and previous._has_passed:
            self._has_passed = self._are_files_ready = True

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
        async with anyio.create_task_group() as tasks:
            if self._gate is not None and not self._has_passed:
                tasks.start_soon(self._pass_gate, self._gate, tasks.cancel_scope)
            self._error = await self._worker.serve(instance.name, instance.epoch, self._on_worker_status)
            tasks.cancel_scope.cancel()
        self.set_state(State.FAILED, self._error)

    async def _pass_gate(self, gate: RestoreGate, serving: anyio.CancelScope) -> None:
        await self._mounted.wait()
        try:
            await gate.pass_through(
                self._directories, self.context.instance.epoch, self.report_progress, self._on_files_ready
            )
        except HasysError as e:
            await anyio.sleep(WORKER_EXIT_SECONDS)
            self._error = str(e)
            serving.cancel()
        else:
            self._has_passed = True
            self._on_files_ready()
            self.context.on_change()

    def _on_files_ready(self) -> None:
        self._are_files_ready = True
        self._on_worker_status(*self._worker_status)

    def _on_worker_status(self, state: WorkerState | None, message: str) -> None:
        self._worker_status = state, message
        if state is None or state.role not in (Role.WRITING, Role.ENDING):
            self.set_state(State.STARTING, message)
            previous, self._worker_progress = self._worker_progress, state.progress if state is not None else 0
            if self._worker_progress > previous:
                self.report_progress(message)
        elif self._worker.is_serving(self._path):
            self._has_run = True
            self._directories = state.directories or (Directory(self.context.instance.name, self._path),)
            self._mounted.set()
            if self._are_files_ready:
                self.set_state(State.RUNNING, message)
        else:
            self._is_new = all(directory.path != self._path for directory in state.directories)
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
        if self._gate is not None:
            await self._gate.interrupt()
        name, on_wait = self.context.instance.name, partial(self.set_state, State.STOPPING)
        await self._worker.close(name, force=force, on_progress=self.report_progress, on_wait=on_wait)
        self._paths.delete_record()
