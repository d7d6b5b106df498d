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

from hasys.model.copies import Change, Lead, ReplicaRecord, apply_change
from hasys.model.errors import HasysError, Refused, Unavailable, Unknown
from hasys.postgresql import cluster as installation
from hasys.postgresql import disk
from hasys.postgresql.cluster import PostgresCluster, find_cluster
from hasys.postgresql.copy import PostgresReplica
from hasys.postgresql.port import Peer, ReplicaState, ReplicaStatus
from hasys.postgresql.sql import QueryFailed, Session
from hasys.quarantine import Quarantine
from hasys.resources.cgroup import Cgroup, find_mount
from hasys.resources.output import OutputFiles
from hasys.resources.port import ResourceInstance
from hasys.resources.records import RuntimeRecords
from hasys.resources.service import ServiceExit, ServicePaths

BIN_DIR = Path(
    os.environ.get("HASYS_POSTGRESQL")
    or max(Path("/usr/lib/postgresql").glob("*/bin"), key=lambda path: int(path.parent.name), default="/none")
)
"""Of one version of PostgreSQL: the newest that Debian has installed, or any other by HASYS_POSTGRESQL."""
PORT = 55440
SUBNET = f"127.{os.getpid() // 250 % 250 + 1}.{os.getpid() % 250}"
"""Of this process: several may have servers at a time."""
_HOST_OFFSETS = itertools.count(0, 10)
"""The first address of each stage."""
PASSWORD = "made-of-words-for-the-test"
BASE_SETTINGS = """
shared_buffers = 16MB
max_connections = 40
dynamic_shared_memory_type = mmap
log_checkpoints = on
max_prepared_transactions = 4
archive_mode = on
archive_command = '/bin/true'
log_line_prefix = '%m [%p] %q%a '
"""
SKIP_REASON = "" if os.geteuid() == 0 and (BIN_DIR / "postgres").exists() else "needs root and PostgreSQL: make setup"
"""Why no stage can be made here."""


class FakeStore:
    """The record, and who runs the group."""

    def __init__(self) -> None:
        self.record = ReplicaRecord()
        self.node, self.epoch = "", 0
        self.history: list[ReplicaRecord] = []
        self.rejects_promotions = False
        """It does not hear that a copy was promoted."""

    def assign(self, node: str) -> int:
        """Raises ``Refused`` as the store's placement would."""
        if not self.record.can_serve(node):
            raise Refused(f"the copy on {node} may be older than that on {self.record.primary}")
        self.node, self.epoch = node, self.epoch + 1
        return self.epoch

    def apply(self, change: Change, node: str, epoch: int, generation: int) -> ReplicaRecord:
        if (node, epoch) != (self.node, self.epoch):
            raise Refused(f"{node} does not run the group at {epoch}: {self.node} does, at {self.epoch}")
        if self.rejects_promotions and isinstance(change, Lead):
            raise Unavailable("no majority")
        self.record = apply_change(self.record, change, node, epoch, generation)
        self.history.append(self.record)
        return self.record


class StoreView:
    """What one run of the group sees of the store."""

    def __init__(self, store: FakeStore, node: Node, epoch: int) -> None:
        self._store, self._node, self.epoch = store, node, epoch
        self._cached = store.record

    @property
    def record(self) -> ReplicaRecord:
        if not self._node.partitioned:
            self._cached = self._store.record
        return self._cached

    async def apply(self, change: Change) -> ReplicaRecord:
        await anyio.sleep(0.002)
        if self._node.partitioned:
            raise Unavailable("no majority")
        if self._node.responses_to_drop:
            self._node.responses_to_drop -= 1
            self._store.apply(change, self._node.name, self.epoch, self._cached.generation)
            raise Unknown("the answer was lost")
        generation = self._cached.generation
        self._cached = self._store.record
        return self._store.apply(change, self._node.name, self.epoch, generation)


