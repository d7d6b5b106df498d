"""A test environment with replicas of one database on real local servers, managed from one process.

The store's replica record is kept in memory. Each node has Debian's layout in its own directory, an address in
127.0.0.0/8, a cgroup, and a replica that runs as primary or standby according to the store. A simulated power loss
kills a node's processes. With volatile disks, it also discards the unsynced writes to the data directory.
"""

import atexit
import os
import shutil
import signal
import subprocess
import tempfile
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator, Sequence
from contextlib import asynccontextmanager, contextmanager, suppress
from dataclasses import replace
from functools import cache
from pathlib import Path
from typing import Any

import anyio
import anyio.lowlevel
import asyncpg
from anyio import to_thread
from anyio.abc import TaskGroup

from hasys.config.state.quarantine import Quarantine
from hasys.model.database_replica_record import Change, Lead, ReplicaRecord, apply_change
from hasys.model.errors import HasysError, Refused, Unavailable, Unknown
from hasys.resources.adoption_records import RuntimeRecords
from hasys.resources.application.cgroup import Cgroup, find_mount
from hasys.resources.application.output_files import OutputFiles
from hasys.resources.application.service_interface import ServiceExit, ServicePaths
from hasys.resources.driver import ResourceInstance
from hasys.resources.postgresql import control_data
from hasys.resources.postgresql.interfaces import Peer, ReplicaState, ReplicaStatus
from hasys.resources.postgresql.local_instance_discovery import PostgresCluster, find_cluster
from hasys.resources.postgresql.replica import PostgresReplica
from hasys.resources.postgresql.sql_session import QueryFailed, Session
from hasys.v1 import objects_pb2 as pb
from tests.support.databases import postgresql_versions
from tests.support.files import read_if_exists
from tests.support.volatile_disk import VolatileDisk

BIN_DIR = postgresql_versions.bin_dir()
"""The programs of the default version: the newest Debian installation, unless ``HASYS_POSTGRESQL`` is set."""
PORT = 55440
SUBNET = f"127.{os.getpid() // 250 % 250 + 1}.{os.getpid() % 250}"
"""Derived from the process ID, because several test processes can run servers at the same time."""
_FREE_HOST_OFFSETS = list(range(0, 250, 10))
"""The first host number of each environment. The numbers are reused, because a run may create more than 25."""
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
SKIP_REASON = (
    "" if os.geteuid() == 0 and (BIN_DIR / "postgres").exists() else "needs root and PostgreSQL: make test-setup"
)
"""The reason why no environment can be created on this machine, or empty if one can."""


