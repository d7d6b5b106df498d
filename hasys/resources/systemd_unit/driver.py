"""Driver for SystemdUnit resources, which run a systemd service while this node holds the group.

A drop-in below /run, written before the first start, gives hasys control over the service:

- systemd does not restart the service by itself.
- systemd starts the service only while the agent is alive, or after hasys has stopped it gracefully. A fence kills the
  agent first. After that nothing can start the service here, whether a socket, a timer, a package upgrade or a queued
  job.
- When the machine shuts down, systemd leaves the service running until the node has handed its groups over.

The guard kills the processes without involving systemd. Its plan names the cgroup that systemd reports for the unit.
"""

import contextlib
import logging
import math
import signal
from collections.abc import Callable, Sequence
from dataclasses import replace
from pathlib import Path

import anyio

from hasys.api.schema.protobuf_time_conversion import duration_field_seconds
from hasys.model.coded_messages import concat, join_texts, msg
from hasys.model.failure_reason_extraction import best_error_line
from hasys.model.log_format import redact_log
from hasys.model.unit_status import UnitStatus
from hasys.resources.application.cgroup import CompositeCgroup
from hasys.resources.application.escaped_processes import Escape, find_delegation
from hasys.resources.application.graceful_stop import DEFAULT_GRACE_SECONDS, signal_and_wait_for_exit
from hasys.resources.application.service_interface import Service, ServiceExit, ServicePaths, ServiceStatus, StartFailed
from hasys.resources.application.service_restart_supervisor import SupervisedDriver, command_fingerprint
from hasys.resources.driver import DriverContext, PermanentError, TemporaryError
from hasys.resources.kind_registration import StartGate
from hasys.resources.systemd_unit import (
    dependencies,
    job_progress,
    lookup_daemon,
    start_blocker,
    unit_checks_and_drop_in,
)
from hasys.resources.systemd_unit.drop_in_removal import (
    LEGACY_DROP_IN,
    START_LINK,
    point_link,
    remove_drop_in,
    retarget_start_link,
)
from hasys.resources.systemd_unit.systemctl import (
    QUERY_TIMEOUT_SECONDS,
    RELOAD_TIMEOUT_SECONDS,
    START_QUERY_TIMEOUT_SECONDS,
    Systemctl,
)
from hasys.util import systemd
from hasys.util.async_commands import run_abandonable
from hasys.util.files import PUBLIC_MODE, replace_file
from hasys.v1 import objects_pb2

log = logging.getLogger(__name__)

CRASH_RESULTS = ("signal", "core-dump", "watchdog", "oom-kill")
"""The values of a unit's ``Result`` that ``systemctl stop`` does not cause."""


def create_systemd_unit_driver(
    context: DriverContext,
    spec: objects_pb2.SystemdUnitSpec,
    paths: ServicePaths,
    cgroup_root: Path,
    systemctl: Systemctl,
    last_node: str = "",
    gate: StartGate | None = None,
    data_risks: Callable[[str], str] | None = None,
) -> SupervisedDriver:
    """Return the driver for a SystemdUnit.

    ``cgroup_root`` is the mount point of the cgroup file system. ``last_node`` is the node that last had the resource.
    """
    paths = replace(paths, fingerprint=command_fingerprint(objects_pb2.SystemdUnitSpec(unit=spec.unit)))
    recorded = paths.load_record().get("cgroup")
    cgroup_path = recorded if isinstance(recorded, str) else str(cgroup_root / UnitStatus({}).cgroup_path(spec.unit))
    external = tuple(f"{cgroup_root}/{path.strip('/')}" for path in spec.runs_in)
    paths = replace(paths, cgroup=CompositeCgroup(Path(cgroup_path), external))
    has_moved = last_node not in ("", context.instance.node)
    service = SystemdService(paths, spec, cgroup_root, systemctl, context, has_moved=has_moved, data_risks=data_risks)
    is_worker, is_success_final = spec.on_success == spec.Repeat, spec.on_success == spec.GiveUp
    return SupervisedDriver(
        context, service, spec.restart, is_worker=is_worker, is_success_final=is_success_final, gate=gate
    )


