"""A thousand nodes with five thousand groups, their state in etcd: what that costs, and how it fails over (no root).

    python -m bench.fleet [--nodes 1000] [--groups 5000] [--store etcd] [--seconds 30] [--json FILE]

Three stores and three servers of etcd are real processes on loopback. Every other node is added through the API, with
a certificate of its own. Their guards are simulated in a process as in ``bench/crowd.py``, their agents in another:
each has a real agent's connection, watches and cache, tells its figures, and reports at once that what it got runs.
A group has two nodes and one step. Then one node is lost, and then the leader.
"""

from __future__ import annotations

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

from bench.crowd import Guard
from bench.loopback import NAMES, Loopback, used
from bench.stores import Etcd
from hasys.api.client import Client, from_node_config, load_context
from hasys.api.schema.convert import duration
from hasys.api.schema.convert import now as wall_clock
from hasys.api.schema.kinds import Ref
from hasys.api.server.main import NICE
from hasys.cli.folders import write_member
from hasys.cli.pki import Authority
from hasys.cli.seed import Seed
from hasys.config import Member, NodeConfig
from hasys.config.members import spec_of
from hasys.config.reading import load
from hasys.lease.wire import parse_secret
from hasys.model.errors import HasysError
from hasys.reconciler.cache import Cache
from hasys.reconciler.cluster import Cluster, Report, batch
from hasys.reconciler.watching import TELL
from hasys.v1 import monitors_pb2 as mpb
from hasys.v1 import objects_pb2 as pb

PATIENCE = 300.0
"""Seconds for each step."""
BOOTS = 0.02
"""Seconds between the starts of two machines."""
TIMING = {"ttl": 15, "heartbeat": 1, "keepalive": 2, "leader_fallback": 4.5, "election_min": 5, "election_max": 7}
"""Seconds, as docs/reference/large.md recommends."""
APPLIED = 250
"""Groups of one apply; the next one follows when they run."""


# ---------------------------------------------------------------- the machines
class Agent:
    """Runs nothing, and says that all runs."""

    def __init__(self, config: NodeConfig) -> None:
        self._config, self.cache = config, Cache()
        self._news = asyncio.Event()
        self.heard = 0
        """Objects that it was told."""

    async def run(self) -> None:
        async with Client(from_node_config(self._config), lasting=True) as client, asyncio.TaskGroup() as tasks:
            cluster = Cluster(client, self._config.name)
            tasks.create_task(self._operations(cluster))
            tasks.create_task(self._tell(cluster))
            async for news in cluster.watch():
                self.cache.take(news)
                self.heard += len(news.changes)
                if self._started():
                    self._news.set()

    async def _operations(self, cluster: Cluster) -> None:
        async for _ in cluster.operations():
            pass

    def _started(self) -> dict[Ref, pb.ResourceStatus]:
        """What was assigned to this node, and is not reported yet."""
        node, found = self._config.name, {}
        for name, group in self.cache.groups.items():
            a = group.status.assignment
            for step, one in self.cache.resources(name).items() if a.node == node else ():
                if one.status.epoch != a.epoch:
                    status = pb.ResourceStatus(node=node, epoch=a.epoch, state="Running")
                    status.observed_generation = one.metadata.generation
                    found[Ref("Delay", name, step)] = status
        return found

    async def _tell(self, cluster: Cluster) -> None:
        while True:
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(max(TELL, cluster.pause)):
                    await self._news.wait()
            self._news.clear()
            figures = mpb.NodeFigures(cpu=3.0, memory=20.0, processes=100, time=wall_clock())
            with contextlib.suppress(HasysError):  # as agents do: the next one comes soon
                await cluster.report(Report(self._started(), figures=figures))


def _as_urgent_as_a_store() -> None:
    """Processors are shared among sessions, and these stand for a thousand machines."""
    os.setsid()
    with contextlib.suppress(OSError):
        Path("/proc/self/autogroup").write_text(str(NICE))


async def _agents(configs: Sequence[NodeConfig], pipe: Connection) -> None:
    _as_urgent_as_a_store()
    agents = {config.name: Agent(config) for config in configs}
    running: dict[str, asyncio.Task[None]] = {}

    def answer(order: str, name: str) -> object:
        return running[name].cancel() if order == "lose" else sum(agent.heard for agent in agents.values())

    async with asyncio.TaskGroup() as tasks:
        for name, agent in agents.items():
            running[name] = tasks.create_task(agent.run())
            await asyncio.sleep(BOOTS)
        await _obey(pipe, answer)


async def _guards(configs: Sequence[NodeConfig], pipe: Connection) -> None:
    _as_urgent_as_a_store()
    guards = {config.name: Guard(config) for config in configs}
    for guard in guards.values():
        guard.start()
        await asyncio.sleep(BOOTS)

    def answer(order: str, name: str) -> object:
        if order == "lose":
            lost = guards.pop(name)
            lost.stop()
            return len(lost.holds())
        return sum(len(g.holds()) for g in guards.values()), sum(g.given_up for g in guards.values())

    await _obey(pipe, answer)


