"""Copies of one database on real servers of this machine, in one process; the store's record is in memory.

Each node has Debian's layout below its own folder, an address of 127.0.0.0/8, a cgroup, and a copy that follows or
leads as the store says. A node that loses its power loses its processes; its files stay.
"""

from __future__ import annotations

import atexit
import itertools
import os
import shutil
import signal
import subprocess
import tempfile
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator, Sequence
from contextlib import asynccontextmanager, contextmanager, suppress
from functools import cache
from pathlib import Path
from typing import Any

import anyio
import anyio.lowlevel
import asyncpg
from anyio import to_thread
from anyio.abc import TaskGroup

from hasys.model.copies import Change, Copies, Lead, changed
from hasys.model.errors import HasysError, Refused, Unavailable, Unknown
from hasys.postgresql import cluster as where
from hasys.postgresql import disk
from hasys.postgresql.cluster import Cluster, find
from hasys.postgresql.copy import Copy
from hasys.postgresql.port import Peer, Standing, State
from hasys.postgresql.sql import Session, Unanswered
from hasys.quarantine import Quarantine
from hasys.resources.cgroup import Cgroup, find_mount
from hasys.resources.output import Outputs
from hasys.resources.port import Place
from hasys.resources.records import Records
from hasys.resources.service import Ending, Home

PROGRAMS = Path(
    os.environ.get("HASYS_POSTGRESQL")
    or max(Path("/usr/lib/postgresql").glob("*/bin"), key=lambda path: int(path.parent.name), default="/none")
)
"""Of one version of PostgreSQL: the newest that Debian has installed, or any other by HASYS_POSTGRESQL."""
PORT = 55440
NETWORK = f"127.{os.getpid() // 250 % 250 + 1}.{os.getpid() % 250}"
"""Of this process: several may have servers at a time."""
_HOSTS = itertools.count(0, 10)
"""The first address of each stage."""
PASSWORD = "made-of-words-for-the-test"
SETTINGS = """
shared_buffers = 16MB
max_connections = 40
dynamic_shared_memory_type = mmap
log_checkpoints = on
max_prepared_transactions = 4
archive_mode = on
archive_command = '/bin/true'
log_line_prefix = '%m [%p] %q%a '
"""
missing = "" if os.geteuid() == 0 and (PROGRAMS / "postgres").exists() else "needs root and PostgreSQL: make setup"
"""Why no stage can be made here."""


class Store:
    """The record, and who runs the group."""

    def __init__(self) -> None:
        self.record = Copies()
        self.node, self.epoch = "", 0
        self.history: list[Copies] = []
        self.deaf = False
        """It does not hear that a copy was promoted."""

    def assign(self, node: str) -> int:
        """Raises ``Refused`` as the store's placement would."""
        if not self.record.may_serve(node):
            raise Refused(f"the copy on {node} may be older than that on {self.record.primary}")
        self.node, self.epoch = node, self.epoch + 1
        return self.epoch

    def change(self, change: Change, node: str, epoch: int, generation: int) -> Copies:
        if (node, epoch) != (self.node, self.epoch):
            raise Refused(f"{node} does not run the group at {epoch}: {self.node} does, at {self.epoch}")
        if self.deaf and isinstance(change, Lead):
            raise Unavailable("no majority")
        self.record = changed(self.record, change, node, epoch, generation)
        self.history.append(self.record)
        return self.record


class Page:
    """What one run of the group sees of the store."""

    def __init__(self, store: Store, node: Node, epoch: int) -> None:
        self._store, self._node, self.epoch = store, node, epoch
        self._known = store.record

    @property
    def record(self) -> Copies:
        if not self._node.cut:
            self._known = self._store.record
        return self._known

    async def change(self, change: Change) -> Copies:
        await anyio.sleep(0.002)
        if self._node.cut:
            raise Unavailable("no majority")
        if self._node.deaf:
            self._node.deaf -= 1
            self._store.change(change, self._node.name, self.epoch, self._known.generation)
            raise Unknown("the answer was lost")
        known = self._known.generation
        self._known = self._store.record
        return self._store.change(change, self._node.name, self.epoch, known)


