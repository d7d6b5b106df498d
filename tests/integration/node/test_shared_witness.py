"""Test a real shared witness on loopback. The two nodes of each cluster are real stores in the test's event loop."""

import asyncio
import fcntl
import os
import shutil
import signal
import subprocess
import sys
from collections.abc import AsyncIterator, Callable
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

import pytest

from hasys.api.client import Client, load_context
from hasys.api.schema import max_supported_cluster_level
from hasys.config import Member
from hasys.config.node_yaml_parser import load
from hasys.model.errors import Refused
from hasys.node.creation.cluster_directory import write_cluster_directories
from hasys.node.creation.init_validation import plan_cluster
from hasys.node.shared_witness import registry as states
from hasys.node.shared_witness import service
from hasys.node.shared_witness.registry import ClusterStatus, Registry
from hasys.node.shared_witness.supervisor import QUOTA_BYTES
from hasys.store.main import Store, run_components
from hasys.v1 import objects_pb2 as pb
from hasys.v1 import store_pb2
from tests.support.messages import pattern
from tests.support.ports import free_ports

pytestmark = [pytest.mark.anyio, pytest.mark.slow, pytest.mark.timeout(300)]

TIMEOUT_SECONDS = 90.0


async def until(condition: Callable[[], object]) -> None:
    async with asyncio.timeout(TIMEOUT_SECONDS):
        while not condition():  # noqa: ASYNC110  # The state is in another process.
            await asyncio.sleep(0.05)


class Cluster:
    """A cluster whose witness is on the shared ports."""

    def __init__(self, directory: Path, witness: Member) -> None:
        self.name, self.directory = directory.name, directory
        nodes = [Member(name, "Voter", ("127.0.0.1",), *free_ports(3)) for name in ("n1", "n2")]
        write_cluster_directories(plan_cluster(self.name, [*nodes, witness], "default"), directory)
        for name in ("n1", "n2", "w"):
            with (directory / name / "node.yaml").open("a") as file:
                file.write(f"runDir: {directory / name / 'run'}\n")
        self.witness = load(directory / "w")
        self.stores: dict[str, Store] = {}
        self._running: dict[str, tuple[asyncio.Event, asyncio.Task[None]]] = {}

    def start(self, name: str) -> None:
        self.stores[name], stop = Store(load(self.directory / name)), asyncio.Event()
        self._running[name] = stop, asyncio.create_task(run_components(self.stores[name], stop))

    async def stop(self, name: str) -> None:
        stop, task = self._running.pop(name)
        del self.stores[name]
        stop.set()
        await task

    async def write(self, events: int = 1, size: int = 1) -> None:
        """Commit events through the first running node."""
        engine = next(iter(self.stores.values())).engine
        await until(lambda: engine.status().quorum)
        mutations = [store_pb2.Mutation(record=pb.Event(reason="Test", message="x" * size))] * events
        await engine.propose(store_pb2.Command(mutations=mutations).SerializeToString(), timeout=TIMEOUT_SECONDS)


class Machine:
    """The shared witness and its clusters."""

    def __init__(self, directory: Path) -> None:
        self.registry, self.clusters = Registry(), list[Cluster]()
        self._directory, self._witness = directory, Member("w", "Witness", ("127.0.0.2",), *free_ports(3))
        self.process: subprocess.Popen[bytes] | None = None

    def start(self) -> None:
        self.process = subprocess.Popen([sys.executable, "-P", "-m", "hasys", "witness", "serve"])

    async def stop(self) -> None:
        assert self.process is not None
        self.process.terminate()
        assert await asyncio.to_thread(self.process.wait, TIMEOUT_SECONDS) == 0

    def add(self, name: str) -> Cluster:
        self.clusters.append(cluster := Cluster(self._directory / name, self._witness))
        self.registry.add(cluster.witness)
        cluster.start("n1")
        cluster.start("n2")
        return cluster

    def status(self, cluster: Cluster) -> ClusterStatus:
        return self.registry.published().get(cluster.name, ClusterStatus())

    def starts(self, cluster: Cluster) -> int:
        """Return how many times the cluster's store has been started."""
        return (cluster.witness.run_dir / "store.log").read_text().count("serving as w")

    async def wait_for(self, state: str, *clusters: Cluster) -> None:
        await until(lambda: all(self.status(cluster).state == state for cluster in clusters))