class Node:
    """One machine."""

    def __init__(self, env: Environment, number: int) -> None:
        self.env, self.name, self.host = env, f"n{number}", f"{SUBNET}.{env.host_offset + number}"
        self.directory = env.directory / self.name
        self.cgroup = Cgroup(env.cgroup.path / self.name)
        self.quarantine = Quarantine(self.directory / "quarantine")
        self.partitioned = False
        """From the store."""
        self.responses_to_drop = 0
        """So many changes reach the store, and their answers are lost."""
        self.events: list[tuple[str, str]] = []
        self.exits: list[ServiceExit | HasysError] = []
        self.states: list[ReplicaState] = []
        """Each that it was in, in order."""
        self.on_state: Callable[[ReplicaState], None] = lambda state: None
        """Called when it is in another state, before anything else happens there."""
        self._scope = anyio.CancelScope()
        self._idle = anyio.Event()
        self._idle.set()

    def create_debian_layout(self, template: str) -> None:
        """Debian's layout, with one of :func:`_template_cluster`; empty: with an empty directory for the data."""
        etc, self.data = self.directory / f"etc/{major_version()}/main", self.directory / "data/main"
        (etc / "conf.d").mkdir(parents=True)
        self.data.parent.mkdir()
        (self.directory / "socket").mkdir()
        if template:
            subprocess.run(["cp", "-a", _template_cluster(template), self.data], check=True)
        else:
            self.data.mkdir(mode=0o700)
        (etc / "postgresql.conf").write_text(
            f"data_directory = '{self.data}'\nhba_file = '{etc}/pg_hba.conf'\nident_file = '{etc}/pg_ident.conf'\n"
            f"listen_addresses = '{self.host}'\nport = {PORT}\nunix_socket_directories = '{self.directory}/socket'\n"
            f"{BASE_SETTINGS}include_dir = 'conf.d'\n"
        )
        (etc / "pg_hba.conf").write_text("local all all trust\nhost all all samehost trust\n")
        (etc / "pg_ident.conf").write_text("")
        subprocess.run(["chown", "-R", "postgres:postgres", self.directory], check=True)

    def create_plain_layout(self) -> None:
        """As ``initdb`` leaves it, with its settings among the data."""
        self.data = self.directory / "data"
        (self.directory / "socket").mkdir(parents=True)
        subprocess.run(
            ["cp", "-a", _template_cluster("first" if self.name == "n1" else "others"), self.data], check=True
        )
        with (self.data / "postgresql.conf").open("a") as file:
            file.write(f"listen_addresses = '{self.host}'\nport = {PORT}\n{BASE_SETTINGS}")
            file.write(f"unix_socket_directories = '{self.directory}/socket'\n")
        subprocess.run(["chown", "-R", "postgres:postgres", self.directory], check=True)

    def discover_cluster(self) -> None:
        debian = (self.directory / "etc").exists()
        name = f"{major_version()}/main" if debian else str(self.data)
        self.cluster: PostgresCluster = find_cluster(name, etc=self.directory / "etc", logs=Path("/none"))
        self.reset_replica()

    def reset_replica(self) -> None:
        """An agent starts here."""
        if hasattr(self, "copy"):
            self.copy._context.server.disconnect()
        run_dir = self.directory / "run/node"
        run_dir.mkdir(parents=True, exist_ok=True)
        outputs = OutputFiles(run_dir / "output")
        paths = ServicePaths(
            ResourceInstance(self.name, "db", "pg", 1),
            self.cgroup,
            self.cgroup,
            RuntimeRecords(run_dir / "resources"),
            outputs,
        )
        self.copy = PostgresReplica(
            self.cluster, paths, self.name, PASSWORD, self._on_change, self._on_event, quarantine=self.quarantine
        )

    def _on_change(self) -> None:
        if self.states[-1:] != [self.state]:
            self.states.append(self.state)
            self.on_state(self.state)
        if self.env.verbose:
            print(
                f"{anyio.current_time() - self.env.started_at:7.2f} {self.name} {format_status(self.copy.status)}",
                flush=True,
            )

    def _on_event(self, reason: str, cause: str) -> None:
        self.events.append((reason, cause))
        if self.env.verbose:
            print(f"{anyio.current_time() - self.env.started_at:7.2f} {self.name} {reason}: {cause}", flush=True)

    @property
    def has_role(self) -> bool:
        """Does it lead or follow?"""
        return not self._idle.is_set()

    def disconnect(self) -> None:
        """What was seen of it so far."""
        self.events, self.exits, self.states = [], [], [self.state]
        self.on_state = lambda state: None

    @property
    def state(self) -> ReplicaState:
        return self.copy.status.state

    def managed_settings(self) -> str:
        """The settings that hold now."""
        return "".join(file.read_text() for file in self.directory.glob("run/*-postgresql/*.conf"))

    def log_tail(self) -> str:
        """What its server printed since its start."""
        return self.copy._context.server.log_tail()

    async def rows(self) -> list[int]:
        """Of the table of :meth:`Environment.settle`."""
        return [row["n"] for row in await self.query("select n from r order by n")]

    def peers(self) -> Sequence[Peer]:
        """Each has two addresses, and does not answer at the first."""
        return [Peer(node.name, f"{SUBNET}.250,{node.host}") for node in self.env.nodes if node is not self]

    def primary_peer(self) -> Peer | None:
        name = self._store_view.record.primary
        return next((peer for peer in self.peers() if peer.name == name), None)

    async def start_standby(self) -> None:
        """Be a standby from now on."""
        await self.detach()
        self._store_view = StoreView(self.env.store, self, 0)
        self._launch(lambda: self.copy.run_standby(self._store_view, self.primary_peer))

    async def start_primary(self, *, allow_alone: bool = True) -> None:
        """The group is given to this node. Raises ``Refused``."""
        epoch = self.env.store.assign(self.name)
        await self.detach()
        self._store_view = StoreView(self.env.store, self, epoch)
        self._launch(lambda: self._run_primary(allow_alone))
        await anyio.lowlevel.checkpoint()  # it has begun

    async def restart_agent(self, *, allow_alone: bool = True) -> None:
        """The agent is restarted while its copy leads."""
        await self.detach()
        self.reset_replica()
        self._store_view = StoreView(self.env.store, self, self._store_view.epoch)
        self._launch(lambda: self._run_primary(allow_alone))

    async def _run_primary(self, allow_alone: bool) -> None:
        while True:
            self.exits.append(
                await self.copy.run_primary(self._store_view, self._wait_for_permit, self.peers, allow_alone)
            )
            await anyio.sleep(0.05)

    async def _wait_for_permit(self) -> None:
        await anyio.lowlevel.checkpoint()

    def _launch(self, role: Callable[[], Awaitable[object]]) -> None:
        self._scope, self._idle = anyio.CancelScope(), anyio.Event()

        async def run(scope: anyio.CancelScope, idle: anyio.Event) -> None:
            try:
                with scope:
                    await role()
            except HasysError as e:
                self.exits.append(e)
                self._on_event("ended", f"{type(e).__name__}: {e}")
            finally:
                idle.set()

        self.env.tasks.start_soon(run, self._scope, self._idle)

    async def detach(self) -> None:
        """The agent lets go of the copy, whose server goes on."""
        self._scope.cancel()
        await self._idle.wait()

    async def stop(self, *, force: bool = False) -> None:
        await self.detach()
        await self.copy.stop(force=force)

    async def power_off(self) -> None:
        """Everything that runs is gone at once; the files are as they were."""
        self._scope.cancel()
        self.cgroup.kill()
        await self._idle.wait()
        await self.copy._context.server.kill()
        self.reset_replica()

    def start_unmanaged(self) -> subprocess.Popen[bytes]:
        """As a person does, or the distribution."""
        argv = ["setpriv", "--reuid=postgres", "--regid=postgres", "--clear-groups", "--", BIN_DIR / "postgres"]
        argv += ["-D", self.data, "-c", f"config_file={self.cluster.config}"]
        return subprocess.Popen(argv, cwd="/")

    def send_signal(self, number: int, name: str = "") -> int:
        """To all of its server's processes, or those whose title has the name."""
        pids = [pid for pid in self.cgroup.pids() if name in _process_title(pid)]
        for pid in pids:
            with _ignore_exited():
                os.kill(pid, number)
        return len(pids)

    @contextmanager
    def paused(self, name: str = "") -> Iterator[None]:
        self.send_signal(signal.SIGSTOP, name)
        try:
            yield
        finally:
            self.send_signal(signal.SIGCONT, name)

    async def query(self, statement: str, *values: object, timeout: float = 10) -> list[Any]:
        """As a client of this machine."""
        session = Session(self.cluster, synchronous=True)
        try:
            await session.query("set search_path to public")
            return await session.query(statement, *values, timeout=timeout)
        finally:
            session.close()

    @asynccontextmanager
    async def sync_session(self, database: str = "postgres") -> AsyncIterator[Any]:
        """Of a user's program on this machine."""
        connection = await asyncpg.connect(
            host=str(self.cluster.socket_dir), port=PORT, user="postgres", database=database
        )
        try:
            yield connection
        finally:
            connection.terminate()

    async def query_value(self, statement: str, *values: object) -> Any:
        return (await self.query(statement, *values))[0][0]