class Node:
    """One machine."""

    def __init__(self, stage: Stage, number: int) -> None:
        self.stage, self.name, self.host = stage, f"n{number}", f"{NETWORK}.{stage.hosts + number}"
        self.folder = stage.folder / self.name
        self.cgroup = Cgroup(stage.cgroup.path / self.name)
        self.quarantine = Quarantine(self.folder / "quarantine")
        self.cut = False
        """From the store."""
        self.deaf = 0
        """So many changes reach the store, and their answers are lost."""
        self.events: list[tuple[str, str]] = []
        self.endings: list[Ending | HasysError] = []
        self.states: list[State] = []
        """Each that it was in, in order."""
        self.reached: Callable[[State], None] = lambda state: None
        """Called when it is in another state, before anything else happens there."""
        self._scope = anyio.CancelScope()
        self._idle = anyio.Event()
        self._idle.set()

    def make(self, which: str) -> None:
        """Debian's layout, with one of :func:`_initialised`; empty: with an empty directory for the data."""
        etc, self.data = self.folder / f"etc/{version()}/main", self.folder / "data/main"
        (etc / "conf.d").mkdir(parents=True)
        self.data.parent.mkdir()
        (self.folder / "socket").mkdir()
        if which:
            subprocess.run(["cp", "-a", _initialised(which), self.data], check=True)
        else:
            self.data.mkdir(mode=0o700)
        (etc / "postgresql.conf").write_text(
            f"data_directory = '{self.data}'\nhba_file = '{etc}/pg_hba.conf'\nident_file = '{etc}/pg_ident.conf'\n"
            f"listen_addresses = '{self.host}'\nport = {PORT}\nunix_socket_directories = '{self.folder}/socket'\n"
            f"{SETTINGS}include_dir = 'conf.d'\n"
        )
        (etc / "pg_hba.conf").write_text("local all all trust\nhost all all samehost trust\n")
        (etc / "pg_ident.conf").write_text("")
        subprocess.run(["chown", "-R", "postgres:postgres", self.folder], check=True)

    def make_plain(self) -> None:
        """As ``initdb`` leaves it, with its settings among the data."""
        self.data = self.folder / "data"
        (self.folder / "socket").mkdir(parents=True)
        subprocess.run(["cp", "-a", _initialised("first" if self.name == "n1" else "others"), self.data], check=True)
        with (self.data / "postgresql.conf").open("a") as file:
            file.write(f"listen_addresses = '{self.host}'\nport = {PORT}\n{SETTINGS}")
            file.write(f"unix_socket_directories = '{self.folder}/socket'\n")
        subprocess.run(["chown", "-R", "postgres:postgres", self.folder], check=True)

    def find(self) -> None:
        debian = (self.folder / "etc").exists()
        name = f"{version()}/main" if debian else str(self.data)
        self.cluster: Cluster = find(name, etc=self.folder / "etc", logs=Path("/none"))
        self.begin()

    def begin(self) -> None:
        """An agent starts here."""
        if hasattr(self, "copy"):
            self.copy._here.server.forget()
        run = self.folder / "run/node"
        run.mkdir(parents=True, exist_ok=True)
        outputs = Outputs(run / "output")
        home = Home(Place(self.name, "db", "pg", 1), self.cgroup, self.cgroup, Records(run / "resources"), outputs)
        self.copy = Copy(self.cluster, home, self.name, PASSWORD, self._tell, self._note, quarantine=self.quarantine)

    def _tell(self) -> None:
        if self.states[-1:] != [self.state]:
            self.states.append(self.state)
            self.reached(self.state)
        if self.stage.talks:
            print(f"{anyio.current_time() - self.stage.since:7.2f} {self.name} {said(self.copy.standing)}", flush=True)

    def _note(self, reason: str, cause: str) -> None:
        self.events.append((reason, cause))
        if self.stage.talks:
            print(f"{anyio.current_time() - self.stage.since:7.2f} {self.name} {reason}: {cause}", flush=True)

    @property
    def engaged(self) -> bool:
        """Does it lead or follow?"""
        return not self._idle.is_set()

    def forget(self) -> None:
        """What was seen of it so far."""
        self.events, self.endings, self.states = [], [], [self.state]
        self.reached = lambda state: None

    @property
    def state(self) -> State:
        return self.copy.standing.state

    def held(self) -> str:
        """The settings that hold now."""
        return "".join(file.read_text() for file in self.folder.glob("run/*-postgresql/*.conf"))

    def words(self) -> str:
        """What its server printed since its start."""
        return self.copy._here.server.words()

    async def rows(self) -> list[int]:
        """Of the table of :meth:`Stage.settle`."""
        return [row["n"] for row in await self.ask("select n from r order by n")]

    def peers(self) -> Sequence[Peer]:
        """Each has two addresses, and does not answer at the first."""
        return [Peer(node.name, f"{NETWORK}.250,{node.host}") for node in self.stage.nodes if node is not self]

    def primary(self) -> Peer | None:
        found = self._page.record.primary
        return next((peer for peer in self.peers() if peer.name == found), None)

    async def follow(self) -> None:
        """Be a standby from now on."""
        await self.leave()
        self._page = Page(self.stage.store, self, 0)
        self._launch(lambda: self.copy.follow(self._page, self.primary))

    async def lead(self, *, alone: bool = True) -> None:
        """The group is given to this node. Raises ``Refused``."""
        epoch = self.stage.store.assign(self.name)
        await self.leave()
        self._page = Page(self.stage.store, self, epoch)
        self._launch(lambda: self._lead(alone))
        await anyio.lowlevel.checkpoint()  # it has begun

    async def again(self, *, alone: bool = True) -> None:
        """The agent is restarted while its copy leads."""
        await self.leave()
        self.begin()
        self._page = Page(self.stage.store, self, self._page.epoch)
        self._launch(lambda: self._lead(alone))

    async def _lead(self, alone: bool) -> None:
        while True:
            self.endings.append(await self.copy.lead(self._page, self._permitted, self.peers, alone))
            await anyio.sleep(0.05)

    async def _permitted(self) -> None:
        await anyio.lowlevel.checkpoint()

    def _launch(self, part: Callable[[], Awaitable[object]]) -> None:
        self._scope, self._idle = anyio.CancelScope(), anyio.Event()

        async def run(scope: anyio.CancelScope, idle: anyio.Event) -> None:
            try:
                with scope:
                    await part()
            except HasysError as e:
                self.endings.append(e)
                self._note("ended", f"{type(e).__name__}: {e}")
            finally:
                idle.set()

        self.stage.tasks.start_soon(run, self._scope, self._idle)

    async def leave(self) -> None:
        """The agent lets go of the copy, whose server goes on."""
        self._scope.cancel()
        await self._idle.wait()

    async def stop(self, *, force: bool = False) -> None:
        await self.leave()
        await self.copy.stop(force=force)

    async def power_off(self) -> None:
        """Everything that runs is gone at once; the files are as they were."""
        self._scope.cancel()
        self.cgroup.kill()
        await self._idle.wait()
        await self.copy._here.server.kill()
        self.begin()

    def start_by_hand(self) -> subprocess.Popen[bytes]:
        """As a person does, or the distribution."""
        words = ["setpriv", "--reuid=postgres", "--regid=postgres", "--clear-groups", "--", PROGRAMS / "postgres"]
        words += ["-D", self.data, "-c", f"config_file={self.cluster.config}"]
        return subprocess.Popen(words, cwd="/")

    def signal(self, number: int, name: str = "") -> int:
        """To all of its server's processes, or those whose title has the name."""
        found = [pid for pid in self.cgroup.pids() if name in _title(pid)]
        for pid in found:
            with _gone():
                os.kill(pid, number)
        return len(found)

    @contextmanager
    def paused(self, name: str = "") -> Iterator[None]:
        self.signal(signal.SIGSTOP, name)
        try:
            yield
        finally:
            self.signal(signal.SIGCONT, name)

    async def ask(self, question: str, *values: object, within: float = 10) -> list[Any]:
        """As a client of this machine."""
        session = Session(self.cluster, waits=True)
        try:
            await session.ask("set search_path to public")
            return await session.ask(question, *values, within=within)
        finally:
            session.close()

    @asynccontextmanager
    async def client(self, database: str = "postgres") -> AsyncIterator[Any]:
        """Of a user's program on this machine."""
        connection = await asyncpg.connect(host=str(self.cluster.socket), port=PORT, user="postgres", database=database)
        try:
            yield connection
        finally:
            connection.terminate()

    async def one(self, question: str, *values: object) -> Any:
        return (await self.ask(question, *values))[0][0]


