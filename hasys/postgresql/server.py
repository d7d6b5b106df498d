"""The server process of one copy: started in its cgroup, found again, stopped; and PostgreSQL's tools beside it."""

from __future__ import annotations

import math
import os
import pwd
import re
import signal
from collections.abc import Callable, Mapping
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from subprocess import SubprocessError
from types import MappingProxyType

import anyio

from hasys.disks.users import is_hung
from hasys.model.reasons import best_error_line
from hasys.postgresql.cluster import PostgresCluster
from hasys.postgresql.disk import read_control_fields
from hasys.postgresql.room import insufficient_limits
from hasys.postgresql.serverlog import CollectorLog
from hasys.postgresql.settings import FALLBACK_DATABASE
from hasys.postgresql.shutdown import ShutdownTracker
from hasys.postgresql.sql import SESSION_SETTINGS, QueryFailed, Session
from hasys.procfs import read_value, started_at
from hasys.resources import output, process, scripts
from hasys.resources.cgroup import HUNG_AFTER_SECONDS
from hasys.resources.port import TemporaryError
from hasys.resources.process import CommandSpec, Process
from hasys.resources.service import ServiceExit, ServicePaths, StartFailed

POLL_SECONDS = 0.01
"""Seconds between two looks whether it is ready."""
RECOVERY_STALL_SECONDS = 120.0
"""Seconds without any movement of a recovery before it counts as broken."""
TOOL_TIMEOUT_SECONDS = 7 * 24 * 3600.0
"""Seconds that a tool may take which recovers or copies: as long as there is work."""
SHUTDOWN_POLL_SECONDS = 1.0
"""Seconds in which a sender moves if its standby does."""
LOG_TIMEOUT_SECONDS = 0.4
"""Seconds to wait for the logging collector, and then for its file."""
FOREIGN_STOP_SECONDS = 600.0
"""Seconds that a server gets to end which somebody else started."""
_FATAL_LABELS, _DETAIL_LABELS = ("FATAL:", "PANIC:", "치명적오류:", "손상:"), ("DETAIL:", "HINT:", "상세정보:", "힌트:")
"""Words of its log, in English and in Korean: its language is the user's choice."""
_LOG_LINE_PREFIX = re.compile(rf"^.*?(?={'|'.join((*_FATAL_LABELS, *_DETAIL_LABELS))})")
_IS_SUPERUSER_QUERY = """
select count(*) > 0 from pg_stat_activity join pg_roles on pg_roles.oid = usesysid
where pid = pg_backend_pid() and rolsuper
"""
_APPEND_TO_LOG_SCRIPT = 'log=$1; shift; exec "$@" >>"$log" 2>&1'


