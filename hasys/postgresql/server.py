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

from hasys.disks.users import hangs
from hasys.model.reasons import reason
from hasys.postgresql.cluster import Cluster
from hasys.postgresql.disk import facts
from hasys.postgresql.room import wanting
from hasys.postgresql.serverlog import CollectedLog
from hasys.postgresql.settings import SPARE
from hasys.postgresql.shutdown import Shutdown
from hasys.postgresql.sql import SESSION_SETTINGS, Session, Unanswered
from hasys.procfs import started_at, text
from hasys.resources import output, process, scripts
from hasys.resources.cgroup import HANGS
from hasys.resources.port import Temporary
from hasys.resources.process import Command, Process
from hasys.resources.service import Ending, Home, StartFailed

LOOK = 0.01
"""Seconds between two looks whether it is ready."""
STALL = 120.0
"""Seconds without any movement of a recovery before it counts as broken."""
LONG = 7 * 24 * 3600.0
"""Seconds that a tool may take which recovers or copies: as long as there is work."""
MOVES = 1.0
"""Seconds in which a sender moves if its standby does."""
LOG_TIMEOUT = 0.4
"""Seconds to wait for the logging collector, and then for its file."""
FOREIGN_STOP = 600.0
"""Seconds that a server gets to end which somebody else started."""
_WORST, _MORE = ("FATAL:", "PANIC:", "치명적오류:", "손상:"), ("DETAIL:", "HINT:", "상세정보:", "힌트:")
"""Words of its log, in English and in Korean: its language is the user's choice."""
_PREFIX = re.compile(rf"^.*?(?={'|'.join((*_WORST, *_MORE))})")
_MAY_ASK = """
select count(*) > 0 from pg_stat_activity join pg_roles on pg_roles.oid = usesysid
where pid = pg_backend_pid() and rolsuper
"""
_APPEND = 'log=$1; shift; exec "$@" >>"$log" 2>&1'