class Write:
    """A client's commit of one row; it may have to wait."""

    def __init__(self, node: Node, row: int, question: str = "insert into r values ($1)") -> None:
        self.confirmed: bool | None = None
        """None: there is no answer yet."""
        node.stage.tasks.start_soon(self._run, node, question, row)

    async def _run(self, node: Node, question: str, row: int) -> None:
        try:
            await node.ask(question, *([row] if "$1" in question else []), within=60)
            self.confirmed = True
        except HasysError:
            self.confirmed = False


class Stage:
    """Three nodes."""

    def __init__(self, folder: Path, tasks: TaskGroup, *, talks: bool = False) -> None:
        self.folder, self.tasks, self.talks = folder, tasks, talks
        self.since, self.hosts = anyio.current_time(), next(_HOSTS)
        self.cgroup = Cgroup(find_mount() / f"hasys.{folder.name}")
        self.store = Store()
        self.nodes: list[Node] = []

    async def until(self, what: Callable[[], bool], within: float = 60.0, name: str = "") -> None:
        """Raises ``TimeoutError`` that says how everybody is."""
        with anyio.move_on_after(within):
            while not what():  # noqa: ASYNC110  # a standing is no event
                await anyio.sleep(0.01)
            return
        standing = "\n".join(f"{node.name}: {node.copy.standing} {node.events[-3:]}" for node in self.nodes)
        raise TimeoutError(f"{name or 'not so'} within {within:g} s; {self.store.record}\n{standing}")

    async def paired(self, node: Node, *others: Node) -> None:
        """It is the primary and has a partner, one of these."""
        names = [other.name for other in others or self.nodes]
        await self.until(
            lambda: (
                (self.store.record.primary, node.state) == (node.name, State.PRIMARY)
                and self.store.record.partner in names
                and node.copy.standing.partner == self.store.record.partner
            ),
            name=f"{node.name} has a partner",
        )

    @property
    def partner(self) -> Node:
        return next(node for node in self.nodes if node.name == self.store.record.partner)

    @property
    def primary(self) -> Node:
        return next(node for node in self.nodes if node.name == self.store.record.primary)

    @property
    def third(self) -> Node:
        """Follows, and is not the partner."""
        return next(node for node in self.nodes if node not in (self.primary, self.partner))

    async def settle(self) -> None:
        """One leads and confirms, one is its partner, all others follow; an empty table is there."""
        try:
            await self.until(self._settled, 10 if all(node.engaged for node in self.nodes) else 0)
        except TimeoutError:
            for node in self.nodes:
                await node.power_off()
            await (self.primary if self.store.record.primary else self.nodes[0]).lead()
            await self.until(lambda: any(node.state is State.PRIMARY for node in self.nodes), name="one leads")
            for node in self.nodes:
                if node is not self.primary:
                    await node.follow()
        await self.until(self._settled, name="one leads, all others follow")
        await self.primary.ask("drop table if exists r")
        await self.primary.ask("create table r (n int primary key)")
        for node in self.nodes:
            await self._has_table(node)
            node.forget()

    async def _has_table(self, node: Node) -> None:
        """What a copy says of itself may be of before the primary crashed: perhaps it is about to be made anew."""
        with anyio.fail_after(60):
            while True:
                with suppress(Unanswered):
                    await node.rows()
                    return
                await anyio.sleep(0.01)

    async def take_over(self, node: Node) -> None:
        """The group goes there, or comes back; returns when it confirms."""
        await node.lead()
        await self.until(lambda: node.state is State.PRIMARY, name=f"{node.name} leads")

    async def promote_and_die(self, node: Node) -> int:
        """It is promoted and dies before the store hears of it. Returns the line that it wrote."""
        self.store.deaf = True
        await node.lead()
        while _line(node) <= self.store.record.line:  # its control file names the new one after a checkpoint
            await node.ask("checkpoint")
        await node.power_off()
        self.store.deaf = False
        return _line(node)

    async def alone(self) -> None:
        """The primary is the only copy that runs, and the only one that counts."""
        for node in self.nodes:
            if node is not self.primary:
                await node.power_off()
        await self.primary.lead()
        await self.until(lambda: self.primary.state is State.PRIMARY)

    def _settled(self) -> bool:
        record = self.store.record
        wanted = {record.primary: State.PRIMARY, record.partner: State.IN_STEP}
        return bool(record.partner) and all(
            node.state is wanted.get(node.name, State.FOLLOWING) and not node.copy.standing.message
            for node in self.nodes
        )

    async def close(self) -> None:
        for node in self.nodes:
            with anyio.CancelScope(shield=True):
                await node.power_off()
            _free(node.data / "postmaster.pid")
        self.cgroup.remove()


