"""Run the scripts of a Command that has ``standby``: one for each role that the node enters.

Such scripts reconfigure a service that hasys does not own, and that may run on every node. The programs that they
start are therefore never killed. The role is recorded until the next boot, so that a new agent repeats no script.
"""

import math
import os
import signal
from collections.abc import Awaitable, Callable
from contextlib import suppress
from dataclasses import asdict, dataclass
from enum import StrEnum

import anyio
from anyio.abc import TaskGroup

from hasys.api.schema.protobuf_time_conversion import duration_field_seconds
from hasys.model.coded_messages import concat, msg
from hasys.model.errors import HasysError
from hasys.model.failure_reason_extraction import best_error_line
from hasys.resources.application import output_files, process
from hasys.resources.application.script_runner import ScriptResult
from hasys.resources.application.service_interface import ServicePaths, build_command
from hasys.v1 import objects_pb2 as pb

DIRECTORY = ".roles"
"""The directory of the records and the output. Those of a group are deleted whenever it leaves the node."""
RETRY_SECONDS = 10.0
SETTLE_SECONDS = 3.0
"""The time that a returning node spends as a Standby before it is offered the group. A VRRP BACKUP waits as long."""
MAX_FAILBACK_DELAY_SECONDS = 60.0
"""The limit of the group's failback delay that is added, because the group is not redundant in that time."""


class Role(StrEnum):
    """The roles of a node, named after the field of the script."""

    ACTIVE = "run"
    STANDBY = "standby"
    FAULT = "fault"


@dataclass(slots=True)
class _Record:
    """The last script that was started."""

    role: str = ""
    error: str = ""
    pid: int = 0
    start_ticks: int = 0
    deadline: float = 0.0
    """The monotonic time until which the next script waits for this one."""