class Server:
    """One server, which may run or not. Not concurrent with itself."""

    def __init__(self, cluster: Cluster, home: Home, settings: Path, foreign: Callable[[str], None]) -> None:
        """``settings``: the file that it reads first. ``foreign``: somebody else had started it."""
        self.cluster = cluster
        self._settings = settings
        self.home = home
        self.session = Session(cluster)
        self.client = Session(cluster, waits=True)
        """As clients are. Both are connected from the start on: others may have taken all connections later."""
        self.said = ""
        """What the last tool printed."""
        self.begun = False
        """It was started, and nobody knows yet whether it came up."""
        self.cramped = False
        """It may need more room than its settings give: that costs a moment to find out, so only after a trouble."""
        self._foreign = foreign
        self._process: Process | None = None
        self._printed = 0
        self._collected = CollectedLog(cluster)
        self._recovery = (0, ""), 0.0, 0.0
        """What was seen of it last, when that was, and when it had moved last."""

    def runs(self) -> bool:
        """Does it run, whoever of our agents started it?"""
        if self._process is None:
            known = self.home.remembered()
            pid, started = known.get("pid"), known.get("started")
            if isinstance(pid, int) and isinstance(started, int):
                self._process = process.adopt(pid, started, self.home.cgroup)
        found = self._process
        if found is None or found.over or started_at(found.pid) != found.started:
            return False
        return not hangs(found.pid)

    def outdated(self) -> bool:
        """Was its program replaced since its start, by an update?"""
        try:
            return self._process is not None and os.readlink(f"/proc/{self._process.pid}/exe").endswith(" (deleted)")
        except OSError:
            return False

    async def ended(self) -> Ending:
        """Returns when it has ended by itself."""
        assert self._process is not None, "nothing was started"
        code = await self._process.wait()
        said = await self._cause_of_exit() if code else ""
        return Ending(process.ended(code) + (f": {said}" if said else ""), code)

    async def _cause_of_exit(self) -> str:
        with anyio.move_on_after(LOG_TIMEOUT):  # the collector outlives the server to write its last lines
            while any(": logger" in _title(pid) for pid in self.home.cgroup.pids()):  # noqa: ASYNC110
                await anyio.sleep(LOOK)
        return await self.last_error()

    async def last_error(self) -> str:
        """Return the last serious message since the start, from the logging collector's file if there is one."""
        collected = ""
        with anyio.move_on_after(LOG_TIMEOUT):
            collected = await self.cluster.threads.run(self._collected.tail)
        return why(collected or self.words())

    def tell(self) -> None:
        """Have it read its settings again."""
        if self._process is not None:
            self._process.signal(signal.SIGHUP)

    async def start(self, settings: Mapping[str, str] = MappingProxyType({})) -> None:
        """Start it, with ``settings`` that beat those of every file. Raises ``Permanent`` or ``Temporary``; whether it
        comes up, :meth:`ready` knows."""
        await self.clear()
        await self.cluster.threads.run(_make_socket_folder, self.cluster)
        self._printed = output.size(self._log())
        await self.cluster.threads.run(self._collected.mark)
        words = [self.cluster.program("postgres"), "-D", str(self.cluster.data)]
        words += ["-c", f"config_file={self._settings}"]
        room = await self.cluster.threads.run(wanting, self.cluster) if self.cramped else {}
        words += [word for name, value in {**room, **settings}.items() for word in ("-c", f"{name}={value}")]
        if self.cluster.log is not None:
            words = ["/bin/sh", "-c", _APPEND, "hasys-log", str(self.cluster.log), *words]
        self._process = await process.start(self._command(words), self.home.cgroup, self._pipe())
        self.home.remember(pid=self._process.pid, started=self._process.started)
        self._recovery = (0, ""), anyio.current_time(), anyio.current_time()
        self.begun = True

    async def ready(self, moves: Callable[[str], None] = lambda where: None, within: float = math.inf) -> bool:
        """Wait until it can be asked, for as long as its recovery moves; False: not yet, after ``within`` seconds.
        Raises ``StartFailed`` with its own words. ``moves``: hears where the recovery is."""
        assert self._process is not None, "nothing was started"
        until = anyio.current_time() + within
        while (await self._says())[7:8] != ["ready"]:
            with anyio.move_on_after(LOOK) as running:
                await self._process.wait()
            if not running.cancelled_caught:
                ending = await self.ended()
                self.cramped = True
                raise StartFailed(f"it did not start: {ending.cause}", ending.code)
            if anyio.current_time() >= until:
                return False
            await self._moves(moves)
        if self.begun:  # before others take all connections
            self.begun = False
            for session in (self.session, self.client):
                with suppress(Unanswered):
                    await session.ask("select")
        return True

    async def introduce(self) -> None:
        """Somebody may have dropped our role, and hasys made it anew: connections from before have no rights, without a
        word. Raises ``Unanswered``, with a code when no new connection has them either."""
        for session in (self.session, self.client):
            if not await session.one(_MAY_ASK):
                session.close()
                await session.ask("select")

    @property
    def role(self) -> str:
        """Whom our sessions speak as."""
        return self.session.role

    def speak_as(self, role: str) -> None:
        """From the next question on."""
        for session in (self.session, self.client):
            session.close()
            session.role = role

    async def _moves(self, moves: Callable[[str], None]) -> None:
        """Twice a second: does its recovery move? Raises ``StartFailed`` after :data:`STALL` seconds without."""
        now, (before, looked, moved) = anyio.current_time(), self._recovery
        if now < looked + 0.5:
            return
        figures = await self.cluster.threads.run(_recovery, tuple(self.home.cgroup.pids()))
        if figures != before:
            moves(figures[1])
            moved = now
        self._recovery = figures, now, moved
        if now > moved + STALL:
            raise StartFailed(f"its recovery has not moved for {STALL:g} s: {self.words().strip()[-200:]}")

    def words(self) -> str:
        """What it printed since its start, the end of it."""
        return output.tail(self._log(), self._printed)

    async def stop(self, within: float) -> None:
        """In order: sessions are ended, what is written goes to the standbys. After ``within`` seconds it is killed."""
        if self.runs():
            assert self._process is not None
            self._process.signal(signal.SIGINT)
            with anyio.move_on_after(within):
                async with anyio.create_task_group() as tasks:
                    tasks.start_soon(self._hasten_stop, tasks.cancel_scope)
                    await self._process.wait()
                    tasks.cancel_scope.cancel()
        await self.kill()

    async def _hasten_stop(self, wait: anyio.CancelScope) -> None:
        """End what delays a shutdown without protecting a commit, and cancel ``wait`` if only the archiver remains."""
        shutdown = Shutdown()
        while True:
            await anyio.sleep(MOVES)
            state = ""
            with suppress(OSError, SubprocessError):
                state = (await self.cluster.threads.run(facts, self.cluster)).get("Database cluster state", "")
            titles = {pid: _title(pid) for pid in self.home.cgroup.pids()}
            for pid in shutdown.observe(state, titles, anyio.current_time()):
                with suppress(ProcessLookupError):
                    os.kill(pid, signal.SIGTERM)
            if shutdown.is_overdue(anyio.current_time()):
                wait.cancel()

    async def kill(self, *, but_hanging: bool = False) -> None:
        """Return when nothing of it is left. Raises ``Temporary`` naming what is. ``but_hanging``: what was killed and
        hangs in the kernel may be left. It runs no more, but may still end what it writes: :meth:`clear` waits for it.
        """
        self.forget()
        if self.runs():
            assert self._process is not None
            self._process.signal(signal.SIGKILL)
        pids = self.home.cgroup.pids()
        await self.home.cgroup.empty(hanging=HANGS if but_hanging else math.inf)
        if self.home.cgroup.populated():
            return
        if self._process is not None:
            await self._process.wait()
            self._process = None
        await process.reaped(pids)
        self.home.forget()

    def forget(self) -> None:
        """Leave it to itself, without connections."""
        self.begun = False
        self.session.close()
        self.client.close()

    async def clear(self) -> None:
        """Nothing runs on these data, and no lock speaks of something that did: what must be so before files are
        touched. Raises ``Temporary``."""
        await self.kill()
        until, asked = anyio.current_time() + FOREIGN_STOP, set[int]()
        while found := await self.cluster.threads.run(servers_in, self.cluster.data):
            if not asked:
                self._foreign(f"process {found[0]} ran it without hasys, and was asked to end")
            for pid in set(found) - asked:
                with suppress(ProcessLookupError):
                    os.kill(pid, signal.SIGINT)
            asked.update(found)
            if anyio.current_time() > until:
                raise Temporary(f"process {found[0]} uses {self.cluster.data} and does not end")
            await anyio.sleep(0.1)
        await self.cluster.threads.run(self._unlock)

    def _unlock(self) -> None:
        (self.cluster.data / "postmaster.pid").unlink(missing_ok=True)
        for folder in self.cluster.sockets:
            socket = folder / f".s.PGSQL.{self.cluster.port}"
            lock = socket.with_name(f"{socket.name}.lock")
            owner = text(lock).splitlines()[1:2]
            if not owner or not servers_in(Path(owner[0])):  # else another cluster has the port now
                socket.unlink(missing_ok=True)
                lock.unlink(missing_ok=True)

    async def use(
        self, tool: str, *words: str, within: float, environment: Mapping[str, str] | None = None, statements: str = ""
    ) -> str:
        """Run one of PostgreSQL's tools on the data of a server that is down. Returns why it failed; "" it did not.
        Cancelled: it is killed."""
        printed = self.home.printed()
        self.home.outputs.drain(printed)
        before = output.size(printed)
        command = self._command([self.cluster.program(tool), *words], environment)
        if statements:
            typed = ("/bin/sh", "-c", 'printf "%s\\n" "$STATEMENTS" | exec "$@"', "hasys-type")
            environment = {**command.environment, "STATEMENTS": statements}
            command = replace(command, argv=(*typed, *command.argv), environment=environment)
        ended = await scripts.run(command, self.home.cgroup, self._pipe(), within)
        self.home.outputs.drain(printed)
        self.said = output.tail(printed, before)
        if ended.code == 0:
            return ""
        said = [line.strip() for line in self.said.splitlines() if line.strip()]
        return f"{tool}: {said[-1] if said else ended.cause}"

    async def alone(self, *statements: str) -> str:
        """Run statements without a server, which must be down. Returns why it failed; "" it did not. A statement that
        is refused is no failure."""
        settings = [f"config_file={self.cluster.config}", "synchronous_standby_names="]
        settings.append("wal_keep_size=100TB")  # the default of hasys is not read here, and replicas need the WAL
        settings += [f"{name}={value}" for name, value in SESSION_SETTINGS.items()]
        options = [word for setting in settings for word in ("-c", setting)]
        words = ["--single", "-D", str(self.cluster.data), *options, SPARE]
        return await self.use("postgres", *words, within=LONG, statements="\n".join(statements))

    def _command(self, words: list[str], environment: Mapping[str, str] | None = None) -> Command:
        return Command(tuple(words), self.cluster.user, "/", {"LC_MESSAGES": "C", **(environment or {})})

    def _log(self) -> Path:
        if self.cluster.log is not None:
            return self.cluster.log
        file = self.home.printed()
        self.home.outputs.drain(file)
        return file

    def _pipe(self) -> Path:
        return output.pipe_of(self.home.printed())

    async def elsewhere(self) -> bool:
        """Does it run, and listen at another port or socket than its settings say now?"""
        said = (await self._says())[3:5]
        return len(said) == 2 and self.runs() and said != [str(self.cluster.port), str(self.cluster.socket)]

    async def _says(self) -> list[str]:
        """The lines of its own pid file: the fourth is its port, the fifth its socket, the eighth how it is."""
        found = await self.cluster.threads.run(text, self.cluster.data / "postmaster.pid")
        lines = [line.strip() for line in found.splitlines()]
        return lines if self._process is not None and lines[:1] == [str(self._process.pid)] else []