async def _obey(pipe: Connection, answer: Callable[[str, str], object]) -> None:
    """Without a thread, which would keep a process that failed from ending and saying why."""
    asyncio.get_running_loop().add_reader(pipe, lambda: pipe.send(answer(*pipe.recv())))
    await asyncio.Event().wait()


def _machines(role: str, folder: Path, pipe: Connection) -> None:
    configs = [config for file in sorted(folder.glob("*/node.yaml")) if (config := load(file)).me.runs_groups]
    gc.set_threshold(100_000, 50, 1_000)  # a collection of one machine would stop all of them
    asyncio.run({"agents": _agents, "guards": _guards}[role](configs, pipe))


class Machines:
    """The process of all guards, or of all agents."""

    def __init__(self, role: str, folder: Path) -> None:
        processes = multiprocessing.get_context("spawn")
        self._pipe, theirs = processes.Pipe()
        self._process = processes.Process(target=_machines, args=(role, folder, theirs), daemon=True)
        self._process.start()
        theirs.close()

    async def ask(self, order: str = "count", name: str = "") -> Any:
        """Guards: groups held and given up; agents: objects heard. ``lose``: that machine falls silent."""
        self._pipe.send((order, name))
        return await asyncio.to_thread(self._pipe.recv)

    def stop(self) -> None:
        self._process.kill()
        self._process.join()


# ---------------------------------------------------------------- what is measured
async def retime(client: Client) -> None:
    (whole,) = (await client.list("Cluster")).objects
    whole.cluster.metadata.ClearField("resource_version")
    for name, value in TIMING.items():
        getattr(whole.cluster.spec.timing, name).CopyFrom(duration(value))
    await client.apply([whole])


async def add_nodes(client: Client, cluster: Loopback, count: int) -> list[str]:
    """Observers, as 'hasys member add' makes them; returns their names."""
    first, authority = load(cluster.folder / NAMES[0] / "node.yaml"), Authority.load(cluster.folder / "ca")
    secret, network = parse_secret(first.lease_secret.read_bytes()), first.me.addresses[0].split(".")[2]
    members = [Member(f"o{i}", "Observer", (f"127.{78 + i // 250}.{network}.{1 + i % 250}",)) for i in range(count)]
    for member in members:
        seed = Seed(first.cluster, first.cluster_id, (*first.members, member), "wan")
        write_member(cluster.folder / member.name, member, authority, seed, secret)
    for begin in range(0, count, 25):
        await asyncio.gather(*(client.add_member(m.name, spec_of(m)) for m in members[begin : begin + 25]))
    return [member.name for member in members]


