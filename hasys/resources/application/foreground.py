"""Run an Application that has ``run`` set, as a supervised foreground process."""

import signal
from dataclasses import replace

import anyio

from hasys.api.schema.protobuf_time_conversion import duration_field_seconds
from hasys.model.coded_messages import msg
from hasys.model.failure_reason_extraction import best_error_line
from hasys.resources import spec_defaults
from hasys.resources.application import output_files, process
from hasys.resources.application.graceful_stop import signal_and_wait_for_exit
from hasys.resources.application.process import CommandSpec, Process
from hasys.resources.application.service_interface import Service, ServiceExit, ServicePaths, build_command
from hasys.v1 import objects_pb2


class ForegroundService(Service):
    """A service that consists of one foreground process.

    The stop signal goes only to that process, and then to the processes that it leaves behind. A shell that wraps the
    real program exits at once and does not forward the signal.
    """

    def __init__(self, paths: ServicePaths, run: objects_pb2.Run) -> None:
        super().__init__(paths)
        self._command = build_command(run, paths)
        self._signal = spec_defaults.text(run, "stop_signal")
        self._stop_timeout = duration_field_seconds(run, "stop_timeout")
        self._launch_settings = objects_pb2.Run()
        """The settings that a running process cannot follow."""
        self._launch_settings.CopyFrom(run)
        self._launch_settings.ClearField("stop_timeout")
        self._process: Process | None = None
        self._log_offset = 0
        """The size of the log in bytes when the process was started."""

    @property
    def start_command(self) -> CommandSpec:
        return self._command

    def set_user(self, user: str) -> None:
        """Run the process as ``user`` from its next start on."""
        self._command = replace(self._command, user=user)

    async def adopt(self) -> bool:
        return self._attach_to_last_process() and self.paths.is_record_current(self.paths.load_record())

    def can_take_over(self, previous: Service) -> bool:
        return isinstance(previous, ForegroundService) and previous._launch_settings == self._launch_settings

    def take_over(self, previous: Service) -> None:
        super().take_over(previous)
        if isinstance(previous, ForegroundService):
            self._process, previous._process = previous._process, None

    async def start(self) -> None:
        await self.stop_gracefully()  # Stop a process left from another epoch or command.
        await self.paths.cgroup.destroy()
        self._log_offset = output_files.file_size(self.log_file)
        self._process = await process.start(self._command, self.paths.cgroup, self.output_pipe)
        self.paths.save_record(pid=self._process.pid, started=self._process.start_ticks)
        self.started_at = anyio.current_time()

    async def wait_for_exit(self) -> ServiceExit:
        assert self._process is not None, "the process was not started"
        code = await self._process.wait()
        return ServiceExit(self._describe_exit(code), code)

    def _describe_exit(self, code: int | None) -> str:
        """Describe how the process exited, with advice if it daemonized."""
        if code == 0 and self.paths.cgroup.is_populated():
            return msg(
                "application.daemonized",
                "the process daemonized; use its foreground mode in `run`, or define start, stop and status",
            )
        has_failed = code and code > 0
        detail = best_error_line(output_files.redacted_tail(self.log_file, self._log_offset)) if has_failed else ""
        return process.describe_exit(code) + (": " + detail if detail else "")

    async def stop_gracefully(self) -> str:
        if not self._attach_to_last_process():
            return ""
        assert self._process is not None
        signum, deadline = process.parse_signal(self._signal), anyio.current_time() + self._stop_timeout
        self._process.signal(signum)
        self._process.signal(signal.SIGCONT)  # A stopped process would never handle the signal.
        with anyio.move_on_after(self._stop_timeout):
            await self._process.wait()
            if await signal_and_wait_for_exit(self.paths.cgroup, signum, deadline - anyio.current_time()):
                return ""
        return msg(
            "application.killed_after_signal",
            "killed because it did not exit within {seconds:g} s of {signal}",
            seconds=self._stop_timeout,
            signal=self._signal,
        )

    def _attach_to_last_process(self) -> bool:
        """Attach to the process that was started last, even by an earlier agent, and return whether it still runs."""
        if self._process is None:
            record = self.paths.load_record()
            pid, started = record.get("pid"), record.get("started")
            if isinstance(pid, int) and isinstance(started, int):
                self._process = process.adopt(pid, started, self.paths.cgroup)
        return self._process is not None and not self._process.exited

    async def stop(self, *, force: bool) -> str:
        error = "" if force else await self.stop_gracefully()
        if not (force or error):  # Stop what an exited process left behind.
            await signal_and_wait_for_exit(self.paths.cgroup, process.parse_signal(self._signal), self._stop_timeout)
        if self._process is not None:
            self._process.signal(signal.SIGKILL)  # It may be too new to have joined its cgroup.
        await super().stop(force=True)
        if self._process is not None:
            await process.reap_killed(self._process)
            self._process = None
        return error
