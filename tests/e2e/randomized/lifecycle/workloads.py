"""One group for each kind of data. Each starts from data that existed before hasys, and has a client that writes."""

import json
import shutil
import sys
from abc import ABC, abstractmethod
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any, ClassVar

from hasys.lab import database
from hasys.lab.cluster import group_of
from hasys.lab.feed import Status
from hasys.lab.machine import Machine
from hasys.lab.shell import LabError, run, until
from tests.e2e.randomized.lifecycle import client, fileserver
from tests.e2e.randomized.lifecycle.topologies import DR_NODE, Topology
from tests.support.lab import disks
from tests.support.lab.instrumented import Cluster
from tests.support.promotable.products import Redis
from tests.support.promotable.service import PromotableService

INITIAL = range(1, 301)
"""The numbers that each service holds before hasys manages it."""
NUMBERS_PER_WRITER = 10**9


@dataclass(frozen=True, slots=True)
class Write:
    """An acknowledged write, with wall-clock times."""

    requested: float
    acknowledged: float


def recent_acknowledgements(log: Path) -> list[float]:
    """Return the times at the end of a client's log, which cover five minutes or more."""
    return [float(line.split()[2]) for line in _last_lines(log, 128 << 10)]


def _last_lines(log: Path, size: int) -> list[bytes]:
    """Return the complete lines within the last ``size`` bytes."""
    with log.open("rb") as file:
        is_cut = file.seek(max(0, log.stat().st_size - size)) > 0
        return file.read().split(b"\n")[is_cut:-1]


class Workload(ABC):
    """A group, its data, and the record of the writes that were acknowledged to its clients."""

    name: str
    """The name of the group."""
    host: int
    """The last part of its virtual IP. At a DR site it is ten higher."""
    program: str
    """The main process of the service, as a role for ``Machine.processes``."""
    is_replicated = True
    is_lossless = True
    """If False, a fault may lose the writes around it, and no quarantine keeps what a command gives up."""
    is_tracked = True
    """Whether the lab can observe which nodes use the program and the disk of this workload."""
    stall_seconds = 0.0
    """The time for which writes may wait for a lost replica. The availability report does not count it as downtime."""

    def __init__(self, cluster: Cluster, topology: Topology) -> None:
        self.cluster, self.topology = cluster, topology
        self.nodes = cluster.nodes if self.is_replicated else ("n1", "n2")
        self.addresses = {"home": f"10.77.0.{self.host}"}
        if DR_NODE in self.nodes:
            self.addresses["dr"] = f"10.77.0.{self.host + 10}"
        self.offline_writes: set[int] = set()
        """Numbers that a user stored on a node while hasys was not running there."""
        self._logs = {site: cluster.lab.record.data / f"acknowledged-{self.name}-{site}" for site in self.addresses}

    @abstractmethod
    def prepare(self) -> None:
        """Install the service on the nodes, with the numbers of :data:`INITIAL` on n1."""

    @abstractmethod
    def resources(self, first_replica: str) -> list[dict[str, Any]]:
        """Return the objects of the group apart from its addresses. The service is called ``service``."""

    @abstractmethod
    def url(self, address: str) -> str:
        """Return the URL at which :mod:`client` reaches the service."""

    @abstractmethod
    def read_export(self, machine: Machine, export: Path) -> set[int]:
        """Return the numbers in an exported quarantine entry, read as an administrator would."""

    def replicas(self, status: Status) -> dict[str, str]:
        """Return the state of each node's replica."""
        resources = group_of(status, self.name)["resources"]
        return {replica["node"]: replica["state"] for resource in resources for replica in resource.get("copies", ())}

    def repair(self, status: Status) -> Sequence[str]:
        """Return the arguments of the command that the manual gives for the present state of the data, if any."""
        return ()

    def manifest(self, first_replica: str = "n1") -> str:
        nodes = [{"name": name, "priority": 100 - 40 * rank} for rank, name in enumerate(self.nodes)]
        if self.topology.name == "three-sites":
            nodes = [{**node, "takeover": "Auto"} for node in nodes]
        objects = [
            {"apiVersion": "hasys/v1", "kind": "Group", "metadata": {"name": self.name}, "spec": {"nodes": nodes}}
        ]
        objects += self.resources(first_replica)
        for site, address in self.addresses.items():
            site_nodes = [name for name in self.nodes if (name == DR_NODE) == (site == "dr")]
            spec = {"address": f"{address}/24", "interface": "eth0", "nodes": site_nodes, "after": ["service"]}
            objects.append(self._object("VirtualIP", f"ip-{site}", spec))
        return "".join(f"---\n{json.dumps(obj)}\n" for obj in objects)

    def start_clients(self) -> None:
        for index, (site, address) in enumerate(self.addresses.items(), start=1):
            self.start_client(self._logs[site], address, index)

    def start_client(self, log: Path, address: str, index: int = 1) -> None:
        log.touch()
        arguments = ("write", str(log), str(index * NUMBERS_PER_WRITER), self.url(address))
        self.cluster.lab.client.spawn(sys.executable, "-P", client.__file__, *arguments)

    def install_unclustered(self, machine: Machine) -> Sequence[str]:
        """Install the service on a server without hasys, and return the command that runs it."""
        raise LabError(f"the workload {self.name} has no control")

    def acknowledgements(self) -> list[float]:
        """Return the times of the recent acknowledgements at all sites, in order."""
        return sorted(moment for log in self._logs.values() for moment in recent_acknowledgements(log))

    def writes(self, site: str | None = None) -> dict[int, Write]:
        """Return the acknowledged writes of the client of one site, or of all clients."""
        logs = self._logs.values() if site is None else [self._logs[site]]
        lines = (line.split() for log in logs for line in log.read_text().split("\n")[:-1])
        return {int(number): Write(float(requested), float(acknowledged)) for number, requested, acknowledged in lines}

    def serving_sites(self, since: float) -> list[str]:
        """Return the sites at which a write that was requested after ``since`` has been acknowledged."""
        latest = ((site, line) for site, log in self._logs.items() for line in _last_lines(log, 256)[-1:])
        return [site for site, line in latest if float(line.split()[1]) > since]

    def served(self, site: str) -> set[int] | None:
        """Return the numbers that a client reads at a site, or None if the service does not answer."""
        try:
            url = self.url(self.addresses[site])
            return {*map(int, self.cluster.lab.client.run(sys.executable, "-P", client.__file__, "read", url).split())}
        except LabError:
            return None

    def _reported_states(self, kind: str) -> dict[str, str]:
        with suppress(LabError, LookupError):
            resource = json.loads(self.cluster.hasys("config", "get", f"{kind}/service", "-g", self.name, "-o", "json"))
            return {node: replica["state"] for node, replica in resource["status"]["copies"].items()}
        return {}

    def _object(self, kind: str, name: str, spec: Mapping[str, Any]) -> dict[str, Any]:
        return {"apiVersion": "hasys/v1", "kind": kind, "metadata": {"name": name, "group": self.name}, "spec": spec}