def group(number: int, nodes: Sequence[str]) -> list[pb.Object]:
    """It prefers one node; the groups of that one have different second ones."""
    name, home = f"g{number}", number % len(nodes)
    whole, step = pb.Object(), pb.Object()
    whole.group.metadata.name = name
    whole.group.spec.nodes.add(name=nodes[home], priority=100)
    whole.group.spec.nodes.add(name=nodes[(home + 1 + number // len(nodes)) % len(nodes)], priority=50)
    step.delay.metadata.name, step.delay.metadata.group = "step", name
    step.delay.spec.duration.nanos = 1
    return [whole, step]


class Watcher:
    """A client that follows every node and group."""

    def __init__(self) -> None:
        self.cache, self._news = Cache(), asyncio.Event()

    async def run(self, client: Client) -> None:
        async for answer in client.watch(["Node", "Group"]):
            self.cache.take(batch(answer))
            self._news.set()

    async def until(self, holds: Callable[[], bool]) -> float:
        """Seconds that it took."""
        begun = time.monotonic()
        async with asyncio.timeout(PATIENCE):
            while not (self.cache.synced and holds()):
                self._news.clear()
                await asyncio.sleep(0.05)
                await self._news.wait()
        return round(time.monotonic() - begun, 2)

    def ready(self) -> int:
        return sum(node.status.state == "Ready" for node in self.cache.nodes.values())

    def runs(self, count: int) -> bool:
        return self.running() == count

    def running(self, *, without: str = "") -> int:
        statuses = (one.status for one in self.cache.groups.values())
        return sum(s.phase == "Running" and s.assignment.node != without for s in statuses)


async def at_rest(pids: dict[str, int], seconds: float) -> dict[str, object]:
    """Percent of a core, and resident megabytes."""
    before = {name: used(pid)[0] for name, pid in pids.items()}
    await asyncio.sleep(seconds)
    after = {name: used(pid) for name, pid in pids.items()}
    return {n: {"percent": round(100 * (t - before[n]) / seconds, 1), "MB": round(mb)} for n, (t, mb) in after.items()}


async def measure(cluster: Loopback, etcd: Etcd | None, options: argparse.Namespace) -> dict[str, object]:
    """Each figure is printed when it is known."""
    found: dict[str, object] = {}

    def note(what: str, figure: object) -> None:
        found[what] = figure
        print(f"{what}: {json.dumps(figure)}", flush=True)

    async with contextlib.AsyncExitStack() as stack:
        client = await stack.enter_async_context(Client(load_context(cluster.context)))
        if not options.wan:
            await retime(client)
        begun = time.monotonic()
        nodes = await add_nodes(client, cluster, options.nodes - len(NAMES))
        note("nodes added, s", round(time.monotonic() - begun, 1))
        guards, agents, watcher = Machines("guards", cluster.folder), Machines("agents", cluster.folder), Watcher()
        for end in (guards.stop, agents.stop, asyncio.create_task(watcher.run(client)).cancel):
            stack.callback(end)
        note("all started and Ready, s", await watcher.until(lambda: watcher.ready() == options.nodes))
        begun = time.monotonic()
        for first in range(0, options.groups, APPLIED):
            numbers = range(first, min(first + APPLIED, options.groups))
            await client.apply([obj for number in numbers for obj in group(number, nodes)], timeout=PATIENCE)
            await watcher.until(partial(watcher.runs, numbers.stop))
        note("all groups applied and Running, s", round(time.monotonic() - begun, 1))
        note("objects that an agent has heard by then", round(await agents.ask() / options.nodes))
        await asyncio.sleep(10)  # not measured: the leader looks whether the groups are redundant

        begun = time.monotonic()
        leader = (await client.status(timeout=PATIENCE)).cluster.leader
        note("status of everything, s", round(time.monotonic() - begun, 2))
        pids = {"leader" if name == leader else name: process.pid for name, process in cluster.processes.items()}
        pids |= {f"etcd {name}": pid for name, pid in etcd.pids().items()} if etcd is not None else {}
        note("at rest", await at_rest(pids, options.seconds))
        if etcd is not None:
            note("database of etcd, MB", round(etcd.stored() / 2**20))
        late = Watcher()
        listing = asyncio.create_task(late.run(client))
        note("a new watcher has all nodes and groups, s", await late.until(lambda: True))
        listing.cancel()

        await agents.ask("lose", nodes[0])
        note("groups of the lost node", await guards.ask("lose", nodes[0]))
        moved = await watcher.until(lambda: watcher.running(without=nodes[0]) == options.groups)
        note("a watcher sees them Running elsewhere, s", moved)
        await asyncio.sleep(5)
        _, before = await guards.ask()
        note("groups that living nodes gave up so far", before)

        cluster.processes[leader].kill()
        begun = time.monotonic()
        await client.apply(group(options.groups, nodes[1:]), timeout=PATIENCE)
        await watcher.until(lambda: watcher.running() == options.groups + 1)
        note("leader killed: a new group is Running, s", round(time.monotonic() - begun, 1))
        living = options.nodes - 1 - (leader == "w")  # a witness is its store
        await watcher.until(lambda: watcher.ready() == living)
        note("... and all living nodes are Ready, s", round(time.monotonic() - begun, 1))
        await asyncio.sleep(TIMING["ttl"] + 5)  # not measured: every lease of the old leader is over
        held, after = await guards.ask()
        note("groups given up for that", after - before)
        note("groups held in the end", held)
    return found


async def run(options: argparse.Namespace) -> dict[str, object]:
    etcd = Etcd() if options.store == "etcd" else None
    async with contextlib.AsyncExitStack() as stack:
        if etcd is not None:
            stack.push_async_callback(etcd.stop)
            await etcd.start()
        more = etcd.for_hasys() if etcd is not None else ["--profile=wan"]
        cluster = stack.enter_context(Loopback(options.profile_to, options=more, apart=True))
        return await measure(cluster, etcd, options)


def main() -> int:
    """Command line."""
    parser = argparse.ArgumentParser(description="A thousand nodes with five thousand groups.")
    parser.add_argument("--nodes", type=int, default=1_000)
    parser.add_argument("--groups", type=int, default=5_000)
    parser.add_argument("--store", choices=("etcd", "members"), default="etcd")
    parser.add_argument("--wan", action="store_true", help="the timing of profile wan, not a longer one")
    parser.add_argument("--seconds", type=float, default=30.0, help="at rest")
    parser.add_argument("--json", type=Path)
    parser.add_argument("--profile-to", type=Path)
    options = parser.parse_args()
    _, most = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (most, most))
    found = asyncio.run(run(options))
    if options.json:
        options.json.write_text(json.dumps(found, indent=1) + "\n")
    return 0


if __name__ == "__main__":
    sys.exit(main())