class FakeStore:
    """An in-memory store that holds the replica record and the group's current assignment."""

    def __init__(self) -> None:
        self.record = ReplicaRecord()
        self.node, self.epoch = "", 0
        self.history: list[ReplicaRecord] = []
        self.rejects_promotions = False
        """Whether the store is unavailable for recording that a replica was promoted."""

    def assign(self, node: str) -> int:
        """Assign the group to a node and return the new epoch. Raise ``Refused`` where placement would."""
        if not (self.record.can_serve(node) or node in self.record.standbys):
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
    """The store as one node sees it during one epoch of the group."""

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
    """One machine, with a PostgreSQL server and the replica that manages it."""

    def __init__(self, env: Environment, number: int) -> None:
        self.env, self.name, self.host = env, f"n{number}", f"{SUBNET}.{env.host_offset + number}"
        self.directory = env.directory / self.name
        self.cgroup = Cgroup(env.cgroup.path / self.name)
        self.quarantine = Quarantine(self.directory / "quarantine")
        self.disk: VolatileDisk | None = None
        self.partitioned = False
        """Whether the node is cut off from the store."""
        self.responses_to_drop = 0
        """The number of upcoming changes that reach the store but whose response is lost."""
        self.events: list[tuple[str, str]] = []
        self.exits: list[ServiceExit | HasysError] = []
        self.states: list[ReplicaState] = []
        """Every state that the replica has been in, in order."""
        self.on_state: Callable[[ReplicaState], None] = lambda state: None
        """Called on each state change, before the replica does anything else."""
        self._scope = anyio.CancelScope()
        self._idle = anyio.Event()
        self._idle.set()

    def create_debian_layout(self, template: str) -> None:
        """Create Debian's layout with a cluster from :func:`_template_cluster`.

        If ``template`` is empty, the data directory is left empty.
        """
        etc, self.data = self.directory / f"etc/{self.env.version}/main", self.directory / "data/main"
        (etc / "conf.d").mkdir(parents=True)
        self.data.parent.mkdir()
        (self.directory / "socket").mkdir()
        if template:
            subprocess.run(["cp", "-a", _template_cluster(template, self.env.version), self.data], check=True)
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
        """Create a data directory as ``initdb`` leaves it, with the configuration files inside."""
        self.data = self.directory / "data"
        (self.directory / "socket").mkdir(parents=True)
        template = _template_cluster("first" if self.name == "n1" else "others", self.env.version)
        subprocess.run(["cp", "-a", template, self.data], check=True)
        with (self.data / "postgresql.conf").open("a") as file:
            file.write(f"listen_addresses = '{self.host}'\nport = {PORT}\n{BASE_SETTINGS}")
            file.write(f"unix_socket_directories = '{self.directory}/socket'\n")
        subprocess.run(["chown", "-R", "postgres:postgres", self.directory], check=True)

    def discover_cluster(self) -> None:
        """Locate the node's PostgreSQL cluster on disk and create a replica for it."""
        debian = (self.directory / "etc").exists()
        name = f"{self.env.version}/main" if debian else str(self.data)
        self.cluster: PostgresCluster = find_cluster(name, etc=self.directory / "etc", logs=Path("/none"))
        self.reset_replica()

    def reset_replica(self) -> None:
        """Create a new replica object, as a newly started agent does."""
        if hasattr(self, "replica"):
            self.replica._context.server.disconnect()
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
        self.replica = PostgresReplica(
            self.cluster,
            paths,
            self.name,
            PASSWORD,
            self._on_change,
            self._on_event,
            lambda: self.env.spec,
            quarantine=self.quarantine,
        )
        self.replica.get_peers = self.peers
        self.replica.backups.attach(self.name, self.env.reports, lambda: self.host)

    def _on_change(self) -> None:
        if self.states[-1:] != [self.state]:
            self.states.append(self.state)
            self.on_state(self.state)
        if self.env.verbose:
            print(
                f"{anyio.current_time() - self.env.started_at:7.2f} {self.name} {format_status(self.replica.status)}",
                flush=True,
            )

    def _on_event(self, reason: str, cause: str) -> None:
        self.events.append((reason, cause))
        if self.env.verbose:
            print(f"{anyio.current_time() - self.env.started_at:7.2f} {self.name} {reason}: {cause}", flush=True)

    @property
    def has_role(self) -> bool:
        """Whether the replica is running as a primary or a standby."""
        return not self._idle.is_set()

    def clear_history(self) -> None:
        """Discard the events, exits and states that were recorded so far, and remove the state callback."""
        self.events, self.exits, self.states = [], [], [self.state]
        self.on_state = lambda state: None

    @property
    def state(self) -> ReplicaState:
        return self.replica.status.state

    def managed_settings(self) -> str:
        """Return the settings that hasys currently imposes on the server."""
        return "".join(file.read_text() for file in self.directory.glob("run/*-postgresql/*.conf"))

    def log_tail(self) -> str:
        """Return what the server has logged since it started."""
        return self.replica._context.server.log_tail()

    async def rows(self) -> list[int]:
        """Return the rows of the table that :meth:`Environment.settle` creates."""
        return [row["n"] for row in await self.query("select n from r order by n")]

    def peers(self) -> Sequence[Peer]:
        """Return the other nodes. Each has two addresses, of which the first is unreachable."""
        return [Peer(node.name, f"{SUBNET}.250,{node.host}") for node in self.env.nodes if node is not self]

    def primary_peer(self) -> Peer | None:
        record = self._store_view.record
        peers = (replace(peer, is_sealed=record.sealed) for peer in self.peers() if peer.name == record.primary)
        return next(peers, None)

    async def start_standby(self) -> None:
        """Run the replica as a standby from now on."""
        await self.detach()
        self._store_view = StoreView(self.env.store, self, 0)
        self._launch(lambda: self.replica.run_standby(self._store_view, self.primary_peer))

    async def start_primary(self, *, allow_alone: bool = True) -> None:
        """Assign the group to this node and run the replica as the primary. Raise ``Refused`` if it is not eligible."""
        epoch = self.env.store.assign(self.name)
        await self.detach()
        self._store_view = StoreView(self.env.store, self, epoch)
        self._launch(lambda: self._run_primary(allow_alone))
        await anyio.lowlevel.checkpoint()  # Let the task start.

    async def restart_agent(self, *, allow_alone: bool = True) -> None:
        """Simulate an agent restart while the replica is the primary."""
        await self.detach()
        self.reset_replica()
        self._store_view = StoreView(self.env.store, self, self._store_view.epoch)
        self._launch(lambda: self._run_primary(allow_alone))

    async def _run_primary(self, allow_alone: bool) -> None:
        while True:
            self.exits.append(
                await self.replica.run_primary(self._store_view, self._wait_for_permit, self.peers, allow_alone)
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
        """Stop managing the replica and leave its server running."""
        self._scope.cancel()
        await self._idle.wait()

    async def stop(self, *, force: bool = False) -> None:
        await self.detach()
        await self.replica.stop(force=force)

    async def power_off(self) -> None:
        """Kill all of the node's processes at once, and discard the unsynced writes if its disk is volatile."""
        self._scope.cancel()
        self.cgroup.kill()
        await self._idle.wait()
        await self.replica._context.server.kill()
        self.replica.context.settings.archive_file.unlink(missing_ok=True)
        if self.disk:
            _remove_shared_memory(self.data / "postmaster.pid")
            with self.disk.power_cut():
                pass
        self.reset_replica()

    def start_unmanaged(self) -> subprocess.Popen[bytes]:
        """Start the server without hasys, as an administrator or the distribution does."""
        argv = [
            "setpriv",
            "--reuid=postgres",
            "--regid=postgres",
            "--clear-groups",
            "--",
            self.env.bin_dir / "postgres",
        ]
        argv += ["-D", self.data, "-c", f"config_file={self.cluster.config}"]
        return subprocess.Popen(argv, cwd="/")

    def send_signal(self, number: int, name: str = "") -> int:
        """Signal the server processes whose title contains ``name``, or all of them, and return their number."""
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
        """Run a statement as a local client, and return the rows."""
        session = Session(self.cluster, synchronous=True)
        try:
            await session.query("set search_path to public")
            return await session.query(statement, *values, timeout=timeout)
        finally:
            session.close()

    @asynccontextmanager
    async def connect(self, database: str = "postgres") -> AsyncIterator[Any]:
        """Yield a connection such as a local application would use."""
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
    """A client's commit that runs in the background, because it may have to wait."""

    def __init__(self, node: Node, row: int, statement: str = "insert into r values ($1)") -> None:
        self.confirmed: bool | None = None
        """Whether the commit was acknowledged, or ``None`` while there is no response yet."""
        node.env.tasks.start_soon(self._run, node, statement, row)

    async def _run(self, node: Node, statement: str, row: int) -> None:
        try:
            await node.query(statement, *([row] if "$1" in statement else []), timeout=60)
            self.confirmed = True
        except HasysError:
            self.confirmed = False


class Environment:
    """The nodes of a test, three by default, and their store."""

    def __init__(self, directory: Path, tasks: TaskGroup, version: int, *, verbose: bool = False) -> None:
        self.version, self.bin_dir = version, postgresql_versions.bin_dir(version)
        self.directory, self.tasks, self.verbose = directory, tasks, verbose
        self.started_at, self.host_offset = anyio.current_time(), _FREE_HOST_OFFSETS.pop(0)
        self.cgroup = Cgroup(find_mount() / f"hasys.{directory.name}")
        self.store = FakeStore()
        self.spec = pb.PostgreSQLSpec()
        """The spec of the resource, which every node sees."""
        self.nodes: list[Node] = []

    def reports(self) -> dict[str, pb.CopyStatus]:
        """Return the status of each replica, as the store would have it."""
        return {n.name: pb.CopyStatus(state=n.state, postgresql=n.replica.details.merged()) for n in self.nodes}

    async def wait_until(self, condition: Callable[[], bool], timeout: float = 60.0, description: str = "") -> None:
        """Wait until the condition holds. On timeout, raise ``TimeoutError`` with the status of every node."""
        with anyio.move_on_after(timeout):
            while not condition():  # noqa: ASYNC110  # There is no event to wait for.
                await anyio.sleep(0.01)
            return
        statuses = "\n".join(f"{node.name}: {node.replica.status} {node.events[-3:]}" for node in self.nodes)
        raise TimeoutError(f"{description or 'not so'} within {timeout:g} s; {self.store.record}\n{statuses}")

    async def wait_for_sync_standby(self, node: Node, *candidates: Node) -> None:
        """Wait until ``node`` is the primary and has a synchronous standby, from among ``candidates`` if any are
        given.
        """
        names = [candidate.name for candidate in candidates or self.nodes]
        await self.wait_until(
            lambda: (
                (self.store.record.primary, node.state) == (node.name, ReplicaState.PRIMARY)
                and self.store.record.partner in names
                and node.replica.status.sync_standby == self.store.record.partner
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
        """The node that is neither the primary nor the synchronous standby."""
        return next(node for node in self.nodes if node not in (self.primary, self.sync_standby))

    async def settle(self) -> None:
        """Establish a working primary with one synchronous standby and all other nodes streaming.

        Also create the empty table ``r``.
        """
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
            await self.wait_for_table(node)
            node.clear_history()

    async def wait_for_table(self, node: Node) -> None:
        """Wait until the table can be queried on a node.

        A replica's status alone is not enough: it may predate a crash of the primary, and the replica may be about to
        be rebuilt.
        """
        with anyio.fail_after(60):
            while True:
                with suppress(QueryFailed):
                    await node.rows()
                    return
                await anyio.sleep(0.01)

    async def promote(self, node: Node) -> None:
        """Move the group to a node, or restart it there, and wait until the node accepts commits."""
        await node.start_primary()
        await self.wait_until(lambda: node.state is ReplicaState.PRIMARY, description=f"{node.name} leads")

    async def promote_and_crash(self, node: Node) -> int:
        """Promote a node and cut its power before the store records the promotion. Return its new timeline."""
        self.store.rejects_promotions = True
        await node.start_primary()
        while _control_timeline(node) <= self.store.record.line:  # The control file shows it only after a checkpoint.
            await node.query("checkpoint")
        await node.power_off()
        self.store.rejects_promotions = False
        return _control_timeline(node)

    async def run_primary_alone(self) -> None:
        """Power off all standbys, and leave the primary as the only replica that is eligible to serve."""
        for node in self.nodes:
            if node is not self.primary:
                await node.power_off()
        await self.primary.start_primary()
        await self.wait_until(lambda: self.primary.state is ReplicaState.PRIMARY)

    def _is_settled(self) -> bool:
        record = self.store.record
        expected = {record.primary: ReplicaState.PRIMARY, record.partner: ReplicaState.IN_SYNC}
        return bool(record.partner) and all(
            node.state is expected.get(node.name, ReplicaState.FOLLOWING) and not node.replica.status.message
            for node in self.nodes
        )

    async def close(self) -> None:
        for node in self.nodes:
            with anyio.CancelScope(shield=True):
                await node.power_off()
            _remove_shared_memory(node.data / "postmaster.pid")
            if node.disk:
                node.disk.unmount()
        self.cgroup.remove()
        _FREE_HOST_OFFSETS.append(self.host_offset)


def _create_temp_dir(prefix: str) -> Path:
    """Create a directory that the server's user can access. It is in memory, for speed."""
    directory = Path(tempfile.mkdtemp(prefix=prefix, dir="/dev/shm"))
    directory.chmod(0o755)
    shutil.chown(directory, "postgres", "postgres")
    return directory


def major_version() -> int:
    """Return the major version of the PostgreSQL in :data:`BIN_DIR`."""
    return postgresql_versions.DEFAULT_VERSION


@cache
def _template_cluster(template: str, version: int) -> Path:
    """Return an empty cluster that is cached until the process exits. Each ``template`` has its own system ID."""
    directory = _create_temp_dir("hasys-initdb-")
    atexit.register(shutil.rmtree, directory, ignore_errors=True)
    data_dir = directory / template
    argv = ["setpriv", "--reuid=postgres", "--regid=postgres", "--clear-groups", "--"]
    argv += [
        str(postgresql_versions.bin_dir(version) / "initdb"),
        "-N",
        "-D",
        str(data_dir),
        "-U",
        "postgres",
        "-A",
        "trust",
    ]
    argv += ["--wal-segsize=1"]  # Each new timeline writes a full segment.
    environment = {"PATH": "/usr/bin:/bin", "LC_ALL": "C.UTF-8"}
    subprocess.run(argv, check=True, stdout=subprocess.DEVNULL, cwd="/", env=environment)
    return data_dir


@asynccontextmanager
async def create_environment(
    count: int = 3,
    *,
    verbose: bool = False,
    packaged: bool = False,
    plain: bool = False,
    volatile: bool = False,
    version: int = postgresql_versions.DEFAULT_VERSION,
) -> AsyncIterator[Environment]:
    """Yield an environment of ``count`` nodes, none of which runs yet.

    The first node has a cluster. With ``packaged``, so do the others, as after a package installation. With ``plain``,
    every node has a plain data directory instead of Debian's layout. ``version`` is the major version of PostgreSQL.
    With ``volatile``, the data directories are on disks that lose unsynced writes.
    """
    directory = _create_temp_dir("hasys-postgresql-")
    postgresql_versions.expose_in_this_process()
    try:
        async with anyio.create_task_group() as tasks:
            env = Environment(directory, tasks, version, verbose=verbose)
            for number in range(1, count + 1):
                node = Node(env, number)
                template = "first" if number == 1 else "others" if packaged else ""
                await (
                    to_thread.run_sync(node.create_plain_layout)
                    if plain
                    else to_thread.run_sync(node.create_debian_layout, template)
                )
                if volatile:
                    node.disk = VolatileDisk(node.directory / "data", node.directory / "disk.img")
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
    """Format a replica's status for the output of a verbose run."""
    standby = status.sync_standby and f"with {status.sync_standby}"
    return f"{status.state} line {status.timeline} {standby} {status.message}"


def _remove_shared_memory(pid_file: Path) -> None:
    """Remove the shared memory that a killed server leaves behind for the next server on the same data directory."""
    if len(lines := read_if_exists(pid_file).splitlines()) > 6 and lines[6].split():
        subprocess.run(["ipcrm", "-m", lines[6].split()[1]], check=False, stderr=subprocess.DEVNULL)


def _control_timeline(node: Node) -> int:
    control = control_data.read_control(node.cluster)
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
