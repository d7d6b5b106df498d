"""Driver for ScheduledJobs resources. It runs at once and never fails, so that jobs neither delay nor cause a move."""

import logging
import os
import signal
import sys
from functools import partial
from pathlib import Path

import anyio

from hasys.api.schema.kinds.scheduled_jobs import list_sources, list_timers
from hasys.linux import procfs
from hasys.model import scheduled_jobs as names
from hasys.model.coded_messages import join_texts, msg
from hasys.model.errors import HasysError
from hasys.resources.application.foreground import ForegroundService
from hasys.resources.application.graceful_stop import signal_and_wait_for_exit
from hasys.resources.application.service_interface import ServicePaths
from hasys.resources.driver import CgroupTarget, Driver, DriverContext, FenceTarget, State, TemporaryError
from hasys.resources.job_cleanup import close_gate
from hasys.resources.scheduled_jobs import runs, timers
from hasys.resources.scheduled_jobs.job_files import JobFiles, make_public_directory
from hasys.resources.scheduled_jobs.local_jobs import LocalJobs
from hasys.resources.systemd_unit.systemctl import Systemctl
from hasys.util.async_commands import run_abandonable
from hasys.util.files import replace_symlink
from hasys.util.waiting import Attempts
from hasys.util.worker import Worker, WorkerFailed
from hasys.v1 import objects_pb2 as pb

log = logging.getLogger(__name__)

OPEN_DELAY_SECONDS = 5.0
"""A node whose clock is behind by less than this cannot repeat a run that the previous Active has just started."""
GATE_START_SECONDS = 60.0
CHECK_SECONDS = 30.0
POLL_SECONDS = 1.0
"""The interval at which the runs in progress are reported."""
GRACE_SECONDS = 1.0
"""The time in which a run can remove its lock files in a graceful stop."""
MAX_NAMED_PROGRAMS = 8
GATE_MODULE = "hasys.resources.scheduled_jobs.gate"


