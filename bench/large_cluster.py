"""Measure the cost and the failover times of a thousand nodes with five thousand groups stored in etcd.

    python -m bench.large_cluster [--nodes 1000] [--groups 5000] [--store etcd] [--seconds 30] [--json FILE]

Does not require root. Three stores and three etcd servers are real processes on loopback. Every other node is added
through the API with its own certificate. One process simulates the guards of these nodes, as in
``bench/leader_load.py``, and another simulates their agents. Each simulated agent has the connection, watches and cache
of a real agent, reports its metrics, and immediately reports its assigned resources as running.

Each group has two nodes and one resource. After measuring the idle cost, the benchmark fails one node and then the
leader.
"""

import argparse
import asyncio
import contextlib
import gc
import json
import multiprocessing
import os
import resource
import sys
import time
from collections.abc import Callable, Sequence
from functools import partial
from multiprocessing.connection import Connection
from pathlib import Path
from typing import Any

from bench.leader_load import SimulatedGuard
from bench.loopback import VOTER_NAMES, LoopbackCluster, process_usage
from bench.store_products import Etcd
from hasys.api.client import Client, from_node_config, load_context
from hasys.api.schema.kinds import Ref
from hasys.api.schema.protobuf_time_conversion import duration
from hasys.api.schema.protobuf_time_conversion import now as wall_clock
from hasys.config import Member, NodeConfig
from hasys.config.member_conversion import member_to_node_spec
from hasys.config.node_yaml_parser import load
from hasys.lease.wire import parse_secret
from hasys.linux.priority import NICE
from hasys.model.errors import HasysError
from hasys.node.certificates.pki import CertificateAuthority
from hasys.node.creation.cluster_directory import write_member_dir
from hasys.node.creation.init_validation import ClusterPlan
from hasys.reconciler.cluster.in_memory_object_cache import ObjectCache
from hasys.reconciler.cluster.store_client import AgentReport, StoreClient, to_batch
from hasys.reconciler.monitoring.monitor_manager import METRICS_INTERVAL_SECONDS
from hasys.v1 import monitors_pb2 as mpb
from hasys.v1 import objects_pb2 as pb

TIMEOUT_SECONDS = 300.0
"""The timeout of each step."""
START_INTERVAL_SECONDS = 0.02
"""The time between the starts of two simulated machines."""
TIMING_SECONDS = {
    "ttl": 15,
    "heartbeat": 1,
    "keepalive": 2,
    "leader_fallback": 4.5,
    "election_min": 5,
    "election_max": 7,
}
"""The timing that docs/advanced/large-clusters.md recommends."""
GROUPS_PER_APPLY = 250
"""The number of groups in one apply. The next apply follows when they are running."""


# ---------------------------------------------------------------- simulated nodes
class SimulatedAgent:
    """An agent that runs nothing and reports all of its assigned resources as running."""

    def __init__(self, config: NodeConfig) -> None:
        self._config, self.cache = config, ObjectCache()
        self._report_due = asyncio.Event()
        self.received_count = 0
        """The number of object changes that this agent has received."""

    async def run(self) -> None:
        async with Client(from_node_config(self._config), lasting=True) as client, asyncio.TaskGroup() as tasks:
            store = StoreClient(client, self._config.name)
            tasks.create_task(self._watch_operations(store))
            tasks.create_task(self._report_loop(store))
            async for batch in store.watch():
                self.cache.apply(batch)
                self.received_count += len(batch.changes)
                if self._pending_statuses():
                    self._report_due.set()

    async def _watch_operations(self, store: StoreClient) -> None:
        async for _ in store.watch_operations():
            pass

    def _pending_statuses(self) -> dict[Ref, pb.ResourceStatus]:
        """Return a Running status for each resource that is assigned to this node and not yet reported."""
        node, statuses = self._config.name, {}
        for name, group in self.cache.groups.items():
            assignment = group.status.assignment
            for resource_name, delay in self.cache.resources(name).items() if assignment.node == node else ():
                if delay.status.epoch != assignment.epoch:
                    status = pb.ResourceStatus(node=node, epoch=assignment.epoch, state="Running")
                    status.observed_generation = delay.metadata.generation
                    statuses[Ref("Delay", name, resource_name)] = status
        return statuses

    async def _report_loop(self, store: StoreClient) -> None:
        while True:
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(max(METRICS_INTERVAL_SECONDS, store.metrics_interval)):
                    await self._report_due.wait()
            self._report_due.clear()
            metrics = mpb.NodeFigures(cpu=3.0, memory=20.0, processes=100, time=wall_clock())
            with contextlib.suppress(HasysError):  # like a real agent; the next report follows soon
                await store.report(AgentReport(self._pending_statuses(), metrics=metrics))