def _folder(prefix: str) -> Path:
    """In memory, as power cuts are played by kills; the server's user gets there."""
    folder = Path(tempfile.mkdtemp(prefix=prefix, dir="/dev/shm"))
    folder.chmod(0o755)
    shutil.chown(folder, "postgres", "postgres")
    return folder


@cache
def version() -> int:
    """Of :data:`PROGRAMS`."""
    said = subprocess.run([PROGRAMS / "postgres", "--version"], capture_output=True, text=True, check=True).stdout
    return int(said.split()[2].split(".")[0])


@cache
def _initialised(which: str) -> Path:
    """An empty cluster; each ``which`` has a system id of its own. Kept for as long as this process."""
    folder = _folder("hasys-initdb-")
    atexit.register(shutil.rmtree, folder, ignore_errors=True)
    made = folder / which
    words = ["setpriv", "--reuid=postgres", "--regid=postgres", "--clear-groups", "--"]
    words += [str(PROGRAMS / "initdb"), "-N", "-D", str(made), "-U", "postgres", "-A", "trust"]
    words += ["--wal-segsize=1"]  # of a new line a whole file is written
    environment = {"PATH": "/usr/bin:/bin", "LC_ALL": "C.UTF-8"}
    subprocess.run(words, check=True, stdout=subprocess.DEVNULL, cwd="/", env=environment)
    return made


