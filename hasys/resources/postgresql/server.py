"""Start, adopt and stop the server process of a replica in its cgroup, and run PostgreSQL's tools on its data."""

import math
import os
import re
import signal
from collections.abc import Callable, Collection, Iterable, Mapping
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

import anyio

from hasys.linux import cgroup_migration, syscalls
from hasys.linux.disks.process_holders import is_hung_after_kill
from hasys.linux.procfs import read_value, started_at, stat
from hasys.model.coded_messages import concat, msg, program_output
from hasys.model.failure_reason_extraction import best_error_line
from hasys.resources import disk_threads
from hasys.resources.application import output_files, process, script_runner
from hasys.resources.application.cgroup import HUNG_AFTER_SECONDS, Cgroup, find_mount
from hasys.resources.application.process import CommandSpec, Process
from hasys.resources.application.service_interface import ServiceExit, ServicePaths, StartFailed
from hasys.resources.deadline import Deadline, DiskProbe
from hasys.resources.driver import TemporaryError
from hasys.resources.postgresql import distribution_unit
from hasys.resources.postgresql.client_hold import hold_clients
from hasys.resources.postgresql.control_data import read_control_fields, record_single_user_run, replace_start_lock
from hasys.resources.postgresql.environment_file import read_variables, with_variables
from hasys.resources.postgresql.fast_shutdown_blockers import ShutdownTracker, find_late_connections
from hasys.resources.postgresql.local_instance_discovery import PostgresCluster
from hasys.resources.postgresql.server_log import CollectorLog
from hasys.resources.postgresql.settings import FALLBACK_DATABASE
from hasys.resources.postgresql.sql_session import QueryFailed, Session, SharedSession, session_settings
from hasys.resources.postgresql.standby_required_limits import insufficient_limits
from hasys.util import name_service
from hasys.util.files import path_exists, read_note
from hasys.util.waiting import Attempts

POLL_SECONDS = 0.01
"""The interval between checks for readiness."""
RECOVERY_STALL_SECONDS = 120.0
"""The time without progress after which a recovery counts as broken."""
TOOL_TIMEOUT_SECONDS = 7 * 24 * 3600.0
"""The timeout for a tool that recovers or copies data. It is effectively unlimited."""
SHUTDOWN_POLL_SECONDS = 1.0
"""The interval between checks during a shutdown. A WAL sender advances within this time if its standby does."""
LOG_TIMEOUT_SECONDS, START_LOG_TIMEOUT_SECONDS = 0.4, 5.0
"""The time to wait for the logging collector, and then for its file.

After a crash the wait delays the restart, so it is short. After a failed start the user needs the cause.
"""
LATE_CONNECTION_POLL_SECONDS = 0.1
"""The interval between checks for connections that arrived during a shutdown."""
FOREIGN_STOP_SECONDS = 600.0
"""The timeout for stopping a server that was started outside hasys."""
_FATAL_LABELS, _DETAIL_LABELS = ("FATAL:", "PANIC:", "치명적오류:", "손상:"), ("DETAIL:", "HINT:", "상세정보:", "힌트:")
"""The labels of log messages in English and Korean, because the user chooses the language of the log."""
_LOG_LINE_PREFIX = re.compile(rf"^.*?(?={'|'.join((*_FATAL_LABELS, *_DETAIL_LABELS))})")
_IS_SUPERUSER_QUERY = """
select count(*) > 0 from pg_stat_activity join pg_roles on pg_roles.oid = usesysid
where pid = pg_backend_pid() and rolsuper
"""
_OOM_RESET = {"PG_OOM_ADJUST_FILE": "/proc/self/oom_score_adj"}
"""The environment with which the children of a postmaster give up its protection from the OOM killer."""
_APPEND_TO_LOG_SCRIPT = 'log=$1; shift; exec "$@" >>"$log" 2>&1'
_FORWARD_OUTPUT_SCRIPT = "exec </proc/self/fd/1 >/dev/null 2>&1; systemd-cat -t postgres || exec cat"
"""Copies the pipe that is its standard output to the journal, until the last writer has exited."""