class BackgroundWrite:
    """A client's commit of one row; it may have to wait."""

    def __init__(self, node: Node, row: int, statement: str = "insert into r values ($1)") -> None:
        self.confirmed: bool | None = None
        """None: there is no answer yet."""
        node.env.tasks.start_soon(self._run, node, statement, row)

    async def _run(self, node: Node, statement: str, row: int) -> None:
        try:
            await node.query(statement, *([row] if "$1" in statement else []), timeout=60)
            self.confirmed = True
        except HasysError:
            self.confirmed = False


class Environment:
    """Three nodes."""

    def __init__(self, directory: Path, tasks: TaskGroup, *, verbose: bool = False) -> None:
        self.directory, self.tasks, self.verbose = directory, tasks, verbose
        self.started_at, self.host_offset = anyio.current_time(), next(_HOST_OFFSETS)
        self.cgroup = Cgroup(find_mount() / f"hasys.{directory.name}")
        self.store = FakeStore()
        self.nodes: list[Node] = []

    async def wait_until(self, condition: Callable[[], bool], timeout: float = 60.0, description: str = "") -> None:
        """Raises ``TimeoutError`` that says how everybody is."""
        with anyio.move_on_after(timeout):
            while not condition():  # noqa: ASYNC110  # a standing is no event
                await anyio.sleep(0.01)
            return
        statuses = "\n".join(f"{node.name}: {node.copy.status} {node.events[-3:]}" for node in self.nodes)
        raise TimeoutError(f"{description or 'not so'} within {timeout:g} s; {self.store.record}\n{statuses}")

    async def wait_for_sync_standby(self, node: Node, *candidates: Node) -> None:
        """It is the primary and has a partner, one of these."""
        names = [candidate.name for candidate in candidates or self.nodes]
        await self.wait_until(
            lambda: (
                (self.store.record.primary, node.state) == (node.name, ReplicaState.PRIMARY)
                and self.store.record.partner in names
                and node.copy.status.partner == self.store.record.partner
            ),
            description=f"{node.name} has a partner",
        )

    @property
    def sync_standby(self) -> Node:
        return next(node for node in self.nodes if node.name == self.store.record.partner)

    @property
    def primary(self) -> Node:
        return next(node for node in self.nodes if node.name == self.store.record.primary)

    @property
    def async_standby(self) -> Node:
        """Follows, and is not the partner."""
        return next(node for node in self.nodes if node not in (self.primary, self.sync_standby))

    async def settle(self) -> None:
        """One leads and confirms, one is its partner, all others follow; an empty table is there."""
        try:
            await self.wait_until(self._is_settled, 10 if all(node.has_role for node in self.nodes) else 0)
        except TimeoutError:
            for node in self.nodes:
                await node.power_off()
            await (self.primary if self.store.record.primary else self.nodes[0]).start_primary()
            await self.wait_until(
                lambda: any(node.state is ReplicaState.PRIMARY for node in self.nodes), description="one leads"
            )
            for node in self.nodes:
                if node is not self.primary:
                    await node.start_standby()
        await self.wait_until(self._is_settled, description="one leads, all others follow")
        await self.primary.query("drop table if exists r")
        await self.primary.query("create table r (n int primary key)")
        for node in self.nodes:
            await self._wait_for_table(node)
            node.disconnect()

    async def _wait_for_table(self, node: Node) -> None:
        """What a copy says of itself may be of before the primary crashed: perhaps it is about to be made anew."""
        with anyio.fail_after(60):
            while True:
                with suppress(QueryFailed):
                    await node.rows()
                    return
                await anyio.sleep(0.01)

    async def promote(self, node: Node) -> None:
        """The group goes there, or comes back; returns when it confirms."""
        await node.start_primary()
        await self.wait_until(lambda: node.state is ReplicaState.PRIMARY, description=f"{node.name} leads")

    async def promote_and_crash(self, node: Node) -> int:
        """It is promoted and dies before the store hears of it. Returns the line that it wrote."""
        self.store.rejects_promotions = True
        await node.start_primary()
        while (
            _control_timeline(node) <= self.store.record.line
        ):  # its control file names the new one after a checkpoint
            await node.query("checkpoint")
        await node.power_off()
        self.store.rejects_promotions = False
        return _control_timeline(node)

    async def run_primary_alone(self) -> None:
        """The primary is the only copy that runs, and the only one that counts."""
        for node in self.nodes:
            if node is not self.primary:
                await node.power_off()
        await self.primary.start_primary()
        await self.wait_until(lambda: self.primary.state is ReplicaState.PRIMARY)

    def _is_settled(self) -> bool:
        record = self.store.record
        expected = {record.primary: ReplicaState.PRIMARY, record.partner: ReplicaState.IN_SYNC}
        return bool(record.partner) and all(
            node.state is expected.get(node.name, ReplicaState.FOLLOWING) and not node.copy.status.message
            for node in self.nodes
        )

    async def close(self) -> None:
        for node in self.nodes:
            with anyio.CancelScope(shield=True):
                await node.power_off()
            _remove_shared_memory(node.data / "postmaster.pid")
        self.cgroup.remove()