@asynccontextmanager
async def stage(
    count: int = 3, *, talks: bool = False, packaged: bool = False, plain: bool = False
) -> AsyncIterator[Stage]:
    """``count`` nodes; nobody leads or follows yet. The first has a cluster; the others too if ``packaged``, as each
    package makes one; or ``plain``: without Debian's layout."""
    folder = _folder("hasys-postgresql-")
    where.LIBRARIES = (str(PROGRAMS),)
    try:
        async with anyio.create_task_group() as tasks:
            made = Stage(folder, tasks, talks=talks)
            for number in range(1, count + 1):
                node = Node(made, number)
                which = "first" if number == 1 else "others" if packaged else ""
                await (to_thread.run_sync(node.make_plain) if plain else to_thread.run_sync(node.make, which))
                await to_thread.run_sync(node.find)
                made.nodes.append(node)
            try:
                yield made
            finally:
                await made.close()
                tasks.cancel_scope.cancel()
    finally:
        shutil.rmtree(folder, ignore_errors=True)


def said(standing: Standing) -> str:
    """In a line of a run that talks."""
    return f"{standing.state} line {standing.line} {standing.partner and 'with ' + standing.partner} {standing.message}"


def _free(lock: Path) -> None:
    """A server that was killed leaves its shared memory to the next on the same data."""
    if lock.exists() and len(lines := lock.read_text().splitlines()) > 6 and lines[6].split():
        subprocess.run(["ipcrm", "-m", lines[6].split()[1]], check=False, stderr=subprocess.DEVNULL)


def _line(node: Node) -> int:
    found = disk.control(node.cluster)
    return found.line if found else 0


def _title(pid: int) -> str:
    try:
        return Path(f"/proc/{pid}/cmdline").read_bytes().decode("utf-8", "replace")
    except OSError:
        return ""


@contextmanager
def _gone() -> Iterator[None]:
    try:
        yield
    except ProcessLookupError:
        return