class PostgresServer:
    """The server of one replica, whether it is running or not. Its methods must not be called concurrently."""

    def __init__(
        self, cluster: PostgresCluster, paths: ServicePaths, config_file: Path, on_foreign_start: Callable[[str], None]
    ) -> None:
        """Create the server object.

        ``config_file`` is the file that the server reads first. ``on_foreign_start`` is called when a server is found
        that was started outside hasys.
        """
        self.cluster = cluster
        self._config_file = config_file
        self.paths = paths
        self.session = Session(cluster)
        self.sync_session = Session(cluster, synchronous=True)
        """A session whose commits wait like those of clients."""
        self.shared_session = SharedSession(cluster)
        """The session for the settings and the archive, whose tasks run beside the role.

        All three sessions connect at startup, because clients may use up all connection slots later.
        """
        self.tool_output = ""
        """The output of the last tool that was run."""
        self.is_starting = False
        """Whether the server was started and is not yet known to be up."""
        self.check_limits = False
        """Whether the next start checks for limits that are too low.

        The check takes time, so it follows only a failure.
        """
        self.is_production = False
        """False for the temporary server of a drill or a restore, which should go first when memory runs out."""
        self.has_managed_backups: Callable[[], bool] = bool
        self._on_foreign_start = on_foreign_start
        self._process: Process | None = None
        self._log_offset = 0
        self._collector_log = CollectorLog(cluster)
        self._last_progress = (0, ""), 0.0, 0.0
        """The last observed recovery progress, the time of that observation, and the time of the last change."""

    def is_running(self) -> bool:
        """Return whether the server is running, even if an earlier agent started it."""
        if self._process is None:
            record = self.paths.load_record()
            pid, started = record.get("pid"), record.get("started")
            if isinstance(pid, int) and isinstance(started, int):
                self._process = process.adopt(pid, started, self.paths.cgroup)
        postmaster = self._process
        if postmaster is None or postmaster.exited or started_at(postmaster.pid) != postmaster.start_ticks:
            return False
        return not is_hung_after_kill(postmaster.pid)

    async def locate(self) -> bool:
        """Find a server that another program has started, so that it can be signalled. Return whether there is one."""
        pids = await self.cluster.threads.run(find_postmasters, self.cluster.data)
        if len(pids) != 1 or (start_ticks := started_at(pids[0])) is None:
            return False
        with suppress(ProcessLookupError):
            self._process = Process(pids[0], syscalls.pidfd_open(pids[0]), start_ticks)
        return self.is_running()

    async def attach(self) -> bool:
        """Move a server that another program has started into the cgroup, and return whether there is one.

        From then on it counts as a server of hasys. Raise ``OSError`` or ``HasysError`` on failure.
        """
        if not await self.locate():
            return False
        postmaster, self._process = self._process, None
        assert postmaster is not None
        self.paths.cgroup.create()
        await self.cluster.threads.run(
            cgroup_migration.move_until_none_left,
            lambda: _process_tree(postmaster.pid, skip=set(self.paths.cgroup.pids())),
            self.paths.cgroup.path,
        )
        self.paths.save_record(pid=postmaster.pid, started=postmaster.start_ticks)
        self._process = postmaster
        return True

    async def detach(self) -> None:
        """Move the server out of the reach of a fence, and forget it. Raise ``OSError`` or ``HasysError``."""
        self.disconnect()
        output = self.paths.output_file()
        if _writes_to(self.paths.cgroup.pids(), self._output_pipe()):
            # The server would block on a full pipe that no agent reads any more.
            command, unmanaged = (
                CommandSpec(("/bin/sh", "-c", _FORWARD_OUTPUT_SCRIPT)),
                find_mount() / cgroup_migration.UNMANAGED_NAME,
            )
            await process.start(command, Cgroup(unmanaged), self._output_pipe())
        await self.cluster.threads.run(cgroup_migration.evacuate, self.paths.cgroup.path)
        self.paths.outputs.remove(output)
        self.paths.cgroup.remove()
        self.paths.delete_record()
        self._process = None

    def is_executable_replaced(self) -> bool:
        """Return whether an update has replaced the server's executable since its start."""
        try:
            return self._process is not None and os.readlink(f"/proc/{self._process.pid}/exe").endswith(" (deleted)")
        except OSError:
            return False

    async def wait_for_exit(self) -> ServiceExit:
        """Wait until the server exits by itself."""
        assert self._process is not None, "the server was not started"
        code = await self._process.wait()
        cause = await self._cause_of_exit() if code else ""
        return ServiceExit(process.describe_exit(code) + (": " + cause if cause else ""), code)

    async def wait_until_gone(self) -> None:
        """Return as soon as the server has exited. Unlike the other methods, this may overlap any call."""
        if self._process is None or self._process.exited:
            return
        try:
            pidfd = syscalls.pidfd_open(self._process.pid)
        except ProcessLookupError:
            return
        try:
            await anyio.wait_readable(pidfd)
        finally:
            os.close(pidfd)

    async def _cause_of_exit(self) -> str:
        # The collector outlives the server to write its last lines.
        async for _ in Attempts(self._log_timeout, POLL_SECONDS):
            if not any(self._may_be_collector(pid) for pid in self.paths.cgroup.pids()):
                break
        return await self.last_error()

    @property
    def _log_timeout(self) -> float:
        return START_LOG_TIMEOUT_SECONDS if self.is_starting else LOG_TIMEOUT_SECONDS

    def _may_be_collector(self, pid: int) -> bool:
        """Return whether a process is the logging collector, or a new child that has not set its title yet."""
        title = _process_title(pid)
        return ": logger" in title or title.startswith(self.cluster.program("postgres"))

    async def last_error(self) -> str:
        """Return the last serious message since the start, from the logging collector's file if there is one."""
        collected = ""
        with anyio.move_on_after(self._log_timeout):
            collected = await self.cluster.threads.run(self._collector_log.tail)
        return extract_error(collected or await self._read_log())

    def reload(self) -> None:
        """Signal the server to reload its configuration."""
        if self._process is not None:
            self._process.signal(signal.SIGHUP)

    async def start(self, settings: Mapping[str, str] = frozendict()) -> None:
        """Start the server with ``settings`` that override every file.

        Use :meth:`wait_until_ready` to see it come up.

        Raise ``PermanentError`` or ``TemporaryError`` if it cannot be started.
        """
        await self.ensure_stopped()
        await self.cluster.threads.run(_create_socket_dir, self.cluster)
        log = self._log_file()
        self._log_offset = await disk_threads.access(log, output_files.file_size, log)
        await self.cluster.threads.run(self._collector_log.record_start_offset)
        argv = [self.cluster.program("postgres"), "-D", str(self.cluster.data)]
        argv += ["-c", f"config_file={self._config_file}"]
        if self.cluster.name.startswith("/") and self.cluster.is_debian_layout:
            # Unless postgresql.conf names these files, as Debian's does, the server looks for them next to the data.
            argv += ["-c", f"hba_file={self.cluster.hba}", "-c", f"ident_file={self.cluster.ident}"]
        limits = await self.cluster.threads.run(insufficient_limits, self.cluster) if self.check_limits else {}
        argv += [arg for name, value in {**limits, **settings}.items() for arg in ("-c", f"{name}={value}")]
        if self.cluster.log is not None:
            argv = ["/bin/sh", "-c", _APPEND_TO_LOG_SCRIPT, "hasys-log", str(self.cluster.log), *argv]
        argv, environment = await self._with_user_variables(argv)
        command = self._build_command(argv, environment | (_OOM_RESET if self.is_production else {}))
        self._process = await process.start(command, self.paths.cgroup, self._output_pipe())
        self.paths.save_record(pid=self._process.pid, started=self._process.start_ticks)
        self._last_progress = (0, ""), anyio.current_time(), anyio.current_time()
        self.is_starting = True

    async def wait_until_ready(
        self, on_progress: Callable[[str], None] = lambda where: None, timeout: float = math.inf
    ) -> bool:
        """Wait until the server accepts queries, for as long as its recovery makes progress.

        Return False if it is not ready after ``timeout`` seconds. Raise ``StartFailed`` with the server's own error
        message if it fails. ``on_progress`` receives the current recovery activity.
        """
        assert self._process is not None, "the server was not started"
        deadline = anyio.current_time() + timeout
        while (await self._read_pid_file())[7:8] != ["ready"]:
            with anyio.move_on_after(POLL_SECONDS) as scope:
                await self._process.wait()
            if not scope.cancelled_caught:
                result = await self.wait_for_exit()
                self.check_limits = True
                raise StartFailed(
                    msg("postgresql.start_failed", t"PostgreSQL failed to start: {result.cause}"),
                    result.code,
                )
            if anyio.current_time() >= deadline:
                return False
            await self._poll_recovery_progress(on_progress)
        if self.is_starting:  # Connect before clients take all slots.
            self.is_starting = False
            if self.is_production:
                _protect_from_oom_killer(self._process.pid)
            for session in (self.session, self.sync_session, self.shared_session):
                with suppress(QueryFailed):
                    await session.query("select")
        return True

    async def reconnect_unprivileged_sessions(self) -> None:
        """Reconnect any session that has lost its superuser privileges.

        If our role was dropped and recreated, older connections silently lose their privileges. Raise ``QueryFailed``
        on failure, with a SQLSTATE if a new connection is denied too.
        """
        for session in (self.session, self.sync_session):
            if not await session.query_value(_IS_SUPERUSER_QUERY):
                session.close()
                self.shared_session.close()
                await session.query("select")

    @property
    def login_role(self) -> str:
        """The database role that our sessions log in as."""
        return self.session.role

    def set_login_role(self, role: str) -> None:
        """Log in as ``role`` from the next query on."""
        self.shared_session.close()
        for session in (self.session, self.sync_session):
            session.close()
            session.role = role

    async def _poll_recovery_progress(self, on_progress: Callable[[str], None]) -> None:
        """Check the recovery at most twice a second.

        Raise ``StartFailed`` after :data:`RECOVERY_STALL_SECONDS` without progress.
        """
        now, (previous, checked_at, advanced_at) = anyio.current_time(), self._last_progress
        if now < checked_at + 0.5:
            return
        progress = await self.cluster.threads.run(_recovery_progress, tuple(self.paths.cgroup.pids()))
        if progress != previous:
            on_progress(progress[1])
            advanced_at = now
        self._last_progress = progress, now, advanced_at
        if now > advanced_at + RECOVERY_STALL_SECONDS:
            raise StartFailed(
                msg(
                    "postgresql.recovery_stalled",
                    "recovery has made no progress for {seconds:g} s: {output}",
                    seconds=RECOVERY_STALL_SECONDS,
                    output=(await self._read_log()).strip()[-200:],
                )
            )

    def read_process_titles(self) -> dict[int, str]:
        return {pid: _process_title(pid) for pid in self.paths.cgroup.pids()}

    def log_tail(self) -> str:
        """Return the end of the server's output since its start. This blocks on the distribution's log file."""
        return output_files.tail(self._log_file(), self._log_offset)

    async def _read_log(self) -> str:
        if self.cluster.log is None:  # Only the event loop may drain the pipe.
            return self.log_tail()
        with suppress(disk_threads.AccessTimeout):
            return await disk_threads.access(self.cluster.log, self.log_tail, timeout=START_LOG_TIMEOUT_SECONDS)
        return ""

    async def stop(self, timeout: float) -> None:
        """Do a fast shutdown, which ends sessions and sends all WAL to the standbys.

        Kill the server once it has not worked on its data for ``timeout`` seconds.
        The poolers of a primary first finish their running transactions and hold the new ones.
        """
        if self.is_running():
            assert self._process is not None
            async with hold_clients(self.session):
                self._process.signal(signal.SIGINT)
            async with Deadline(timeout, DiskProbe(self.paths.cgroup)) as deadline:
                with deadline.scope():
                    async with anyio.create_task_group() as tasks:
                        tasks.start_soon(self._terminate_shutdown_blockers, tasks.cancel_scope)
                        tasks.start_soon(self._terminate_late_connections, self._process.pid)
                        await self._process.wait()
                        tasks.cancel_scope.cancel()
        await self.kill()

    async def _terminate_late_connections(self, postmaster: int) -> None:
        while True:
            await anyio.sleep(LATE_CONNECTION_POLL_SECONDS)
            titles = self.read_process_titles()
            for pid in find_late_connections(titles, postmaster):
                with suppress(ProcessLookupError):
                    os.kill(pid, signal.SIGTERM)

    async def _terminate_shutdown_blockers(self, wait: anyio.CancelScope) -> None:
        """Terminate processes that delay a shutdown without protecting a commit.

        Cancel ``wait`` if only the archiver remains.
        """
        shutdown = ShutdownTracker()
        while True:
            await anyio.sleep(SHUTDOWN_POLL_SECONDS)
            state = ""
            with suppress(OSError):
                state = (await self.cluster.threads.run(read_control_fields, self.cluster)).get(
                    "Database cluster state", ""
                )
            titles = self.read_process_titles()
            for pid in shutdown.find_blockers_to_terminate(state, titles, anyio.current_time()):
                with suppress(ProcessLookupError):
                    os.kill(pid, signal.SIGTERM)
            if shutdown.is_overdue(anyio.current_time()):
                wait.cancel()

    async def kill(self, *, allow_hung: bool = False) -> None:
        """Kill the server and wait until no process is left. Raise ``TemporaryError`` naming any that remain.

        If ``allow_hung`` is true, killed processes that hang in the kernel may remain. They no longer run, but may
        still complete a write, so :meth:`ensure_stopped` waits for them.
        """
        self.disconnect()
        if self.is_running():
            assert self._process is not None
            self._process.signal(signal.SIGKILL)
        pids = self.paths.cgroup.pids()
        await self.paths.cgroup.destroy(allow_hung_after=HUNG_AFTER_SECONDS if allow_hung else math.inf)
        if self.paths.cgroup.is_populated():
            return
        if self._process is not None:
            await self._process.wait()
            self._process = None
        await process.wait_until_reaped(pids)
        self.paths.delete_record()

    def disconnect(self) -> None:
        """Close our connections and leave the server as it is."""
        self.is_starting = False
        self.session.close()
        self.sync_session.close()
        self.shared_session.close()

    async def ensure_stopped(self) -> None:
        """Stop every server on this data and remove stale lock files, as is required before files are changed.

        Raise ``TemporaryError`` if a server does not exit.
        """
        await self.kill()
        signalled = set[int]()
        async for _ in Attempts(FOREIGN_STOP_SECONDS, 0.1):
            if not (pids := await self.cluster.threads.run(find_postmasters, self.cluster.data)):
                break
            if not signalled:
                await self.cluster.threads.run(
                    distribution_unit.disable, self.cluster.config.parent, self.cluster.units
                )
                self._on_foreign_start(
                    msg(
                        "postgresql.foreign_postmaster",
                        "postmaster {pid} was started outside hasys; requested its shutdown",
                        pid=pids[0],
                    )
                )
            for pid in set(pids) - signalled:
                with suppress(ProcessLookupError):
                    os.kill(pid, signal.SIGINT)
            signalled.update(pids)
        else:
            raise TemporaryError(
                msg(
                    "postgresql.postmaster_not_exiting",
                    "postmaster {pid} is using {path} and does not exit",
                    pid=pids[0],
                    path=self.cluster.data,
                )
            )
        await self.cluster.threads.run(self._remove_lock_files)

    def _remove_lock_files(self) -> None:
        record_single_user_run(self.cluster)
        replace_start_lock(self.cluster)
        (self.cluster.data / "postmaster.pid").unlink(missing_ok=True)
        for directory in self.cluster.sockets:
            socket = self.cluster.data / directory / f".s.PGSQL.{self.cluster.port}"
            lock = socket.with_name(f"{socket.name}.lock")
            owner = read_note(lock).splitlines()[1:2]
            is_private = socket.parent == self.cluster.data  # A clone brings the primary's lock file along.
            if is_private or not owner or not find_postmasters(Path(owner[0])):  # Else another cluster has the port.
                socket.unlink(missing_ok=True)
                lock.unlink(missing_ok=True)

    async def run_tool(
        self, tool: str, *args: str, timeout: float, environment: Mapping[str, str] | None = None, statements: str = ""
    ) -> str:
        """Run a PostgreSQL tool on the data of a stopped server. Return an error message, or "" on success.

        Without ``environment``, the tool gets that of the server. Cancellation kills the tool.
        """
        output_file = self.paths.output_file()
        self.paths.outputs.drain_pipe_to_file(output_file)
        offset = output_files.file_size(output_file)
        argv = [self.cluster.program(tool), *args]
        if environment is None:
            argv, environment = await self._with_user_variables(argv)
        command = self._build_command(argv, environment)
        if statements:
            pipe_prefix = ("/bin/sh", "-c", 'printf "%s\\n" "$STATEMENTS" | exec "$@"', "hasys-type")
            environment = {**command.environment, "STATEMENTS": statements}
            command = replace(command, argv=(*pipe_prefix, *command.argv), environment=environment)
        result = await script_runner.run(command, self.paths.cgroup, self._output_pipe(), timeout)
        self.paths.outputs.drain_pipe_to_file(output_file)
        self.tool_output = output_files.tail(output_file, offset)
        if result.code == 0:
            return ""
        lines = [line.strip() for line in self.tool_output.splitlines() if line.strip()]
        return concat(tool, ": ", lines[-1] if lines else result.cause)

    async def run_single_user(self, *statements: str) -> str:
        """Run statements in single-user mode, while the server is down. Return an error message, or "" on success.

        A statement that PostgreSQL rejects does not count as a failure.
        """
        settings = [f"config_file={self.cluster.config}", "synchronous_standby_names="]
        settings.append("wal_keep_size=100TB")  # hasys's default is not read here, and replicas need the WAL.
        settings += [f"{name}={value}" for name, value in session_settings(self.cluster.version).items()]
        options = [arg for setting in settings for arg in ("-c", setting)]
        args = ["--single", "-D", str(self.cluster.data), *options, FALLBACK_DATABASE]
        return await self.run_tool("postgres", *args, timeout=TOOL_TIMEOUT_SECONDS, statements="\n".join(statements))

    async def _with_user_variables(self, argv: list[str]) -> tuple[list[str], dict[str, str]]:
        variables = await self.cluster.threads.run(read_variables, self.cluster)
        if self.has_managed_backups():  # The WAL must go to the repository that the backups and restores use.
            variables = {name: value for name, value in variables.items() if not name.startswith("PGBACKREST_")}
        return with_variables(argv, variables)

    def _build_command(self, argv: list[str], environment: Mapping[str, str] | None = None) -> CommandSpec:
        return CommandSpec(tuple(argv), self.cluster.user, "/", {"LC_MESSAGES": "C", **(environment or {})})

    def _log_file(self) -> Path:
        if self.cluster.log is not None:
            return self.cluster.log
        file = self.paths.output_file()
        self.paths.outputs.drain_pipe_to_file(file)
        return file

    def _output_pipe(self) -> Path:
        return output_files.pipe_path(self.paths.output_file())

    async def has_stale_endpoint(self) -> bool:
        """Return whether the server runs on a different port or socket than its settings now specify."""
        endpoint = (await self._read_pid_file())[3:5]
        return (
            len(endpoint) == 2
            and self.is_running()
            and (endpoint[0], self.cluster.data / endpoint[1]) != (str(self.cluster.port), self.cluster.socket_dir)
        )

    async def _read_pid_file(self) -> list[str]:
        """Return the lines of postmaster.pid if it belongs to this server.

        The fourth line is the port, the fifth the socket directory, and the eighth the status.
        """
        content = await self.cluster.threads.run(read_note, self.cluster.data / "postmaster.pid")
        lines = [line.strip() for line in content.splitlines()]
        return lines if self._process is not None and lines[:1] == [str(self._process.pid)] else []