class ScheduledJobsDriver(Driver):
    """The driver of a ScheduledJobs resource. The only external cgroup of ``paths`` is the slice of the timers."""

    def __init__(
        self,
        context: DriverContext,
        resource: pb.ScheduledJobs,
        paths: ServicePaths,
        systemctl: Systemctl,
        files: JobFiles,
        jobs: Worker[LocalJobs],
    ) -> None:
        super().__init__(context)
        self._resource, self._paths, self._systemctl, self._files = resource, paths, systemctl, files
        self._jobs = jobs
        self._group, self._timers = context.instance.group, list_timers(resource)
        self._reported_epoch = resource.status.epoch if resource.status.node == context.instance.node else 0
        self._link = Path(names.open_link(self._group))
        command = [
            sys.executable,
            "-P",
            "-m",
            GATE_MODULE,
            self._group,
            str(paths.cgroup.path),
            *paths.cgroup.external_paths,
        ]
        environment = {name: os.environ[name] for name in ("PYTHONPATH",) if name in os.environ}
        run = pb.Run(command=command, user="root", working_directory=str(self._link.parent), env=environment)
        self._gate = ForegroundService(paths, run)
        self._started: set[str] = set()
        """The timers that were started. One that the administrator stops afterwards stays stopped."""
        self._activity = runs.Activity()
        self._runs = runs.Runs()
        self._has_names = True
        """Whether the child has named the runs of ``_activity``."""

    def fence_targets(self) -> tuple[FenceTarget, ...]:
        cgroup = self._paths.cgroup
        return tuple(map(CgroupTarget, (str(cgroup.path), *cgroup.external_paths)))

    async def adopt(self) -> bool:
        return await self._gate.adopt() and self._link.exists()

    def can_take_over(self, previous: Driver) -> bool:
        return isinstance(previous, ScheduledJobsDriver)

    def take_over(self, previous: Driver) -> None:
        super().take_over(previous)
        if isinstance(previous, ScheduledJobsDriver):
            self._gate.take_over(previous._gate)
            self._reported_epoch = previous._reported_epoch
            self._activity, self._runs, self._has_names = previous._activity, previous._runs, previous._has_names

    async def run(self) -> None:
        self._report()
        while True:
            try:
                if not await self.adopt():
                    await anyio.sleep(OPEN_DELAY_SECONDS)
                    await self._open_gate()
                try:
                    problems = await self._check_timers()
                except (WorkerFailed, OSError) as error:  # A switchover must still wait for the runs in progress.
                    problems = [_describe_failure(error)]
                await self._watch_runs(problems)
            except (HasysError, OSError) as error:
                self.set_state(State.RUNNING, _describe_failure(error), degraded=not self._link.exists())
                await anyio.sleep(OPEN_DELAY_SECONDS)

    async def _watch_runs(self, problems: list[str]) -> None:
        """Keep the status current until the timers are due for a check, or the gate has ended."""
        for poll in range(round(CHECK_SECONDS / POLL_SECONDS)):
            await self._update_runs(retry=poll == 0 and not self._has_names)
            self._report(*problems)
            with anyio.move_on_after(POLL_SECONDS):
                await self._gate.wait_for_exit()
                return

    async def _update_runs(self, *, retry: bool = False) -> None:
        """Name the runs. Those that a fence has killed together with the gate stay listed."""
        activity = None
        try:
            activity = runs.read_activity(self._group)
            if activity is not None and (retry or activity != self._activity):
                schedules = await self._name_runs(activity)
                self._activity, self._runs = activity, self._runs.followed_by(schedules, anyio.current_time())
        except Exception:  # A file of any content must neither fail the resource nor keep it from stopping.
            log.exception("%s: cannot list the running jobs", self._group)
            self._activity, self._runs = activity or self._activity, runs.Runs()

    async def _name_runs(self, activity: runs.Activity) -> dict[str, str]:
        """Without the child, only a timer whose service has the same name can be recognized."""
        schedules = {}
        try:
            if activity != runs.Activity():
                schedules = await self._jobs.run(LocalJobs.name_runs, self._group, activity)
            self._has_names = True
        except (WorkerFailed, OSError) as error:
            log.warning("%s: cannot list the running jobs: %s", self._group, error)
            schedules = {name: "" for name in self._timers if name.removesuffix("timer") + "service" in activity.units}
            self._has_names = False
        return schedules

    def _report_interruptions(self) -> None:
        for job in self._runs.names:
            self.context.record_event("JobInterrupted", names.describe_interruption(self._group, job))
        pids = set(self._paths.cgroup.pids()) - {self._paths.load_record().get("pid")}
        programs = sorted({info.name for pid in pids if (info := procfs.stat(pid))})
        if programs and not self._runs.names:  # Such as a daemon that a job has started
            self.context.record_event("JobInterrupted", ", ".join(programs[:MAX_NAMED_PROGRAMS]))

    async def stop(self, *, force: bool) -> None:
        if not force:
            with anyio.move_on_after(GRACE_SECONDS):  # A disk that hangs must not delay the move.
                await self._update_runs()
        self._report_interruptions()
        self._activity, self._runs = runs.Activity(), runs.Runs()
        await close_gate(self._systemctl, self._group)
        if not force:
            await signal_and_wait_for_exit(self._paths.cgroup, signal.SIGTERM, GRACE_SECONDS)
        await self._gate.stop(force=True)

    def _report(self, *problems: str) -> None:
        sources, active = ", ".join(list_sources(self._resource)), self._runs.names
        running = msg("jobs.running_now", "running now: {names}", names=", ".join(active)) if active else ""
        is_endless = self._runs.are_endless(anyio.current_time())
        note = msg("jobs.endless", "the running jobs do not seem to end, so a switchover does not wait for them")
        message = join_texts("; ", filter(None, (*problems, running, note if is_endless else "", sources)))
        self.set_state(State.RUNNING, message, degraded=False, running_jobs=active, jobs_endless=is_endless)

    async def _open_gate(self) -> None:
        await self.stop(force=True)
        self._started.clear()
        epoch, socket = self.context.instance.epoch, self._link.with_name(names.SOCKET_NAME)
        forget = partial(timers.forget_outdated_runs, self._files, self._timers, epoch, self._reported_epoch)
        await run_abandonable(forget)
        make_public_directory(socket.parent)
        socket.unlink(missing_ok=True)
        await self.context.wait_for_permit()
        await self._gate.start()
        # The target vanishes with the process, which closes the gate for systemd too.
        target = Path(f"/proc/{self._paths.load_record()['pid']}/cwd/{names.SOCKET_NAME}")
        replace_symlink(self._link, target, durable=False)
        async for _ in Attempts(GATE_START_SECONDS, 0.05):
            if self._link.exists():
                return
            with anyio.move_on_after(0.05):
                raise TemporaryError((await self._gate.wait_for_exit()).cause)
        raise TemporaryError(msg("jobs.gate_timeout", "the gate process did not start in time"))

    async def _check_timers(self) -> list[str]:
        """Start the timers that have not been started yet, and return the problems."""
        problems = []
        if pending := [name for name in self._timers if name not in self._started]:
            await run_abandonable(self._maintain, limiter=anyio.CapacityLimiter(1))
        for name in pending:
            try:  # A timer that the child starts after a stop finds the gate closed.
                await self._jobs.run(LocalJobs.start_timer, self._group, name)
                self._started.add(name)
            except OSError as error:
                problems.append(msg("jobs.timer_failed", "cannot start {unit}: {error}", unit=name, error=error))
        services = await self._jobs.run(LocalJobs.list_services, self._group, self._timers) if self._timers else []
        return problems + [
            msg("jobs.run_failed", "the last run of {unit} failed; see 'journalctl -u {unit}'", unit=status["Id"])
            for status in (await self._systemctl.show(*services) if services else ())
            if status["ActiveState"] == "failed"
        ]

    def _maintain(self) -> None:
        with self._files.locked():
            self._jobs.call(LocalJobs.maintain, self._group, [*self._resource.spec.timers, *self._resource.spec.files])


def _describe_failure(error: Exception) -> str:
    return msg("jobs.cannot_run", t"the scheduled jobs cannot run: {error}")