def _create_temp_dir(prefix: str) -> Path:
    """In memory, as power cuts are played by kills; the server's user gets there."""
    directory = Path(tempfile.mkdtemp(prefix=prefix, dir="/dev/shm"))
    directory.chmod(0o755)
    shutil.chown(directory, "postgres", "postgres")
    return directory


@cache
def major_version() -> int:
    """Of :data:`BIN_DIR`."""
    output = subprocess.run([BIN_DIR / "postgres", "--version"], capture_output=True, text=True, check=True).stdout
    return int(output.split()[2].split(".")[0])


@cache
def _template_cluster(template: str) -> Path:
    """An empty cluster; each ``template`` has a system id of its own. Kept for as long as this process."""
    directory = _create_temp_dir("hasys-initdb-")
    atexit.register(shutil.rmtree, directory, ignore_errors=True)
    data_dir = directory / template
    argv = ["setpriv", "--reuid=postgres", "--regid=postgres", "--clear-groups", "--"]
    argv += [str(BIN_DIR / "initdb"), "-N", "-D", str(data_dir), "-U", "postgres", "-A", "trust"]
    argv += ["--wal-segsize=1"]  # of a new line a whole file is written
    environment = {"PATH": "/usr/bin:/bin", "LC_ALL": "C.UTF-8"}
    subprocess.run(argv, check=True, stdout=subprocess.DEVNULL, cwd="/", env=environment)
    return data_dir


