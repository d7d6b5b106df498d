"""Start, monitor and stop a service through its OCF resource agent."""

import logging
import os
import signal
import time
from contextlib import suppress
from dataclasses import replace

import anyio

from hasys.api.schema.kinds.ocf_resource import find_mount, is_process_agent
from hasys.linux.disks.device import disk_at
from hasys.model.coded_messages import join_texts, msg
from hasys.model.errors import HasysError
from hasys.ocf.environment import action_timeout, monitor_interval
from hasys.ocf.exit_codes import DEGRADED_CODES, ExitCode, Severity, severity_of
from hasys.ocf.parameters import can_reload
from hasys.resources.application import output_files, process
from hasys.resources.application.cgroup import KILL_TIMEOUT_SECONDS
from hasys.resources.application.escaped_processes import Escape
from hasys.resources.application.process import LOOKUP_TIMEOUT_SECONDS, Process
from hasys.resources.application.service_interface import Service, ServiceExit, ServicePaths, ServiceStatus, StartFailed
from hasys.resources.driver import (
    DriverContext,
    FenceTarget,
    MountTarget,
    PermanentError,
    State,
    StopTarget,
    Supervision,
    TemporaryError,
)
from hasys.resources.ocf import processes
from hasys.resources.ocf.actions import ActionResult, ActionRunner
from hasys.resources.ocf.instance_record import InstanceRecord, encode_resource, stop_instance
from hasys.resources.ocf.pending_stops import StopMarker, suggest_manual_stop
from hasys.util.async_commands import run_abandonable
from hasys.util.waiting import Attempts
from hasys.v1 import objects_pb2 as pb

log = logging.getLogger(__name__)

CGROUP_POLL_SECONDS = 0.25
"""The interval between checks whether all processes have exited, which triggers a monitor action."""
MARKER_POLL_SECONDS = 0.05
"""The interval between checks whether a requested stop has succeeded."""