class SystemdService(Service):
    """A service that is controlled through ``systemctl``. If systemd does not answer, its cgroup is consulted."""

    def __init__(
        self,
        paths: ServicePaths,
        spec: objects_pb2.SystemdUnitSpec,
        cgroup_root: Path,
        systemctl: Systemctl,
        context: DriverContext,
        *,
        has_moved: bool = False,
        data_risks: Callable[[str], str] | None = None,
    ) -> None:
        super().__init__(paths)
        self._has_moved = has_moved
        """Whether the resource last ran on another node."""
        self._unit = spec.unit
        self._data_risks = data_risks or (lambda unit: "")
        self._cgroup_root = cgroup_root
        self._systemctl = systemctl
        self._context = context
        self._start_timeout = duration_field_seconds(spec, "start_timeout")
        self._stop_timeout = duration_field_seconds(spec, "stop_timeout")
        self._interval = duration_field_seconds(spec, "check_interval")
        self._timeouts = [
            (name, duration_field_seconds(spec, field))
            for name, field in (("TimeoutStartSec", "start_timeout"), ("TimeoutStopSec", "stop_timeout"))
            if spec.HasField(field)  # type: ignore[arg-type]  # Both are fields of the spec.
        ]
        self._triggers: Sequence[UnitStatus] = ()
        self._dependencies = dependencies.DependencyWatch(systemctl, spec.unit)
        self._has_started_dependents = False
        self._start_lines = ""
        self._risks = ""
        """The risks that the last event reported."""
        self._needs_reload = False
        """Whether a drop-in was written that systemd may not have loaded."""
        self._drop_in_lock = anyio.Lock()

    async def adopt(self) -> bool:
        if self._systemctl.availability_error() or not self.paths.is_record_current(self.paths.load_record()):
            return False
        if self.paths.cgroup.is_populated():
            return True
        try:
            return (await self._query_unit()).is_active
        except TemporaryError:  # No process is left that could be stopped.
            return False

    async def find_escape(self) -> Escape:
        """The processes of a unit inherit nothing from hasys."""
        lines = self._start_lines or (await self._query_unit())["ExecStart"]
        return await run_abandonable(find_delegation, [lines], "/", self.paths.cgroup) if lines else Escape()

    async def is_running_unrecorded(self) -> bool:
        if self._systemctl.availability_error():
            return False
        try:
            return (await self._query_unit(START_QUERY_TIMEOUT_SECONDS)).is_active
        except TemporaryError:
            return False

    async def take_in_place(self) -> None:
        async with self._drop_in_lock:
            status = await self._query_startable_unit()
            await self._record_unit_cgroup(status)
            if error := await self._unfenceable_reason(status):
                raise PermanentError(error)
            await self._context.wait_for_permit()  # The guard now knows the unit's cgroup.
            self._needs_reload |= not _has_loaded_drop_in(status)
            await self._install_drop_in(status)
        self._save_unit_record(status)

    async def detach(self) -> None:
        if self._systemctl.availability_error():
            return
        async with self._drop_in_lock:
            status = await self._query_unit(START_QUERY_TIMEOUT_SECONDS)
            directory = self._systemctl.runtime_dir / f"{status['Id'] or self._unit}.d"
            try:
                remove_drop_in(directory)
            except OSError as e:
                raise TemporaryError(f"{directory}: {e.strerror}") from None
            # The reload is unconditional, because an earlier agent may have died after it removed the files.
            await self._reload_systemd()

    def take_over(self, previous: Service) -> None:
        super().take_over(previous)
        self.paths = replace(self.paths, cgroup=previous.paths.cgroup)
        if isinstance(previous, SystemdService):
            self._triggers, self._risks = previous._triggers, previous._risks

    # ------------------------------------------------------------------------------------------------ start

    async def warm_up(self) -> None:
        """Install the drop-in if the unit has not run here since the boot, because that may need a slow reload."""
        async with self._drop_in_lock:
            if not (self._systemctl.runtime_dir / f"{self._unit}.d" / START_LINK).is_symlink():
                status = await self._query_startable_unit()
                if status["Id"] == self._unit:  # The link of an alias is elsewhere, and may be blocking starts.
                    await self._install_drop_in(status, link_target=Path("/"))

    async def _query_startable_unit(self) -> UnitStatus:
        """Return the status of the unit. Raise ``PermanentError`` if the unit cannot run in a group on this node."""
        if error := self._systemctl.availability_error():
            raise PermanentError(error)
        status = await self._query_unit(START_QUERY_TIMEOUT_SECONDS)
        if error := await _find_obstacle(self._unit, status, self._systemctl):
            raise PermanentError(error)
        return status

    async def start(self) -> None:
        async with self._drop_in_lock:
            status = await self._query_startable_unit()
            self._needs_reload |= not _has_loaded_drop_in(status)
            status = await self._install_drop_in(status)
        if self._has_moved and status.is_active_or_pending and not self.paths.load_record():
            await self._kill_standby_instance()
            status = await self._query_unit(START_QUERY_TIMEOUT_SECONDS)
        await self._record_unit_cgroup(status)
        await self._context.wait_for_permit()  # The guard now knows the unit's cgroup.
        self._triggers = await self._triggers_of(status, START_QUERY_TIMEOUT_SECONDS)
        enabled_triggers = [trigger["Id"] for trigger in self._triggers if unit_checks_and_drop_in.is_enabled(trigger)]
        self._save_unit_record(status)
        start_blocker.allow(self._systemctl.runtime_dir, self._unit)  # The record keeps it from being blocked again.
        if status.is_exiting:
            await self._kill_leftover_processes()
        await self._systemctl.call("reset-failed", "--", self._unit, timeout=START_QUERY_TIMEOUT_SECONDS)
        code, output = await self._run_start_job(status, enabled_triggers)
        if code:
            with contextlib.suppress(TemporaryError):
                status = await self._query_unit()
            if detail := await self._capture_journal(status):
                output = concat(output.removesuffix("."), ": ", detail)
            raise StartFailed(concat(self._unit, ": ", output), code)
        status = await self._query_unit(START_QUERY_TIMEOUT_SECONDS)
        if status["ConditionResult"] == "no" and not status.is_active_or_pending:
            raise StartFailed(
                msg(
                    "systemd_unit.condition_failed",
                    t"{self._unit} was not started because one of its Condition...= checks failed on this node",
                )
            )
        await self._record_unit_cgroup(status)
        if error := await self._unfenceable_reason(status):
            await self.stop_gracefully()
            raise PermanentError(error)
        lookup_daemon.announce_start(self._unit)

    async def _run_start_job(self, status: UnitStatus, triggers: Sequence[str]) -> tuple[int, str]:
        """Start the unit or join its start, and return the exit status and the error of ``systemctl``."""
        async with self._job_deadline(self._start_timeout, status) as deadline:
            with deadline.scope():
                code, output = await self._systemctl.call("start", "--", *triggers, self._unit, timeout=math.inf)
                if not code and job_progress.can_wait_for_user(status):
                    started = await self._query_unit(START_QUERY_TIMEOUT_SECONDS)
                    await job_progress.wait_for_execution(started, self.on_progress)
                if not code and job_progress.find_database(status) == "postgresql":
                    await job_progress.wait_for_recovery(await self._query_unit(START_QUERY_TIMEOUT_SECONDS))
                if not code or (output and not await self._has_systemd_timed_out(deadline)):
                    return code, output
        await self.stop_gracefully()  # The next start would join this job and might wait forever.
        return 1, msg("systemd_unit.start_timeout", "did not start within {seconds:g} s", seconds=deadline.timeout)

    def _job_deadline(self, timeout: float, status: UnitStatus) -> job_progress.JobDeadline:
        return job_progress.JobDeadline(
            timeout, status, self.paths.cgroup, self._query_unit, self.on_progress, self.on_overrun
        )

    async def _has_systemd_timed_out(self, deadline: job_progress.JobDeadline) -> bool:
        return deadline.has_yielded and (await self._query_unit())["Result"] == "timeout"

    async def has_unfinished_start(self) -> bool:
        with contextlib.suppress(TemporaryError), anyio.move_on_after(QUERY_TIMEOUT_SECONDS):
            status = await self._query_unit()
            is_starting = status["SubState"].startswith("start") or job_progress.is_unexecuted(status)
            return is_starting or await job_progress.is_recovering(status)
        return False

    async def wait_for_dependencies(self, names: Sequence[str]) -> None:
        await self._dependencies.wait_for_return(names)

    async def _kill_standby_instance(self) -> None:
        """Kill a service that another program, such as logrotate, started while this node was a Standby.

        It has outdated data in memory, and a graceful stop would let it write that data over the current files.
        """
        self._context.record_event(
            "ForeignStart",
            msg(
                "systemd_unit.started_on_standby",
                t"{self._unit} was started while this node was a Standby, so it is restarted with the current data",
            ),
        )
        await self._stop_via_systemd(force=True)

    async def _unfenceable_reason(self, status: UnitStatus) -> str:
        """Return why a fence could not kill the running unit, or an empty string if it could."""
        if status["SubState"] != "running" or self.paths.cgroup.path.is_dir():
            return ""
        again = await self._query_unit()  # The cgroup also vanishes briefly when the unit exits or restarts.
        if again["SubState"] != "running" or (self._cgroup_root / again.cgroup_path(self._unit)).is_dir():
            return ""
        return msg(
            "systemd_unit.no_cgroup",
            "{unit} has no cgroup below {path}, so a fence could not kill it; boot with "
            "systemd.unified_cgroup_hierarchy=1",
            unit=self._unit,
            path=self._cgroup_root,
        )

    async def _kill_leftover_processes(self) -> None:
        """Wait briefly for the remains of a dead service to exit, then kill them.

        Otherwise the next start would have to wait for the unit's full stop timeout.
        """
        with anyio.move_on_after(min(DEFAULT_GRACE_SECONDS, self._stop_timeout)):
            while (await self._query_unit()).is_exiting:  # noqa: ASYNC110  # systemd sends no event.
                await anyio.sleep(self._interval)
            return
        await self._systemctl.call("kill", "--signal=SIGKILL", "--", self._unit)

    async def _install_drop_in(self, status: UnitStatus, link_target: Path | None = None) -> UnitStatus:
        """Write the drop-in and its link, and reload systemd if needed. Return the unit's status with the drop-in.

        By default, the link points to the live agent.
        """
        directory = self._systemctl.runtime_dir / f"{status['Id'] or self._unit}.d"
        file, legacy, link = (
            directory / unit_checks_and_drop_in.DROP_IN_NAME,
            directory / LEGACY_DROP_IN,
            directory / START_LINK,
        )
        node_unit = self._systemctl.node_unit
        timeouts = [(name, job_progress.timeout_for_systemd(status, seconds)) for name, seconds in self._timeouts]
        text = unit_checks_and_drop_in.render_drop_in(
            self.paths.instance.group, f"{directory.name}/{START_LINK}", node_unit, timeouts
        )
        try:
            directory.mkdir(parents=True, exist_ok=True)
            point_link(link, link_target or self._systemctl.agent_sentinel)
            if not self._needs_reload and not legacy.exists() and file.exists() and file.read_text() == text:
                return status
            is_first = not (file.exists() or legacy.exists() or _has_loaded_drop_in(status))
            self._needs_reload = True
            replace_file(file, text.encode(), PUBLIC_MODE, durable=False)
            legacy.unlink(missing_ok=True)
        except OSError as e:
            raise PermanentError(f"{file}: {e.strerror}") from None
        # systemd forgets a stopped unit to which nothing refers, and reads its files again on the next request. A
        # reload would read those of all units, in the middle of a failover.
        if is_first and _has_loaded_drop_in(status := await self._query_unit(START_QUERY_TIMEOUT_SECONDS)):
            self._needs_reload = False
            return status
        await self._reload_systemd()
        return await self._query_unit(START_QUERY_TIMEOUT_SECONDS)

    async def _reload_systemd(self) -> None:
        code, output = await self._systemctl.call("daemon-reload", timeout=RELOAD_TIMEOUT_SECONDS)
        if code:
            raise TemporaryError(f"systemctl daemon-reload: {output}")
        self._needs_reload = False

    async def _record_unit_cgroup(self, status: UnitStatus) -> None:
        """Record the unit's cgroup. If it has changed, notify the reconciler so that the guard's plan is updated."""
        cgroup = CompositeCgroup(self._cgroup_root / status.cgroup_path(self._unit), self.paths.cgroup.external_paths)
        if cgroup.path != self.paths.cgroup.path:
            self.paths = replace(self.paths, cgroup=cgroup)
            if self.paths.load_record():
                self._save_unit_record(status)
            self._context.on_change()

    def _save_unit_record(self, status: UnitStatus) -> None:
        unit = status["Id"] or self._unit
        self.paths.save_record(unit=unit, cgroup=str(self.paths.cgroup.path), triggers=status.get_list("TriggeredBy"))

    # ------------------------------------------------------------------------------------------------ monitoring

    async def wait_for_exit(self) -> ServiceExit:
        self._has_started_dependents = False
        self._set_start_link(self._systemctl.agent_sentinel)
        try:
            while True:
                result = await self._poll_unit_exit()
                if result is not None:
                    return result
                await anyio.sleep(self._interval)
        finally:  # An agent that stops gracefully, perhaps for a downgrade, must leave the unit startable.
            self._allow_start()

    async def find_unnoticed_exit(self) -> ServiceExit | None:
        return None if self.paths.cgroup.is_populated() else await self._poll_unit_exit()

    async def wait_for_external_start(self) -> None:
        self._set_start_link(self._systemctl.agent_sentinel)  # After a fence, nothing may start the unit.
        try:
            while True:
                with contextlib.suppress(TemporaryError):
                    if (await self._query_unit()).is_active:
                        return
                await anyio.sleep(self._interval)
        finally:
            self._allow_start()

    async def _poll_unit_exit(self) -> ServiceExit | None:
        """Check the unit once. Return its exit if it has stopped, or None otherwise."""
        try:
            status = await self._dependencies.query_unit()
        except TemporaryError as e:
            if not self.paths.cgroup.is_populated():
                return ServiceExit(
                    msg(
                        "systemd_unit.no_processes_left",
                        "all processes of {unit} have exited; {error}",
                        unit=self._unit,
                        error=e,
                    ),
                    may_be_intended=True,
                )
            self._set_warning(str(e))
            return None
        if status.is_restarting or status.is_exiting or not status.is_active_or_pending:
            exit_status = status["ExecMainStatus"]
            code = int(exit_status) if exit_status.isdecimal() else None
            detail = await self._capture_journal(status)
            cause = msg(
                "systemd_unit.not_active",
                "{unit} is {active_state} ({result})",
                unit=self._unit,
                active_state=status["ActiveState"],
                result=status["Result"] or "unknown",
            )
            return ServiceExit(
                concat(cause, ": ", detail) if detail else cause,
                code,
                may_be_intended=status["Result"] not in CRASH_RESULTS,
                stopped_with=await self._dependencies.find_stopped(status),
            )
        if status.is_active and not self._has_started_dependents:  # An earlier agent may have begun the start.
            await dependencies.start_dependents(self._systemctl, status, self.paths.instance.epoch)
            self._has_started_dependents = True
        try:
            await self._reconcile_unit(status)
        except (PermanentError, TemporaryError) as e:  # The unit still serves, so report and retry.
            self._set_warning(str(e))
        return None

    async def _capture_journal(self, status: UnitStatus) -> str:
        """Copy the end of the unit's journal to the output file, and return the program's reason to fail, or ""."""
        journal = await self._systemctl.journal_tail(self._unit)
        with contextlib.suppress(OSError):
            self.log_file.write_text(redact_log(journal))
        if status["Result"] != "exit-code" or not status["InvocationID"]:  # The program was killed, or has not run.
            return ""
        return best_error_line(redact_log(await self._systemctl.read_run_output(status["InvocationID"])))

    async def _reconcile_unit(self, status: UnitStatus) -> None:
        """Repair the drop-in and report risks. The unit may have changed: ``systemctl revert`` removes all drop-ins."""
        await self._record_unit_cgroup(status)
        status = await self._install_drop_in(status)
        self._triggers = self._triggers or await self._triggers_of(status)
        risks = join_texts(
            "; ",
            filter(
                None,
                (await self._unfenceable_reason(status), *unit_checks_and_drop_in.find_risks(status, self._triggers)),
            ),
        )
        self._set_warning(join_texts("; ", filter(None, (risks, self._data_risks(self._unit)))))
        if risks not in ("", self._risks):
            self._context.record_event("RiskFound", risks)
        elif self._risks and not risks:
            self._context.record_event("ProblemResolved", "RiskFound")
        self._risks = risks

    def _set_warning(self, message: str) -> None:
        """Set the warning that is shown while the unit runs."""
        status = ServiceStatus(message=message)
        if status != self.status:
            self.status = status
            self.on_change()

    async def _triggers_of(self, status: UnitStatus, timeout: float = QUERY_TIMEOUT_SECONDS) -> Sequence[UnitStatus]:
        names = status.get_list("TriggeredBy")
        return await self._systemctl.show(*names, timeout=timeout) if names else ()

    async def _query_unit(self, timeout: float = QUERY_TIMEOUT_SECONDS) -> UnitStatus:
        """Return the status of the unit. Raise ``TemporaryError`` on failure."""
        status = (await self._systemctl.show(self._unit, timeout=timeout))[0]
        self._start_lines = status["ExecStart"]
        return status

    # ------------------------------------------------------------------------------------------------ stop

    async def stop_gracefully(self) -> str:
        return await self._run_stop_job(*await self._query_unit_and_node())

    async def _query_unit_and_node(self) -> tuple[UnitStatus, bool]:
        """Return the status of the unit, and whether the unit of this node is being stopped or is about to be."""
        status, *nodes = await self._systemctl.show(self._unit, *filter(None, [self._systemctl.node_unit]))
        return status, any(node.has_job and node["ActiveState"] in ("active", "deactivating") for node in nodes)

    async def _run_stop_job(self, status: UnitStatus, is_node_stopping: bool) -> str:
        async with self._job_deadline(self._stop_timeout, status) as deadline:
            with deadline.scope():
                stop_args: tuple[str, ...] = ("stop", "--")
                if is_node_stopping:
                    # With normal ordering this job would wait for the node's unit to stop, which in turn waits for this
                    # job.
                    stop_args = ("stop", "--job-mode=ignore-dependencies", "--")
                    dependents = [
                        name
                        for relation in ("BoundBy", "RequiredBy", "ConsistsOf")
                        for name in status.get_list(relation)
                    ]
                    if dependents:
                        await self._systemctl.call(*stop_args, *dependents, timeout=math.inf)
                code, output = await self._systemctl.call(
                    *stop_args, *status.get_list("TriggeredBy"), self._unit, timeout=math.inf
                )
                if code or not await self._has_systemd_timed_out(deadline):
                    return f"{self._unit}: {output}" if code else ""
                if job_progress.find_database(status) and self.paths.cgroup.is_populated():
                    # With SendSIGKILL=no, as in MariaDB's unit, systemd gives up and leaves the server to finish.
                    while self.paths.cgroup.is_populated():  # noqa: ASYNC110
                        await anyio.sleep(deadline.interval)
                    return ""
        return msg(
            "systemd_unit.killed_after_timeout",
            "{unit} was killed because it did not stop within {seconds:g} s",
            unit=self._unit,
            seconds=deadline.timeout,
        )

    async def stop(self, *, force: bool) -> str:
        error = ""
        if self._systemctl.availability_error():
            self.paths.delete_record()
            return error
        start_blocker.block_if_prepared(self._systemctl.runtime_dir, self._unit)
        try:
            error = await self._stop_via_systemd(force=force)
        except TemporaryError as e:
            error = str(e)
            if not force:
                await signal_and_wait_for_exit(self.paths.cgroup, signal.SIGTERM, self._stop_timeout)
        if self.paths.cgroup.external_paths and self.paths.cgroup.is_populated():  # systemd does not kill these.
            await signal_and_wait_for_exit(self.paths.cgroup, signal.SIGKILL, DEFAULT_GRACE_SECONDS)
        if self.paths.cgroup.is_populated():
            self.paths.cgroup.kill()
            raise TemporaryError(msg("systemd_unit.processes_remain", t"processes of {self._unit} are still running"))
        self._allow_start()
        self.paths.delete_record()
        # A package hook that has run during the stop has found the record, and left the unit startable.
        start_blocker.block_if_prepared(self._systemctl.runtime_dir, self._unit)
        return error

    def _allow_start(self) -> None:
        self._set_start_link(Path("/"))

    def _set_start_link(self, target: Path) -> None:
        retarget_start_link(self._systemctl, str(self.paths.load_record().get("unit", self._unit)), target)

    async def _stop_via_systemd(self, *, force: bool) -> str:
        error = ""
        status, is_node_stopping = await self._query_unit_and_node()
        if not (status.is_active_or_pending or status["TriggeredBy"]):
            return error
        if not force:
            await dependencies.record_dependents(self._systemctl, status, self.paths.instance.epoch)
            error = await self._run_stop_job(status, is_node_stopping)
        if (await self._query_unit()).is_active_or_pending:
            await self._systemctl.call("kill", "--signal=SIGKILL", "--", self._unit)
            with anyio.move_on_after(DEFAULT_GRACE_SECONDS):
                await self.stop_gracefully()  # So that systemd shows it as stopped, not failed.
        return error