@asynccontextmanager
async def create_environment(
    count: int = 3, *, verbose: bool = False, packaged: bool = False, plain: bool = False
) -> AsyncIterator[Environment]:
    """``count`` nodes; nobody leads or follows yet. The first has a cluster; the others too if ``packaged``, as each
    package makes one; or ``plain``: without Debian's layout."""
    directory = _create_temp_dir("hasys-postgresql-")
    installation.BIN_DIR_PATTERNS = (str(BIN_DIR),)
    try:
        async with anyio.create_task_group() as tasks:
            env = Environment(directory, tasks, verbose=verbose)
            for number in range(1, count + 1):
                node = Node(env, number)
                template = "first" if number == 1 else "others" if packaged else ""
                await (
                    to_thread.run_sync(node.create_plain_layout)
                    if plain
                    else to_thread.run_sync(node.create_debian_layout, template)
                )
                await to_thread.run_sync(node.discover_cluster)
                env.nodes.append(node)
            try:
                yield env
            finally:
                await env.close()
                tasks.cancel_scope.cancel()
    finally:
        shutil.rmtree(directory, ignore_errors=True)


def format_status(status: ReplicaStatus) -> str:
    """In a line of a run that talks."""
    return f"{status.state} line {status.line} {status.partner and 'with ' + status.partner} {status.message}"


def _remove_shared_memory(pid_file: Path) -> None:
    """A server that was killed leaves its shared memory to the next on the same data."""
    if pid_file.exists() and len(lines := pid_file.read_text().splitlines()) > 6 and lines[6].split():
        subprocess.run(["ipcrm", "-m", lines[6].split()[1]], check=False, stderr=subprocess.DEVNULL)


def _control_timeline(node: Node) -> int:
    control = disk.read_control(node.cluster)
    return control.timeline if control else 0


def _process_title(pid: int) -> str:
    try:
        return Path(f"/proc/{pid}/cmdline").read_bytes().decode("utf-8", "replace")
    except OSError:
        return ""


@contextmanager
def _ignore_exited() -> Iterator[None]:
    try:
        yield
    except ProcessLookupError:
        return