def _protect_from_oom_killer(postmaster: int) -> None:
    """Give the postmaster the score that Debian's unit does. A container may not be allowed to lower it."""
    with suppress(OSError):
        Path(f"/proc/{postmaster}/oom_score_adj").write_text("-900")


def _create_socket_dir(cluster: PostgresCluster) -> None:
    """Create the socket directory as ``pg_ctlcluster`` does, because /run is empty after a boot.

    Any member of the owning group may create a socket there.
    """
    if not path_exists(cluster.socket_dir):
        account = name_service.find_user(cluster.user)
        cluster.socket_dir.mkdir(parents=True)
        os.chown(cluster.socket_dir, account.pw_uid, account.pw_gid)
        cluster.socket_dir.chmod(0o2775)


def extract_error(log_text: str) -> str:
    """Return the last fatal error in a server's output, with its details."""
    lines = [_LOG_LINE_PREFIX.sub("", line).strip() for line in log_text.splitlines()]
    fatal = [number for number, line in enumerate(lines) if line.startswith(_FATAL_LABELS)]
    if not fatal:
        return best_error_line(log_text)
    details = [line for line in lines[fatal[-1] + 1 :] if line.startswith(_DETAIL_LABELS)]
    return program_output(" ".join([lines[fatal[-1]], *details[:2]]))