@pytest.fixture
async def machine(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[Machine]:
    monkeypatch.setenv(states.DIRECTORY_VARIABLE, str(tmp_path / "witness.d"))
    machine = Machine(tmp_path)
    machine.start()
    try:
        yield machine
    finally:
        print(machine.registry.statuses())
        await machine.stop()
        await asyncio.gather(*(c.stop(name) for c in machine.clusters for name in list(c.stores)))


async def test_clusters_share_ports_and_come_and_go_without_affecting_each_other(machine: Machine) -> None:
    shop, mail = machine.add("shop"), machine.add("mail")
    await machine.wait_for(states.READY, shop, mail)
    assert machine.status(shop).pid == machine.status(mail).pid

    await shop.stop("n1")  # From here on, every write of shop needs the vote of the witness.
    await machine.wait_for(states.DEGRADED, shop)
    erp = machine.add("erp")
    await asyncio.to_thread(service.unregister, "mail", mail.directory, lambda _: None)
    await machine.wait_for(states.READY, erp)
    await until(lambda: machine.status(shop).leader == "n2")
    await shop.write()

    assert [status.name for status in machine.registry.statuses()] == ["erp", "shop"]
    assert machine.starts(shop) == 1


async def test_restart_serves_healthy_clusters_beside_damaged_and_restored_ones(machine: Machine) -> None:
    healthy, damaged, restored, unreadable = map(machine.add, ("healthy", "damaged", "restored", "unreadable"))
    await machine.wait_for(states.READY, *machine.clusters)
    shutil.copytree(restored.witness.data_dir, restored.directory / "backup")
    await machine.stop()
    (damaged.witness.data_dir / "journal").write_bytes(b"garbage" * 100)
    shutil.copytree(restored.directory / "backup", restored.witness.data_dir, dirs_exist_ok=True)
    unreadable.witness.path.write_text("{")
    await asyncio.gather(*(cluster.stop("n1") for cluster in (healthy, damaged, restored)))

    machine.start()

    await machine.wait_for(states.DEGRADED, healthy)
    await machine.wait_for(states.FAILED, unreadable)
    await machine.wait_for(states.JOINING, damaged, restored)
    await until(lambda: all(not c.stores["n2"].engine.status().quorum for c in (damaged, restored)))
    assert (restored.witness.data_dir / "journal.restored").exists()
    damaged.start("n1")
    restored.start("n1")
    await machine.wait_for(states.READY, damaged, restored)


@pytest.mark.deep
async def test_witness_serves_the_api_of_each_cluster_but_not_its_inventory(machine: Machine) -> None:
    await machine.wait_for(states.READY, machine.add("shop"), machine.add("mail"))
    for cluster in machine.clusters:
        context = load_context(cluster.directory / "client" / "client.yaml")
        async with Client(replace(context, servers=cluster.witness.me.api_endpoints, patience=None)) as client:
            assert (await client.status()).cluster.name == cluster.name
            with pytest.raises(Refused, match=pattern("api.inventory_of_shared_witness", node="w")):
                await client.inventory("w")


@pytest.mark.deep
async def test_witness_returns_the_leadership_to_a_node(machine: Machine) -> None:
    shop = machine.add("shop")
    await machine.wait_for(states.READY, shop)
    await until(lambda: machine.status(shop).leader in shop.stores)
    await shop.stores[machine.status(shop).leader].engine.transfer_leadership("w")
    await until(lambda: "Leader in term" in (shop.witness.run_dir / "store.log").read_text())
    await until(lambda: any(store.engine.leadership_proof() for store in shop.stores.values()))


@pytest.mark.deep
async def test_cluster_over_its_quota_moves_to_its_own_process(machine: Machine) -> None:
    small, large = machine.add("small"), machine.add("large")
    await machine.wait_for(states.READY, small, large)
    await until(lambda: machine.status(large).leader in large.stores)
    shared = machine.status(small).pid

    for _ in range(5):
        await large.write(events=150, size=7000)

    await until(lambda: (s := machine.status(large)).pid not in (0, shared) and s.state_bytes > QUOTA_BYTES)
    assert (machine.status(small).pid, machine.starts(small)) == (shared, 1)


_BLOCKING_OPEN = """
import fcntl, sys

def wait_for_lock(event, arguments):
    if event == "open" and str(arguments[0]).endswith({key!r}):
        with open({lock!r}) as lock:
            fcntl.flock(lock, fcntl.LOCK_SH)

sys.addaudithook(wait_for_lock)
"""


@pytest.fixture
def key_lock(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """While this file is locked, new processes block when they open a key of "stuck", as on a hung file system."""
    (lock := tmp_path / "hook/lock").parent.mkdir()
    lock.touch()
    script = _BLOCKING_OPEN.format(key="/stuck/w/node.key", lock=str(lock))
    lock.with_name("sitecustomize.py").write_text(script)
    monkeypatch.setenv("PYTHONPATH", str(lock.parent), prepend=os.pathsep)
    return lock


@pytest.mark.deep
async def test_store_that_blocks_is_reported_as_hung_while_its_neighbor_votes(key_lock: Path, machine: Machine) -> None:
    shop, stuck = machine.add("shop"), machine.add("stuck")
    await machine.wait_for(states.READY, shop, stuck)
    with key_lock.open() as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        machine.registry.write_link("stuck", stuck.witness.path)
        await shop.stop("n1")

        await machine.wait_for(states.HUNG, stuck)

        await shop.write()
    await machine.wait_for(states.READY, stuck)
    assert machine.status(stuck).pid != machine.status(shop).pid
    assert machine.starts(shop) == 1


@pytest.mark.deep
async def test_frozen_worker_is_replaced_and_split_when_it_fails_again(machine: Machine) -> None:
    shop, mail = machine.add("shop"), machine.add("mail")
    await machine.wait_for(states.READY, shop, mail)
    for signum, processes in ((signal.SIGSTOP, 1), (signal.SIGKILL, 2)):
        old = machine.status(shop).pid
        with suppress(ProcessLookupError):
            os.kill(old, signum)
        await until(lambda: not {machine.status(c).pid for c in (shop, mail)} & {0, old})  # noqa: B023
        await machine.wait_for(states.READY, shop, mail)
        assert len({machine.status(cluster).pid for cluster in (shop, mail)}) == processes


@pytest.mark.deep
async def test_cluster_of_a_later_version_fails_alone(machine: Machine, monkeypatch: pytest.MonkeyPatch) -> None:
    shop, later = machine.add("shop"), machine.add("later")
    await machine.wait_for(states.READY, shop, later)
    store = later.stores["n1"]
    await until(store.machine.cluster)
    monkeypatch.setattr(max_supported_cluster_level, "LEVEL", 999)  # Only the nodes run in this process.
    changed = pb.Object(cluster=store.machine.cluster())
    changed.cluster.status.level = 999
    command = store_pb2.Command(mutations=[store_pb2.Mutation(put_status=changed)])
    await store.engine.propose(command.SerializeToString(), timeout=TIMEOUT_SECONDS)

    await until(lambda: machine.status(later).state == states.FAILED and "999" in machine.status(later).message)

    await shop.stop("n1")
    await shop.write()
    assert machine.starts(shop) == 1