class PostgresServer:
    """One server, which may run or not. Not concurrent with itself."""

    def __init__(
        self, cluster: PostgresCluster, paths: ServicePaths, config_file: Path, on_foreign_start: Callable[[str], None]
    ) -> None:
        """``config_file``: the file that it reads first. ``on_foreign_start``: somebody else had started it."""
        self.cluster = cluster
        self._config_file = config_file
        self.paths = paths
        self.session = Session(cluster)
        self.sync_session = Session(cluster, synchronous=True)
        """As clients are. Both are connected from the start on: others may have taken all connections later."""
        self.tool_output = ""
        """What the last tool printed."""
        self.is_starting = False
        """It was started, and nobody knows yet whether it came up."""
        self.check_limits = False
        """It may need more room than its settings give: that costs a moment to find out, so only after a trouble."""
        self._on_foreign_start = on_foreign_start
        self._process: Process | None = None
        self._log_offset = 0
        self._collector_log = CollectorLog(cluster)
        self._last_progress = (0, ""), 0.0, 0.0
        """What was seen of it last, when that was, and when it had moved last."""

    def is_running(self) -> bool:
        """Does it run, whoever of our agents started it?"""
        if self._process is None:
            record = self.paths.load_record()
            pid, started = record.get("pid"), record.get("started")
            if isinstance(pid, int) and isinstance(started, int):
                self._process = process.adopt(pid, started, self.paths.cgroup)
        postmaster = self._process
        if postmaster is None or postmaster.exited or started_at(postmaster.pid) != postmaster.start_ticks:
            return False
        return not is_hung(postmaster.pid)

    def is_outdated(self) -> bool:
        """Was its program replaced since its start, by an update?"""
        try:
            return self._process is not None and os.readlink(f"/proc/{self._process.pid}/exe").endswith(" (deleted)")
        except OSError:
            return False

    async def wait_for_exit(self) -> ServiceExit:
        """Returns when it has ended by itself."""
        assert self._process is not None, "nothing was started"
        code = await self._process.wait()
        cause = await self._cause_of_exit() if code else ""
        return ServiceExit(process.describe_exit(code) + (f": {cause}" if cause else ""), code)

    async def _cause_of_exit(self) -> str:
        with anyio.move_on_after(LOG_TIMEOUT_SECONDS):  # the collector outlives the server to write its last lines
            while any(": logger" in _process_title(pid) for pid in self.paths.cgroup.pids()):  # noqa: ASYNC110
                await anyio.sleep(POLL_SECONDS)
        return await self.last_error()

    async def last_error(self) -> str:
        """Return the last serious message since the start, from the logging collector's file if there is one."""
        collected = ""
        with anyio.move_on_after(LOG_TIMEOUT_SECONDS):
            collected = await self.cluster.threads.run(self._collector_log.tail)
        return extract_error(collected or self.log_tail())

    def reload(self) -> None:
        """Have it read its settings again."""
        if self._process is not None:
            self._process.signal(signal.SIGHUP)

    async def start(self, settings: Mapping[str, str] = MappingProxyType({})) -> None:
        """Start it, with ``settings`` that beat those of every file. Raises ``Permanent`` or ``TemporaryError``; whether it
        comes up, :meth:`wait_until_ready` knows."""
        await self.ensure_stopped()
        await self.cluster.threads.run(_create_socket_dir, self.cluster)
        self._log_offset = output.file_size(self._log_file())
        await self.cluster.threads.run(self._collector_log.mark_start)
        argv = [self.cluster.program("postgres"), "-D", str(self.cluster.data)]
        argv += ["-c", f"config_file={self._config_file}"]
        limits = await self.cluster.threads.run(insufficient_limits, self.cluster) if self.check_limits else {}
        argv += [arg for name, value in {**limits, **settings}.items() for arg in ("-c", f"{name}={value}")]
        if self.cluster.log is not None:
            argv = ["/bin/sh", "-c", _APPEND_TO_LOG_SCRIPT, "hasys-log", str(self.cluster.log), *argv]
        self._process = await process.start(self._build_command(argv), self.paths.cgroup, self._output_pipe())
        self.paths.save_record(pid=self._process.pid, started=self._process.start_ticks)
        self._last_progress = (0, ""), anyio.current_time(), anyio.current_time()
        self.is_starting = True

    async def wait_until_ready(
        self, on_progress: Callable[[str], None] = lambda where: None, timeout: float = math.inf
    ) -> bool:
        """Wait until it can be asked, for as long as its recovery moves; False: not yet, after ``timeout`` seconds.
        Raises ``StartFailed`` with its own words. ``on_progress``: hears where the recovery is."""
        assert self._process is not None, "nothing was started"
        deadline = anyio.current_time() + timeout
        while (await self._read_pid_file())[7:8] != ["ready"]:
            with anyio.move_on_after(POLL_SECONDS) as scope:
                await self._process.wait()
            if not scope.cancelled_caught:
                result = await self.wait_for_exit()
                self.check_limits = True
                raise StartFailed(f"it did not start: {result.cause}", result.code)
            if anyio.current_time() >= deadline:
                return False
            await self._check_progress(on_progress)
        if self.is_starting:  # before others take all connections
            self.is_starting = False
            for session in (self.session, self.sync_session):
                with suppress(QueryFailed):
                    await session.query("select")
        return True

    async def verify_sessions(self) -> None:
        """Somebody may have dropped our role, and hasys made it anew: connections from before have no rights, without a
        word. Raises ``QueryFailed``, with a code when no new connection has them either."""
        for session in (self.session, self.sync_session):
            if not await session.query_value(_IS_SUPERUSER_QUERY):
                session.close()
                await session.query("select")

    @property
    def role(self) -> str:
        """Whom our sessions speak as."""
        return self.session.role

    def switch_role(self, role: str) -> None:
        """From the next question on."""
        for session in (self.session, self.sync_session):
            session.close()
            session.role = role

    async def _check_progress(self, on_progress: Callable[[str], None]) -> None:
        """Twice a second: does its recovery move? Raises ``StartFailed`` after :data:`RECOVERY_STALL_SECONDS` seconds without."""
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
                f"its recovery has not moved for {RECOVERY_STALL_SECONDS:g} s: {self.log_tail().strip()[-200:]}"
            )

    def log_tail(self) -> str:
        """What it printed since its start, the end of it."""
        return output.tail(self._log_file(), self._log_offset)

    async def stop(self, timeout: float) -> None:
        """In order: sessions are ended, what is written goes to the standbys. After ``timeout`` seconds it is killed."""
        if self.is_running():
            assert self._process is not None
            self._process.signal(signal.SIGINT)
            with anyio.move_on_after(timeout):
                async with anyio.create_task_group() as tasks:
                    tasks.start_soon(self._expedite_shutdown, tasks.cancel_scope)
                    await self._process.wait()
                    tasks.cancel_scope.cancel()
        await self.kill()

    async def _expedite_shutdown(self, wait: anyio.CancelScope) -> None:
        """End what delays a shutdown without protecting a commit, and cancel ``wait`` if only the archiver remains."""
        shutdown = ShutdownTracker()
        while True:
            await anyio.sleep(SHUTDOWN_POLL_SECONDS)
            state = ""
            with suppress(OSError, SubprocessError):
                state = (await self.cluster.threads.run(read_control_fields, self.cluster)).get(
                    "Database cluster state", ""
                )
            titles = {pid: _process_title(pid) for pid in self.paths.cgroup.pids()}
            for pid in shutdown.observe(state, titles, anyio.current_time()):
                with suppress(ProcessLookupError):
                    os.kill(pid, signal.SIGTERM)
            if shutdown.is_overdue(anyio.current_time()):
                wait.cancel()

    async def kill(self, *, allow_hung: bool = False) -> None:
        """Return when nothing of it is left. Raises ``TemporaryError`` naming what is. ``allow_hung``: what was killed and
        hangs in the kernel may be left. It runs no more, but may still end what it writes: :meth:`ensure_stopped` waits for it.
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
        """Leave it to itself, without connections."""
        self.is_starting = False
        self.session.close()
        self.sync_session.close()

    async def ensure_stopped(self) -> None:
        """Nothing runs on these data, and no lock speaks of something that did: what must be so before files are
        touched. Raises ``TemporaryError``."""
        await self.kill()
        deadline, signalled = anyio.current_time() + FOREIGN_STOP_SECONDS, set[int]()
        while pids := await self.cluster.threads.run(find_postmasters, self.cluster.data):
            if not signalled:
                self._on_foreign_start(f"process {pids[0]} ran it without hasys, and was asked to end")
            for pid in set(pids) - signalled:
                with suppress(ProcessLookupError):
                    os.kill(pid, signal.SIGINT)
            signalled.update(pids)
            if anyio.current_time() > deadline:
                raise TemporaryError(f"process {pids[0]} uses {self.cluster.data} and does not end")
            await anyio.sleep(0.1)
        await self.cluster.threads.run(self._remove_lock_files)

    def _remove_lock_files(self) -> None:
        (self.cluster.data / "postmaster.pid").unlink(missing_ok=True)
        for directory in self.cluster.sockets:
            socket = directory / f".s.PGSQL.{self.cluster.port}"
            lock = socket.with_name(f"{socket.name}.lock")
            owner = read_value(lock).splitlines()[1:2]
            if not owner or not find_postmasters(Path(owner[0])):  # else another cluster has the port now
                socket.unlink(missing_ok=True)
                lock.unlink(missing_ok=True)

    async def run_tool(
        self, tool: str, *args: str, timeout: float, environment: Mapping[str, str] | None = None, statements: str = ""
    ) -> str:
        """Run one of PostgreSQL's tools on the data of a server that is down. Returns why it failed; "" it did not.
        Cancelled: it is killed."""
        output_file = self.paths.output_file()
        self.paths.outputs.drain(output_file)
        offset = output.file_size(output_file)
        command = self._build_command([self.cluster.program(tool), *args], environment)
        if statements:
            pipe_prefix = ("/bin/sh", "-c", 'printf "%s\\n" "$STATEMENTS" | exec "$@"', "hasys-type")
            environment = {**command.environment, "STATEMENTS": statements}
            command = replace(command, argv=(*pipe_prefix, *command.argv), environment=environment)
        result = await scripts.run(command, self.paths.cgroup, self._output_pipe(), timeout)
        self.paths.outputs.drain(output_file)
        self.tool_output = output.tail(output_file, offset)
        if result.code == 0:
            return ""
        lines = [line.strip() for line in self.tool_output.splitlines() if line.strip()]
        return f"{tool}: {lines[-1] if lines else result.cause}"

    async def run_single_user(self, *statements: str) -> str:
        """Run statements without a server, which must be down. Returns why it failed; "" it did not. A statement that
        is refused is no failure."""
        settings = [f"config_file={self.cluster.config}", "synchronous_standby_names="]
        settings.append("wal_keep_size=100TB")  # the default of hasys is not read here, and replicas need the WAL
        settings += [f"{name}={value}" for name, value in SESSION_SETTINGS.items()]
        options = [arg for setting in settings for arg in ("-c", setting)]
        args = ["--single", "-D", str(self.cluster.data), *options, FALLBACK_DATABASE]
        return await self.run_tool("postgres", *args, timeout=TOOL_TIMEOUT_SECONDS, statements="\n".join(statements))

    def _build_command(self, argv: list[str], environment: Mapping[str, str] | None = None) -> CommandSpec:
        return CommandSpec(tuple(argv), self.cluster.user, "/", {"LC_MESSAGES": "C", **(environment or {})})

    def _log_file(self) -> Path:
        if self.cluster.log is not None:
            return self.cluster.log
        file = self.paths.output_file()
        self.paths.outputs.drain(file)
        return file

    def _output_pipe(self) -> Path:
        return output.pipe_path(self.paths.output_file())

    async def has_stale_endpoint(self) -> bool:
        """Does it run, and listen at another port or socket than its settings say now?"""
        endpoint = (await self._read_pid_file())[3:5]
        return (
            len(endpoint) == 2
            and self.is_running()
            and endpoint != [str(self.cluster.port), str(self.cluster.socket_dir)]
        )

    async def _read_pid_file(self) -> list[str]:
        """The lines of its own pid file: the fourth is its port, the fifth its socket, the eighth how it is."""
        content = await self.cluster.threads.run(read_value, self.cluster.data / "postmaster.pid")
        lines = [line.strip() for line in content.splitlines()]
        return lines if self._process is not None and lines[:1] == [str(self._process.pid)] else []


def _create_socket_dir(cluster: PostgresCluster) -> None:
    """As ``pg_ctlcluster`` does: /run is empty after a boot. Anybody of the group may put a socket there."""
    if not cluster.socket_dir.exists():
        account = pwd.getpwnam(cluster.user)
        cluster.socket_dir.mkdir(parents=True)
        os.chown(cluster.socket_dir, account.pw_uid, account.pw_gid)
        cluster.socket_dir.chmod(0o2775)


def extract_error(log_text: str) -> str:
    """The last trouble in what a server printed, with its detail."""
    lines = [_LOG_LINE_PREFIX.sub("", line).strip() for line in log_text.splitlines()]
    fatal = [number for number, line in enumerate(lines) if line.startswith(_FATAL_LABELS)]
    if not fatal:
        return best_error_line(log_text)
    details = [line for line in lines[fatal[-1] + 1 :] if line.startswith(_DETAIL_LABELS)]
    return " ".join([lines[fatal[-1]], *details[:2]])


def _process_title(pid: int) -> str:
    """What it says that it does; "" it is gone."""
    try:
        return Path(f"/proc/{pid}/cmdline").read_bytes().replace(b"\0", b" ").decode("utf-8", "replace").strip()
    except OSError:
        return ""


def _recovery_progress(pids: tuple[int, ...]) -> tuple[int, str]:
    """How much the recovering process has done, and what it says that it does. Before it reads the log it syncs every
    file of the data, which may take minutes and reads nothing; when it waits for more of the log, it does nothing."""
    for pid in pids:
        try:
            if "startup" in (title := _process_title(pid)):
                io_fields = Path(f"/proc/{pid}/io").read_text().split()
                io_bytes, activity = int(io_fields[1]) + int(io_fields[3]), title.rpartition("startup")[2].strip()
                cpu_times = Path(f"/proc/{pid}/stat").read_text().rpartition(") ")[2].split()[11:13]
                return io_bytes + (0 if activity.startswith("waiting") else sum(map(int, cpu_times))), activity
        except (OSError, ValueError, IndexError):
            continue
    return 0, ""


def find_postmasters(data: Path) -> list[int]:
    """The processes that serve these data, but for children of others: all work in their data directory. Their program
    may have been replaced since, and a child may have the lower number."""
    parents = {}
    for entry in os.scandir("/proc"):
        if entry.name.isdigit():
            try:
                program = os.readlink(f"/proc/{entry.name}/exe").removesuffix(" (deleted)")
                if program.endswith("/postgres") and os.path.samefile(f"/proc/{entry.name}/cwd", data):
                    parents[int(entry.name)] = int(
                        read_value(f"/proc/{entry.name}/stat").rpartition(") ")[2].split()[1]
                    )
            except (OSError, IndexError):
                continue  # it has ended
    return [pid for pid, parent in parents.items() if parent not in parents]