def _use_store_priority() -> None:
    """Give this process its own session, with the priority of a store.

    The kernel shares CPU time among sessions, and this process stands for a thousand machines.
    """
    os.setsid()
    with contextlib.suppress(OSError):
        Path("/proc/self/autogroup").write_text(str(NICE))


async def _run_agents(configs: Sequence[NodeConfig], pipe: Connection) -> None:
    _use_store_priority()
    agents = {config.name: SimulatedAgent(config) for config in configs}
    running: dict[str, asyncio.Task[None]] = {}

    def handle_command(command: str, name: str) -> object:
        return running[name].cancel() if command == "lose" else sum(agent.received_count for agent in agents.values())

    async with asyncio.TaskGroup() as tasks:
        for name, agent in agents.items():
            running[name] = tasks.create_task(agent.run())
            await asyncio.sleep(START_INTERVAL_SECONDS)
        await _serve_commands(pipe, handle_command)


async def _run_guards(configs: Sequence[NodeConfig], pipe: Connection) -> None:
    _use_store_priority()
    guards = {config.name: SimulatedGuard(config) for config in configs}
    for guard in guards.values():
        guard.start()
        await asyncio.sleep(START_INTERVAL_SECONDS)

    def handle_command(command: str, name: str) -> object:
        if command == "lose":
            lost = guards.pop(name)
            lost.stop()
            return len(lost.held_groups())
        return sum(len(g.held_groups()) for g in guards.values()), sum(g.revocation_count for g in guards.values())

    await _serve_commands(pipe, handle_command)


async def _serve_commands(pipe: Connection, handler: Callable[[str, str], object]) -> None:
    """Answer the commands that arrive on ``pipe``, forever.

    No thread is used, because it would keep a failed process from exiting and printing its error.
    """
    asyncio.get_running_loop().add_reader(pipe, lambda: pipe.send(handler(*pipe.recv())))
    await asyncio.Event().wait()


def _run_simulator(role: str, directory: Path, pipe: Connection) -> None:
    configs = [config for file in sorted(directory.glob("*/node.yaml")) if (config := load(file)).me.runs_groups]
    gc.set_threshold(100_000, 50, 1_000)  # one collection would stall every simulated machine
    asyncio.run({"agents": _run_agents, "guards": _run_guards}[role](configs, pipe))


class SimulatorProcess:
    """A child process that simulates either all guards or all agents."""

    def __init__(self, role: str, directory: Path) -> None:
        context = multiprocessing.get_context("spawn")
        self._pipe, child_pipe = context.Pipe()
        self._process = context.Process(target=_run_simulator, args=(role, directory, child_pipe), daemon=True)
        self._process.start()
        child_pipe.close()

    async def send_command(self, command: str = "count", name: str = "") -> Any:
        """Send a command to the child process and return the response.

        For ``count``, the guards return the number of groups held and the number lost, and the agents return the number
        of object changes received. ``lose`` makes the node ``name`` unreachable.
        """
        self._pipe.send((command, name))
        return await asyncio.to_thread(self._pipe.recv)

    def stop(self) -> None:
        self._process.kill()
        self._process.join()


# ---------------------------------------------------------------- measurements
async def apply_timing(client: Client) -> None:
    """Apply ``TIMING_SECONDS`` to the cluster."""
    (obj,) = (await client.list("Cluster")).objects
    obj.cluster.metadata.ClearField("resource_version")
    for name, value in TIMING_SECONDS.items():
        getattr(obj.cluster.spec.timing, name).CopyFrom(duration(value))
    await client.apply([obj])