def _process_title(pid: int) -> str:
    """Return the title of a process, or "" if the process is gone."""
    try:
        return Path(f"/proc/{pid}/cmdline").read_bytes().replace(b"\0", b" ").decode("utf-8", "replace").strip()
    except OSError:
        return ""


def _process_tree(root: int, skip: Collection[int]) -> list[int]:
    """Return a process and its live descendants, parents first, except for those in ``skip``."""
    statuses = {int(name): stat(int(name)) for name in os.listdir("/proc") if name.isdigit()}
    tree, level = [], [root] if statuses.get(root) else []
    while level:
        tree += [pid for pid in level if pid not in skip and started_at(pid) is not None]
        level = [pid for pid, status in statuses.items() if status is not None and status.parent in level]
    return tree


def _writes_to(pids: Iterable[int], pipe: Path) -> bool:
    """Return whether the standard output or error of any of these processes is ``pipe``."""
    return any(os.path.realpath(f"/proc/{pid}/fd/{fd}") == os.path.realpath(pipe) for pid in pids for fd in (1, 2))


def _recovery_progress(pids: tuple[int, ...]) -> tuple[int, str]:
    """Return a counter of the work that the startup process has done, and the activity in its title.

    The counter includes CPU time, because the process first syncs every data file, which may take minutes and reads
    nothing. CPU time is left out while the process waits for more WAL, because it does no work then.
    """
    for pid in pids:
        try:
            if "startup" in (title := _process_title(pid)):
                io_fields = Path(f"/proc/{pid}/io").read_text().split()
                io_bytes, activity = int(io_fields[1]) + int(io_fields[3]), title.rpartition("startup")[2].strip()
                cpu_times = Path(f"/proc/{pid}/stat").read_text().rpartition(") ")[2].split()[11:13]
                return io_bytes + (0 if activity.startswith("waiting") else sum(map(int, cpu_times))), activity
        except OSError, ValueError, IndexError:
            continue
    return 0, ""


def find_postmasters(data: Path) -> list[int]:
    """Return the PIDs of the top-level ``postgres`` processes that serve this data directory.

    They are recognized by their working directory. Their executable may have been replaced, and a child may have a
    lower PID than its parent.
    """
    parents = {}
    for entry in os.scandir("/proc"):
        if entry.name.isdigit():
            try:
                program = os.readlink(f"/proc/{entry.name}/exe").removesuffix(" (deleted)")
                if program.endswith("/postgres") and os.path.samefile(f"/proc/{entry.name}/cwd", data):
                    parents[int(entry.name)] = int(
                        read_value(f"/proc/{entry.name}/stat").rpartition(") ")[2].split()[1]
                    )
            except OSError, IndexError:
                continue  # The process has exited.
    return [pid for pid, parent in parents.items() if parent not in parents]