class OcfService(Service):
    """A service that an OCF resource agent controls.

    A resource that may consist of more than the processes in its cgroup has a marker from its start until its stop
    action has succeeded. The guard does not release the group while the marker exists.
    """

    def __init__(self, context: DriverContext, resource: pb.OcfResource, paths: ServicePaths) -> None:
        super().__init__(paths)
        self.runner = ActionRunner(resource, paths)
        self.marker = StopMarker(paths.records, paths.instance.group, paths.instance.name)
        self._context = context
        self._resource = resource
        self._escaped = ""
        """A description of the processes that a fence cannot kill."""
        self._has_foreign_process = False

    @property
    def _record(self) -> InstanceRecord | None:
        return InstanceRecord.from_json(self.paths.load_record())

    def _save(self, record: InstanceRecord, *, needs_marker: bool = False) -> None:
        if needs_marker or self.marker.path.exists() or not is_process_agent(self._resource.spec.agent):
            self.marker.write(record)
        self.paths.save_record(**record.to_json())

    def _runner_for(self, record: InstanceRecord) -> ActionRunner:
        """Return a runner with the parameters that the instance was started with, and the current timeouts."""
        resource, spec = record.resource, self._resource.spec
        if resource.spec == spec:
            return self.runner
        resource.spec.timeouts.CopyFrom(spec.timeouts)
        return ActionRunner(resource, self.paths)

    def fence_targets(self) -> tuple[FenceTarget, ...]:
        stop = StopTarget(str(self.marker.path))
        if (mount := find_mount(self._resource.spec)) is None:
            return (stop,)
        disk, root = disk_at(mount.device), os.stat("/").st_dev
        if disk.number == f"{os.major(root)}:{os.minor(root)}":  # A fence unmounts every mount of the device.
            return (stop,)
        return stop, MountTarget(mount.device, mount.point, disk.number, disk.seq)

    def read_output(self) -> str:
        return self.runner.redact(output_files.tail(self.log_file))

    # ------------------------------------------------------------ adoption
    async def adopt(self) -> bool:
        record = self._record
        return record is not None and record.is_started and self.paths.is_record_current(self.paths.load_record())

    def can_take_over(self, previous: Service) -> bool:
        if not isinstance(previous, OcfService) or not super().can_take_over(previous):
            return False
        if previous.marker.path != self.marker.path:  # The resource was renamed, and its cgroup has the old name.
            return False
        old, new = previous._resource.spec.parameters, self._resource.spec.parameters
        metadata = previous.runner.metadata
        return old == new or (metadata is not None and can_reload(metadata, old, new))

    def take_over(self, previous: Service) -> None:
        super().take_over(previous)
        assert isinstance(previous, OcfService)
        self.runner.metadata, self.runner.secrets = previous.runner.metadata, previous.runner.secrets
        self.status, self._escaped = previous.status, previous._escaped
        self._has_foreign_process = previous._has_foreign_process

    async def is_running_unrecorded(self) -> bool:
        try:
            result = await self.runner.probe()
            cause = "" if result.is_active else result.cause
        except HasysError as e:
            cause = str(e)
        if cause:
            log.warning("%s: cannot be taken in place: %s", self.paths.instance.name, cause)
        return not cause

    async def take_in_place(self) -> None:
        await self.runner.load(needs_secrets=True)
        await self._finish_start(InstanceRecord(encode_resource(self._resource), time.monotonic()))

    async def detach(self) -> None:
        self.marker.remove()

    async def wait_for_external_start(self) -> None:
        while True:
            with suppress(HasysError):  # The administrator may be reinstalling the agent.
                if (await self.runner.probe()).is_active:
                    await self._finish_start(
                        self._record or InstanceRecord(encode_resource(self._resource), time.monotonic())
                    )
                    return
            metadata = self.runner.metadata
            await anyio.sleep(monitor_interval(self._resource.spec, metadata) if metadata else 1.0)

    # ------------------------------------------------------------ start
    async def warm_up(self) -> None:
        await self.runner.load()

    async def start(self) -> None:
        await self.runner.load(needs_secrets=True)
        earlier = self._record
        if earlier is not None and await self._has_earlier_start_succeeded(earlier):
            await self._finish_start(earlier)
            return
        pids = self.paths.cgroup.pids()
        await self.stop(force=earlier is None)
        await process.wait_until_reaped(pids)
        # A restart keeps the resource's place in the order of the stops after a fence.
        record = InstanceRecord(encode_resource(self._resource), earlier.began_at if earlier else time.monotonic())
        self._save(record)

        def on_spawn(child: Process) -> None:
            self._save(replace(record, start_pid=child.pid, start_ticks=child.start_ticks))

        with anyio.CancelScope(shield=True):  # A start must not be left half done. Its own timeout bounds it.
            result = await self.runner.run("start", on_spawn=on_spawn)
            if result.code in (ExitCode.SUCCESS, ExitCode.DEGRADED):
                await self._finish_start(record)
                return
        if severity_of(result.code) is Severity.SOFT:
            self._save(record)
            raise StartFailed(result.cause, result.code)
        self._save(replace(record, rejected_with=result.code or 0))
        raise PermanentError(result.cause)

    async def _has_earlier_start_succeeded(self, record: InstanceRecord) -> bool:
        """Wait for a start action that an earlier agent left running, and return whether the service is up."""
        if record.is_started or not record.start_pid or not self.paths.is_record_current(self.paths.load_record()):
            return False
        if child := process.adopt(record.start_pid, record.start_ticks, self.paths.cgroup):
            with anyio.move_on_after(action_timeout(self._resource.spec, await self.runner.load(), "start")):
                await child.wait()
            if not child.exited:
                child.signal(signal.SIGKILL)
                await process.reap_killed(child)
                return False
        return (await self._runner_for(record).probe()).is_active

    async def _finish_start(self, record: InstanceRecord) -> None:
        """Put the processes of the running service where a fence reaches them, and record it as started."""
        escaped = await self._collect_processes()
        if escaped and escaped != self._escaped:
            self._context.record_event("NotFenceable", escaped)
        self._escaped = escaped
        self._save(replace(record, is_started=True), needs_marker=bool(escaped))
        self.started_at = anyio.current_time()
        self.status = ServiceStatus(State.RUNNING, escaped)

    async def find_escape(self) -> Escape:
        """The start has reported the details. After a restart of the agent, only the marker is left of them."""
        is_marked = is_process_agent(self._resource.spec.agent) and self.marker.path.exists()
        return Escape(is_evident=self._has_foreign_process or is_marked)

    async def _collect_processes(self) -> str:
        """Move the service's processes into its cgroup. Return a warning if a fence will not reach all of them."""
        arguments = self._resource, await self.runner.load(), self.paths.cgroup
        foreign: list[tuple[int, str]] = []
        # Reading /proc may block for a process whose disk hangs.
        with anyio.move_on_after(LOOKUP_TIMEOUT_SECONDS), suppress(OSError):
            foreign = await run_abandonable(processes.move_into_cgroup, *arguments)
        self._has_foreign_process = bool(foreign)
        if not is_process_agent(self._resource.spec.agent):
            return ""
        if foreign:
            return msg(
                "ocf.foreign_process",
                "process {pid} runs in {cgroup}, where a fence cannot kill it; stop and disable that unit",
                pid=foreign[0][0],
                cgroup=foreign[0][1],
            )
        if not self.paths.cgroup.is_populated():
            return msg("ocf.processes_not_found", "its processes were not found, so a fence relies on the stop action")
        return ""

    # ------------------------------------------------------------ monitoring
    async def wait_for_exit(self) -> ServiceExit:
        spec = self._resource.spec
        interval = monitor_interval(spec, await self.runner.load())
        if failure := await self._apply_changed_parameters():
            return failure
        level = spec.check_level if spec.HasField("check_level") else None
        while True:
            had_processes = self.paths.cgroup.is_populated()
            try:
                result = await self.runner.run("monitor", interval=interval, check_level=level)
            except HasysError as e:
                return ServiceExit(str(e))
            if not result.is_active:
                return self._exit_from(result)
            degradation = result.cause if result.code in DEGRADED_CODES else ""
            self.status = ServiceStatus(
                State.RUNNING, join_texts("; ", filter(None, (degradation, self._escaped))), bool(degradation)
            )
            self.on_change()
            await (self._sleep_while_processes_run(interval) if had_processes else anyio.sleep(interval))

    def _exit_from(self, result: ActionResult) -> ServiceExit:
        """Return the exit that a failed monitor action means. Raise :class:`PermanentError` to rule out a restart."""
        is_hard = severity_of(result.code) is not Severity.SOFT
        if self._context.is_adopting() or (is_hard and self._context.get_supervision() is Supervision.NORMAL):
            raise PermanentError(result.cause)
        return ServiceExit(result.cause, result.code, may_be_intended=is_hard)

    async def _sleep_while_processes_run(self, seconds: float) -> None:
        # Event loops cannot wait for cgroup.events.
        async for _ in Attempts(seconds, CGROUP_POLL_SECONDS):
            if not self.paths.cgroup.is_populated():
                break

    async def _apply_changed_parameters(self) -> ServiceExit | None:
        """Reload the parameters if they differ from those of the running instance. Return an exit if that fails."""
        record, new = self._record, self._resource.spec.parameters
        if record is None or record.resource.spec == self._resource.spec:
            return None
        if (old := record.resource.spec.parameters) != new:
            if not can_reload(await self.runner.load(), old, new):
                return ServiceExit(msg("ocf.parameters_changed", "its parameters have changed"))
            result = await self.runner.run("reload-agent")
            if result.code != ExitCode.SUCCESS:
                return ServiceExit(result.cause, result.code)
        self._save(replace(record, manifest=encode_resource(self._resource)))
        return None

    # ------------------------------------------------------------ stop
    async def stop(self, *, force: bool) -> str:
        """Stop the service. Even a forced stop waits for the stop action if killing the processes is not enough."""
        error = "" if force or self.marker.request_path.exists() else await self.stop_gracefully()
        await self.paths.cgroup.destroy(allow_hung_after=KILL_TIMEOUT_SECONDS)
        if self.paths.in_drill:
            self.marker.remove()
        self.marker.request_stop()
        while self.marker.exists():  # noqa: ASYNC110  # PendingStops or an administrator deletes the file.
            await anyio.sleep(MARKER_POLL_SECONDS)
        self.paths.delete_record()
        return error

    async def stop_gracefully(self) -> str:
        record = self._record
        if record is None:
            return ""
        runner, has_marker = self._runner_for(record), self.marker.exists()
        try:
            error = await stop_instance(runner, record, self.paths.cgroup, needs_proof=has_marker)
        except HasysError as e:
            raise TemporaryError(suggest_manual_stop(e, self.marker.path) if has_marker else str(e)) from None
        self.marker.remove()
        return error