async def add_nodes(client: Client, cluster: LoopbackCluster, count: int) -> list[str]:
    """Add ``count`` observers in the same way as ``hasys node add``, and return their names."""
    first, ca = (
        load(cluster.directory / VOTER_NAMES[0] / "node.yaml"),
        CertificateAuthority.load(cluster.directory / "ca"),
    )
    secret, network = parse_secret(first.lease_secret.read_bytes()), first.me.addresses[0].split(".")[2]
    members = [Member(f"o{i}", "Observer", (f"127.{78 + i // 250}.{network}.{1 + i % 250}",)) for i in range(count)]
    for member in members:
        seed = ClusterPlan(first.cluster, first.cluster_id, (*first.members, member), "wan")
        write_member_dir(cluster.directory / member.name, member, ca, seed, secret)
    for begin in range(0, count, 25):
        await asyncio.gather(*(client.add_member(m.name, member_to_node_spec(m)) for m in members[begin : begin + 25]))
    return [member.name for member in members]


def make_group(number: int, nodes: Sequence[str]) -> list[pb.Object]:
    """Return a group and its single resource.

    Groups that prefer the same node have different second nodes.
    """
    name, preferred = f"g{number}", number % len(nodes)
    group, delay = pb.Object(), pb.Object()
    group.group.metadata.name = name
    group.group.spec.nodes.add(name=nodes[preferred], priority=100)
    group.group.spec.nodes.add(name=nodes[(preferred + 1 + number // len(nodes)) % len(nodes)], priority=50)
    delay.delay.metadata.name, delay.delay.metadata.group = "step", name
    delay.delay.spec.duration.nanos = 1
    return [group, delay]


class ClusterWatcher:
    """A client that watches every node and group."""

    def __init__(self) -> None:
        self.cache, self._updated = ObjectCache(), asyncio.Event()

    async def run(self, client: Client) -> None:
        async for response in client.watch(["Node", "Group"]):
            self.cache.apply(to_batch(response))
            self._updated.set()

    async def wait_until(self, condition: Callable[[], bool]) -> float:
        """Wait until the cache is synced and ``condition`` is true, and return the elapsed seconds."""
        start = time.monotonic()
        async with asyncio.timeout(TIMEOUT_SECONDS):
            while not (self.cache.synced and condition()):
                self._updated.clear()
                await asyncio.sleep(0.05)
                await self._updated.wait()
        return round(time.monotonic() - start, 2)

    def count_ready(self) -> int:
        return sum(node.status.state == "Ready" for node in self.cache.nodes.values())

    def has_running(self, count: int) -> bool:
        return self.count_running() == count

    def count_running(self, *, without: str = "") -> int:
        statuses = (group.status for group in self.cache.groups.values())
        return sum(s.phase == "Running" and s.assignment.node != without for s in statuses)


async def measure_idle_cost(pids: dict[str, int], seconds: float) -> dict[str, object]:
    """Return the CPU use, as a percentage of one core, and the resident megabytes of each process."""
    before = {name: process_usage(pid)[0] for name, pid in pids.items()}
    await asyncio.sleep(seconds)
    after = {name: process_usage(pid) for name, pid in pids.items()}
    return {n: {"percent": round(100 * (t - before[n]) / seconds, 1), "MB": round(mb)} for n, (t, mb) in after.items()}


async def measure(cluster: LoopbackCluster, etcd: Etcd | None, options: argparse.Namespace) -> dict[str, object]:
    """Run all measurements and return the results. Each result is also printed as soon as it is known."""
    results: dict[str, object] = {}

    def record(label: str, value: object) -> None:
        results[label] = value
        print(f"{label}: {json.dumps(value)}", flush=True)

    async with contextlib.AsyncExitStack() as stack:
        client = await stack.enter_async_context(Client(load_context(cluster.context)))
        if not options.wan:
            await apply_timing(client)
        start = time.monotonic()
        nodes = await add_nodes(client, cluster, options.nodes - len(VOTER_NAMES))
        record("nodes added, s", round(time.monotonic() - start, 1))
        guards, agents, watcher = (
            SimulatorProcess("guards", cluster.directory),
            SimulatorProcess("agents", cluster.directory),
            ClusterWatcher(),
        )
        for cleanup in (guards.stop, agents.stop, asyncio.create_task(watcher.run(client)).cancel):
            stack.callback(cleanup)
        record("all started and Ready, s", await watcher.wait_until(lambda: watcher.count_ready() == options.nodes))
        start = time.monotonic()
        for first in range(0, options.groups, GROUPS_PER_APPLY):
            numbers = range(first, min(first + GROUPS_PER_APPLY, options.groups))
            await client.apply(
                [obj for number in numbers for obj in make_group(number, nodes)], timeout=TIMEOUT_SECONDS
            )
            await watcher.wait_until(partial(watcher.has_running, numbers.stop))
        record("all groups applied and Running, s", round(time.monotonic() - start, 1))
        record("objects that an agent has received by then", round(await agents.send_command() / options.nodes))
        await asyncio.sleep(10)  # not measured; the leader checks group redundancy

        start = time.monotonic()
        leader = (await client.status(timeout=TIMEOUT_SECONDS)).cluster.leader
        record("status of everything, s", round(time.monotonic() - start, 2))
        pids = {"leader" if name == leader else name: process.pid for name, process in cluster.processes.items()}
        pids |= {f"etcd {name}": pid for name, pid in etcd.pids().items()} if etcd is not None else {}
        record("at rest", await measure_idle_cost(pids, options.seconds))
        if etcd is not None:
            record("database of etcd, MB", round(etcd.database_bytes() / 2**20))
        new_watcher = ClusterWatcher()
        listing = asyncio.create_task(new_watcher.run(client))
        record("a new watcher has all nodes and groups, s", await new_watcher.wait_until(lambda: True))
        listing.cancel()

        await agents.send_command("lose", nodes[0])
        record("groups of the lost node", await guards.send_command("lose", nodes[0]))
        failover_seconds = await watcher.wait_until(lambda: watcher.count_running(without=nodes[0]) == options.groups)
        record("a watcher sees them Running elsewhere, s", failover_seconds)
        await asyncio.sleep(5)
        _, lost_before = await guards.send_command()
        record("groups that living nodes gave up so far", lost_before)

        cluster.processes[leader].kill()
        start = time.monotonic()
        await client.apply(make_group(options.groups, nodes[1:]), timeout=TIMEOUT_SECONDS)
        await watcher.wait_until(lambda: watcher.count_running() == options.groups + 1)
        record("leader killed: a new group is Running, s", round(time.monotonic() - start, 1))
        live_nodes = options.nodes - 1 - (leader == "w")  # a witness consists of its store alone
        await watcher.wait_until(lambda: watcher.count_ready() == live_nodes)
        record("... and all living nodes are Ready, s", round(time.monotonic() - start, 1))
        await asyncio.sleep(TIMING_SECONDS["ttl"] + 5)  # not measured; the old leader's leases expire
        held, lost_after = await guards.send_command()
        record("groups given up for that", lost_after - lost_before)
        record("groups held in the end", held)
    return results


async def run(options: argparse.Namespace) -> dict[str, object]:
    etcd = Etcd() if options.store == "etcd" else None
    async with contextlib.AsyncExitStack() as stack:
        if etcd is not None:
            stack.push_async_callback(etcd.stop)
            await etcd.start()
        init_options = etcd.hasys_init_options() if etcd is not None else ["--profile=wan"]
        cluster = stack.enter_context(
            LoopbackCluster(options.profile_to, init_options=init_options, separate_sessions=True)
        )
        return await measure(cluster, etcd, options)


def main() -> int:
    """Parse the command line and run the benchmark."""
    parser = argparse.ArgumentParser(description="A thousand nodes with five thousand groups.")
    parser.add_argument("--nodes", type=int, default=1_000)
    parser.add_argument("--groups", type=int, default=5_000)
    parser.add_argument("--store", choices=("etcd", "members"), default="etcd")
    parser.add_argument("--wan", action="store_true", help="the timing of profile wan, not a longer one")
    parser.add_argument("--seconds", type=float, default=30.0, help="at rest")
    parser.add_argument("--json", type=Path)
    parser.add_argument("--profile-to", type=Path)
    options = parser.parse_args()
    _, hard_limit = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (hard_limit, hard_limit))
    results = asyncio.run(run(options))
    if options.json:
        options.json.write_text(json.dumps(results, indent=1) + "\n")
    return 0


if __name__ == "__main__":
    sys.exit(main())