async def preflight_error(unit: str, systemctl: Systemctl) -> str:
    """Return why the unit cannot run in a group on this node and how to fix that, or "" if it can.

    Raise ``TemporaryError`` if systemd does not answer.
    """
    if error := systemctl.availability_error():
        return error
    return await _find_obstacle(unit, (await systemctl.show(unit))[0], systemctl)


def _has_loaded_drop_in(status: UnitStatus) -> bool:
    return any(path.endswith(f".d/{unit_checks_and_drop_in.DROP_IN_NAME}") for path in status.get_list("DropInPaths"))


async def _find_obstacle(unit: str, status: UnitStatus, systemctl: Systemctl) -> str:
    """``systemctl disable`` does not remove a generator's link, but the link has no effect below a disabled wrapper."""
    links = []
    if status["UnitFileState"] == "enabled-runtime":
        links = systemd.list_generated_links(status["Id"] or unit, systemctl.runtime_dir)
    wrappers = await systemctl.show(*(link.parent.stem for link in links)) if links else []
    effective = [link for link, item in zip(links, wrappers, strict=True) if item["UnitFileState"] != "disabled"]
    if links and not effective:
        status = UnitStatus({**status.properties, "UnitFileState": "disabled"})
    return unit_checks_and_drop_in.find_obstacle(unit, status, next(iter(effective), None))