def _make_socket_folder(cluster: Cluster) -> None:
    """As ``pg_ctlcluster`` does: /run is empty after a boot. Anybody of the group may put a socket there."""
    if not cluster.socket.exists():
        who = pwd.getpwnam(cluster.user)
        cluster.socket.mkdir(parents=True)
        os.chown(cluster.socket, who.pw_uid, who.pw_gid)
        cluster.socket.chmod(0o2775)


def why(printed: str) -> str:
    """The last trouble in what a server printed, with its detail."""
    lines = [_PREFIX.sub("", line).strip() for line in printed.splitlines()]
    worst = [number for number, line in enumerate(lines) if line.startswith(_WORST)]
    if not worst:
        return reason(printed)
    details = [line for line in lines[worst[-1] + 1 :] if line.startswith(_MORE)]
    return " ".join([lines[worst[-1]], *details[:2]])


def _title(pid: int) -> str:
    """What it says that it does; "" it is gone."""
    try:
        return Path(f"/proc/{pid}/cmdline").read_bytes().replace(b"\0", b" ").decode("utf-8", "replace").strip()
    except OSError:
        return ""


def _recovery(pids: tuple[int, ...]) -> tuple[int, str]:
    """How much the recovering process has done, and what it says that it does. Before it reads the log it syncs every
    file of the data, which may take minutes and reads nothing; when it waits for more of the log, it does nothing."""
    for pid in pids:
        try:
            if "startup" in (title := _title(pid)):
                figures = Path(f"/proc/{pid}/io").read_text().split()
                done, says = int(figures[1]) + int(figures[3]), title.rpartition("startup")[2].strip()
                times = Path(f"/proc/{pid}/stat").read_text().rpartition(") ")[2].split()[11:13]
                return done + (0 if says.startswith("waiting") else sum(map(int, times))), says
        except (OSError, ValueError, IndexError):
            continue
    return 0, ""


def servers_in(data: Path) -> list[int]:
    """The processes that serve these data, but for children of others: all work in their data directory. Their program
    may have been replaced since, and a child may have the lower number."""
    parents = {}
    for entry in os.scandir("/proc"):
        if entry.name.isdigit():
            try:
                program = os.readlink(f"/proc/{entry.name}/exe").removesuffix(" (deleted)")
                if program.endswith("/postgres") and os.path.samefile(f"/proc/{entry.name}/cwd", data):
                    parents[int(entry.name)] = int(text(f"/proc/{entry.name}/stat").rpartition(") ")[2].split()[1])
            except (OSError, IndexError):
                continue  # it has ended
    return [pid for pid, parent in parents.items() if parent not in parents]