class RoleScripts:
    """Runs the scripts of one Command on this node, one at a time."""

    def __init__(
        self,
        command: pb.CommandStep,
        paths: ServicePaths,
        tasks: TaskGroup,
        wait_for_boot: Callable[[], Awaitable[None]],
        on_error: Callable[[str], None],
    ) -> None:
        """Continue from the recorded role. The scripts run in ``paths.cgroup``, which no fence may cover."""
        self.spec = command.spec
        self.failback_delay = 0.0
        self._paths, self._tasks = paths, tasks
        self._wait_for_boot, self._on_error = wait_for_boot, on_error
        self._uid = command.metadata.uid
        self._name = f"{paths.instance.group}.{paths.instance.name}"
        stored = paths.records.read(DIRECTORY, self._name) or {}
        self._record = record = _Record(**stored["script"]) if stored.get("uid") == self._uid else _Record()
        self._lock, self._exited, self._retry_at = anyio.Lock(), anyio.Event(), 0.0
        self._ready_at = math.inf if self.role in (None, Role.FAULT) else 0.0
        self._child = process.adopt(record.pid, record.start_ticks, paths.cgroup) if record.pid else None
        if self._child is not None:
            tasks.start_soon(self._watch, self._child, record, self._exited, 0)
        else:
            self._exited.set()

    @property
    def role(self) -> Role | None:
        """The role whose script was started last, or None if none was since the boot."""
        return Role(self._record.role) if self._record.role else None

    @property
    def problem(self) -> str:
        """Why the node is not a working Standby, or "" if it is."""
        if self._needs_retry:
            return self._record.error
        if self.role is not Role.ACTIVE and anyio.current_time() < self._ready_at:
            return msg("command.standby_pending", "waiting for the standby command to take effect")
        return ""

    @property
    def _needs_retry(self) -> bool:
        return bool(self._record.error) and self.role is not Role.ACTIVE and self.spec.on_start_failure != pb.Continue

    def assume(self, role: Role) -> None:
        """Record a role that the service has already, as after an adoption."""
        if self.role is not role:
            self._record, self._ready_at = _Record(role), 0.0
            self._save()

    def forget_standby(self) -> None:
        """Count the node as a working Standby only after ``standby`` has run again."""
        if self.role is Role.STANDBY:
            self._record.role, self._record.error, self._ready_at = "", "", math.inf
            self._save()

    def interrupt(self) -> None:
        """End a script that is still running, with its process group. Daemons have left that group."""
        if self._child is not None and not self._child.has_exited():
            with suppress(ProcessLookupError):
                os.killpg(self._child.pid, signal.SIGTERM)

    async def follow(self, get_role: Callable[[], Role | None]) -> None:
        """Run the script of the role that ``get_role`` returns, unless that has been done or the role is None."""
        async with self._lock:
            await self._wait_for_turn()
            role = get_role()
            is_retry_due = self._needs_retry and anyio.current_time() >= self._retry_at
            if role is not None and (role is not self.role or is_retry_due):
                await self._run(role, self._paths)

    async def activate(self, paths: ServicePaths, wait_for_permit: Callable[[], Awaitable[None]]) -> str:
        """Run the script of the Active, and return its error or "". After a boot or a fault, ``standby`` runs
        first, unless it needs another Active.
        """
        async with self._lock:
            await self._wait_for_turn()
            if self.role in (None, Role.FAULT) and not self.spec.standby_needs_active:
                await self._run(Role.STANDBY, self._paths)
            await wait_for_permit()
            await self._run(Role.ACTIVE, paths)
            return self._record.error

    async def _wait_for_turn(self) -> None:
        if self.role is None:
            await self._wait_for_boot()
        with anyio.CancelScope(deadline=self._record.deadline):
            await self._exited.wait()

    async def _run(self, role: Role, paths: ServicePaths) -> None:
        fault = self.spec.fault if self.spec.HasField("fault") else self.spec.standby
        script = {Role.ACTIVE: self.spec.run, Role.STANDBY: self.spec.standby, Role.FAULT: fault}[role]
        timeout = duration_field_seconds(script, "timeout")
        self.interrupt()  # A script that has timed out must not restore its role later.
        if role is Role.FAULT:
            self._ready_at = math.inf
        self._record = record = _Record(role, self._record.error)
        try:
            file = paths.outputs.ensure_file(DIRECTORY, self._name)
            offset = output_files.file_size(file)
            with anyio.CancelScope(shield=True):
                pipe = output_files.pipe_path(file)
                self._child = child = await process.start(build_command(script, paths), self._paths.cgroup, pipe)
        except (HasysError, OSError) as error:
            self._finish(concat(error))
            return
        record.pid, record.start_ticks, record.deadline = child.pid, child.start_ticks, anyio.current_time() + timeout
        self._save()
        self._exited = anyio.Event()
        self._tasks.start_soon(self._watch, child, record, self._exited, offset)
        await self._wait_for_turn()
        if not self._exited.is_set():
            self._finish(ScriptResult(None, timeout).cause)

    async def _watch(self, child: process.Process, record: _Record, exited: anyio.Event, offset: int) -> None:
        code = await child.wait()  # None for the script of an earlier agent, whose status is unknown.
        if record is self._record:
            self._finish(ScriptResult(code, 0).describe(self._read_error_line(offset)) if code else "")
        exited.set()

    def _read_error_line(self, offset: int) -> str:
        try:
            file = self._paths.outputs.ensure_file(DIRECTORY, self._name)
        except OSError:
            return ""
        self._paths.outputs.drain_pipe_to_file(file)
        return best_error_line(output_files.tail(file, offset))

    def _finish(self, cause: str) -> None:
        error = concat(str(self._record.role), ": ", cause) if cause else ""
        previous, self._record.error = self._record.error, error
        self._retry_at = anyio.current_time() + RETRY_SECONDS
        if self.role is Role.STANDBY:
            delay = SETTLE_SECONDS + min(self.failback_delay, MAX_FAILBACK_DELAY_SECONDS)
            self._ready_at = min(self._ready_at, anyio.current_time() + delay)
        self._save()
        if error and error != previous:
            self._on_error(error)

    def _save(self) -> None:
        with suppress(OSError):  # A full /run must not keep the node from leaving the Active role.
            self._paths.records.write(DIRECTORY, self._name, {"uid": self._uid, "script": asdict(self._record)})