class _Files(Workload):
    """A file server on some kind of storage."""

    path: str
    program = fileserver.__file__
    arguments: tuple[str, ...] = ()
    stop_timeout = "2s"

    def install_unclustered(self, machine: Machine) -> Sequence[str]:
        machine.run("mkdir", str(machine.disk / self.name))
        return sys.executable, "-IS", self.program, str(machine.disk / self.name), str(7000 + self.host)

    def url(self, address: str) -> str:
        return f"files://{address}:{7000 + self.host}"

    def read_export(self, machine: Machine, export: Path) -> set[int]:
        return fileserver.stored_numbers(machine.root / export.relative_to("/"))

    def _service(self) -> dict[str, Any]:
        command = [sys.executable, "-IS", fileserver.__file__, self.path, str(7000 + self.host), *self.arguments]
        spec = {"after": ["data"], "run": {"command": command, "stopTimeout": self.stop_timeout}}
        spec["restart"] = {"startTime": "300ms"}
        return self._object("Application", "service", spec)

    @staticmethod
    def _fill(directory: Path) -> None:
        for block in {number // fileserver.NUMBERS_PER_FILE for number in INITIAL}:
            numbers = (number for number in INITIAL if number // fileserver.NUMBERS_PER_FILE == block)
            (directory / f"journal.{block}").write_text("".join(f"{number}\n" for number in numbers))


class Directory(_Files):
    """A file server on a replicated directory."""

    name, host, path = "directory", 101, "/srv"
    options: ClassVar[dict[str, str]] = {}

    def prepare(self) -> None:
        for machine in map(self.cluster.machine, self.nodes):
            self.on_disk(machine.name).mkdir()
            machine.devices[self.path] = str(self.on_disk(machine.name))
            machine.run("mount", "--bind", str(self.on_disk(machine.name)), self.path)
        self._fill(self.on_disk("n1"))

    def resources(self, first_replica: str) -> list[dict[str, Any]]:
        spec = {"path": self.path, "firstCopy": first_replica, **self.options}
        spec |= {"bothMayWrite": True} if self.topology.name == "alone-allowed" else {}
        return [self._object("ReplicatedDirectory", "data", spec), self._service()]

    def on_disk(self, node: str) -> Path:
        """Return the replica of a node as a program sees it after a boot, before hasys has started."""
        return self.cluster.machine(node).disk / "srv"


class WriteBackDirectory(Directory):
    """The same in write-back mode. It takes the place of :class:`Directory`."""

    options: ClassVar[dict[str, str]] = {"writeMode": "WriteBack"}


class Cache(Directory):
    """A server that saves its numbers to a replicated directory only when it is stopped."""

    name, host = "cache", 106
    arguments, stop_timeout = ("--cache",), "30s"

    def prepare(self) -> None:
        self.path = str(self.cluster.lab.record.data / self.name)
        Path(self.path).mkdir()
        super().prepare()

    def on_disk(self, node: str) -> Path:
        return self.cluster.machine(node).disk / self.name


class SharedDisk(_Files):
    """A file server on a shared disk."""

    name, host, is_replicated = "disk", 102, False

    def prepare(self) -> None:
        data = self.cluster.lab.record.data
        self.path = str(data / "shared")
        self._disk = disks.SharedDisk(data / "disk.img")
        self.cluster.lab.on_close(self._disk.close)
        Path(self.path).mkdir()
        run("mount", self._disk.device, self.path)
        try:
            self._fill(Path(self.path))
        finally:
            run("umount", self.path)

    def resources(self, first_replica: str) -> list[dict[str, Any]]:
        spec = {"device": self._disk.device, "mountPoint": self.path, "killAfter": "1s"}
        return [self._object("SharedDisk", "data", spec), self._service()]


class Volume(_Files):
    """A DRBD volume. It needs guests as nodes; see tests/e2e/vm/lifecycle.py."""

    name, host, path = "volume", 104, "/srv/volume"
    is_tracked = False
    stall_seconds = 4.0  # The ping interval and the ping timeout of DRBD.

    def prepare(self) -> None:
        self.cluster.hasys(
            "data",
            "volume",
            "create",
            "data",
            "-g",
            self.name,
            "--mount",
            self.path,
            "--disk",
            "/dev/vdb",
            "--allow-shared-network",
            timeout=300,
        )
        active = self.cluster.machine(self.cluster.wait_running(self.name, timeout=300))
        active.run("sh", "-c", f"seq {INITIAL[0]} {INITIAL[-1]} >{self.path}/journal.initial && sync")

    def resources(self, first_replica: str) -> list[dict[str, Any]]:
        return [self._service()]

    def replicas(self, status: Status) -> dict[str, str]:
        replicas = json.loads(self.cluster.hasys("config", "get", "group", self.name, "-o", "json"))["status"].get(
            "copies", {}
        )
        partner = replicas.get("data", {}).get("partner")
        return {group_of(status, self.name)["active"]: "Primary", **({partner: "InStep"} if partner else {})}

    def repair(self, status: Status) -> Sequence[str]:
        group = group_of(status, self.name)
        is_split = any("cs:StandAlone" in self.cluster.machine(node).run("cat", "/proc/drbd") for node in self.nodes)
        if not (is_split and group["active"]):
            return ()
        return (
            "data",
            "volume",
            "resolve",
            "data",
            "--victim",
            next(node for node in self.nodes if node != group["active"]),
        )

    def write_manually(self, machine: Machine, number: int) -> None:
        """Promote the replica of a node that is cut off, and store a number in it."""
        promote = "drbdadm disconnect --force data; drbdadm primary --force data"
        store = f"mount /dev/drbd0 {self.path}; echo {number} >{self.path}/journal.{number}; umount {self.path}"
        machine.run("sh", "-ec", f"{promote}; mkdir -p {self.path}; {store}; drbdadm secondary data")

    def read_export(self, machine: Machine, export: Path) -> set[int]:
        mount = f"modprobe loop; mkdir -p /run/image; mount -o loop $(find {export} -type f) /run/image"
        numbers = machine.run("sh", "-ec", f"{mount}; cat /run/image/journal.*; umount /run/image")
        return {int(word) for word in numbers.split() if word.isdigit()}


class PostgreSQL(Workload):
    """A PostgreSQL server with streaming replication."""

    name, host, program = "postgresql", 103, "postgres"
    is_tracked = False  # Its server runs on every node.

    def replicas(self, status: Status) -> dict[str, str]:
        return self._reported_states("postgresql")

    def prepare(self) -> None:
        for name in self.nodes:
            database.install(self.cluster.machine(name), starts=name == "n1")
        self._create_table(self.cluster.machine("n1"))

    def install_unclustered(self, machine: Machine) -> Sequence[str]:
        version = database.version()
        settings = f"/etc/postgresql/{version}/main"
        database.install(machine)
        self._create_table(machine)
        machine.run("tee", "-a", f"{settings}/pg_hba.conf", feed="host all all 10.77.0.0/24 scram-sha-256\n")
        self.control(machine, "stop")
        return (
            "setpriv", "--reuid=postgres", "--regid=postgres", "--init-groups", "env", "-C", "/",
            str(database.PROGRAMS / version / "bin" / "postgres"), "-D", settings, "-h", "*", "-k", "",
        )  # fmt: skip

    def _create_table(self, machine: Machine) -> None:
        self.sql(
            machine,
            "alter role postgres password 'lab'; create table journal (n bigint primary key);"
            f" insert into journal select generate_series({INITIAL[0]}, {INITIAL[-1]})",
        )

    def resources(self, first_replica: str) -> list[dict[str, Any]]:
        spec = {"cluster": f"{database.version()}/main", "firstCopy": first_replica, "clients": ["10.77.0.0/24"]}
        return [self._object("PostgreSQL", "service", spec)]

    def url(self, address: str) -> str:
        return f"postgresql://postgres:lab@{address}/postgres"

    def read_export(self, machine: Machine, export: Path) -> set[int]:
        """Return the numbers in an exported database.

        An entry without a data directory holds only WAL, with commits that were never acknowledged to a client.
        """
        if not (machine.root / export.relative_to("/") / "data" / "PG_VERSION").exists():
            return set()
        control = (str(database.PROGRAMS / database.version() / "bin" / "pg_ctl"), "-D", str(export / "data"), "-s")
        self.as_postgres(machine, *control, "-l", str(export / "data" / "log.txt"), "-o", f"-k {export}/data", "start")
        socket = ("-h", f"{export}/data", "-p", "55432")

        def is_ready() -> bool:
            with suppress(LabError):  # pg_ctl returns while the data of a standby still replays its WAL.
                return bool(self.as_postgres(machine, "pg_isready", *socket))
            return False

        try:
            until(is_ready, 60, "the exported database to finish its recovery", every=0.2)
            return {*map(int, self.sql(machine, "select n from journal", *socket).split())}
        finally:
            self.as_postgres(machine, *control, "-m", "immediate", "stop")

    def control(self, machine: Machine, action: str) -> None:
        """Start, promote or stop the server of a node with pg_ctl, because hasys has disabled Debian's wrapper."""
        version = database.version()
        data, settings = f"/var/lib/postgresql/{version}/main", f"/etc/postgresql/{version}/main/postgresql.conf"
        options = ("-s", "-D", data, "-l", "/var/log/postgresql/by-hand.log", "-o", f"-c config_file={settings}")
        self.as_postgres(machine, str(database.PROGRAMS / version / "bin" / "pg_ctl"), *options, action)

    def sql(self, machine: Machine, statement: str, *options: str) -> str:
        return self.as_postgres(machine, "psql", "-qXtA", "-v", "ON_ERROR_STOP=1", *options, "-c", statement)

    @staticmethod
    def as_postgres(machine: Machine, *argv: str) -> str:
        return machine.run("runuser", "-u", "postgres", "--", "env", "-C", "/", *argv, timeout=120)


class Promotable(Workload):
    """Redis under its promotable OCF agent, which replicates asynchronously."""

    name, host, program = "promotable", 105, "redis-server"
    is_tracked = is_lossless = False

    def prepare(self) -> None:
        PromotableService(self.cluster, Redis(syncs_each_write=True)).install()
        words = ("SADD", "numbers", *map(str, INITIAL))
        log = Path(self.cluster.machine("n1").devices["/var/lib/redis"], "appendonly.aof")
        log.write_text(f"*{len(words)}\r\n" + "".join(f"${len(word)}\r\n{word}\r\n" for word in words))
        shutil.chown(log, Redis.user, Redis.user)

    def resources(self, first_replica: str) -> list[dict[str, Any]]:
        spec = {"agent": "ocf:heartbeat:redis", "promotable": True, "checkInterval": "5s"}
        return [self._object("OcfResource", "service", spec)]

    def url(self, address: str) -> str:
        return f"redis://{address}:6379"

    def replicas(self, status: Status) -> dict[str, str]:
        return self._reported_states("ocf")

    def read_export(self, machine: Machine, export: Path) -> set[int]:
        raise AssertionError(f"hasys cannot quarantine the data of a promotable resource, but has exported {export}")


WORKLOADS: dict[str, type[Workload]] = {kind.name: kind for kind in (PostgreSQL, Directory, SharedDisk, Promotable)}
VARIANTS: dict[str, type[Workload]] = {"write-back": WriteBackDirectory, Cache.name: Cache}
"""The workloads that run only on request. The first replaces another, and only the administrator checks the second."""


def is_supported(workload: str, topology: Topology, *, in_episodes: bool = False) -> bool:
    """Return False for the workloads that need a third vote or, in the steps, a tiebreaker if the topology has none."""
    is_safe_pair = in_episodes and topology.name != "alone-allowed"  # That policy refuses PostgreSQL.
    needs = {Promotable.name: topology.witness, PostgreSQL.name: topology.tiebreaker or is_safe_pair}
    return bool(needs.get(workload, True))
