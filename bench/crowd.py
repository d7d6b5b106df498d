"""A hundred nodes of which three vote: what the leader's store costs (no root).

    python -m bench.crowd [--nodes 100] [--groups 100] [--farms 0] [--seconds 30] [--json FILE] [--profile-to DIR]

The stores of two nodes and a witness are real processes on loopback (``bench/loopback.py``). The guards of all nodes
that run groups are simulated in this process: the keeper of each with its real datagrams, ten keep-alives a second.
Another process stands for their agents: two watches each, and figures every three seconds. Each group is assigned to a
node, so that grants name it; nothing is started. Processor time is what /proc says of each store.

``--farms`` of them run on every node. Then a weight is changed, and changed back, which gives every node other buckets:
``shared`` is from the decision, as its event is dated, until the last guard has them all, without the time of its
kernel.
"""

from __future__ import annotations

import argparse
import asyncio
import contextlib
import json
import os
import secrets
import socket
import sys
import time
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path
from statistics import median

from bench.loopback import VOTER_NAMES, LoopbackCluster
from hasys.api.client import Client, from_node_config, load_context
from hasys.api.schema.convert import now as wall_clock
from hasys.config import NodeConfig
from hasys.config.reading import load
from hasys.lease.effects import Effect, Revoke, SetBuckets
from hasys.lease.keeping import LeaseHolder
from hasys.lease.wire import (
    MAX_DATAGRAM_BYTES,
    DatagramRefused,
    Grant,
    GuardHealth,
    LeaderHint,
    decode,
    encode,
    parse_secret,
)
from hasys.model.buckets import from_hex
from hasys.model.errors import HasysError
from hasys.model.farms import instance_name, is_instance
from hasys.reconciler.watching import METRICS_INTERVAL_SECONDS
from hasys.v1 import monitors_pb2 as mpb
from hasys.v1 import objects_pb2 as pb

SETTLE_SECONDS = 10.0
"""Seconds after the last node was Ready."""
TIMEOUT_SECONDS = 120.0
"""Seconds within which every node must be Ready."""
HEALTH = GuardHealth(armed=True, agent_connected=True, version="bench")


@dataclass
class SimulatedGuard:
    """A node's guard without anything to fence: keeper and datagrams."""

    config: NodeConfig
    grant_count: int = 0
    buckets_changed: asyncio.Event = field(default_factory=asyncio.Event)
    """Other buckets are open than before."""
    _planned_epochs: dict[str, int] = field(default_factory=dict)
    """Group -> epoch."""
    revocation_count: int = 0
    """How many groups it has lost."""
    buckets_changed_at: float = 0.0
    """By the wall clock."""
    _timer: asyncio.TimerHandle | None = field(default=None, repr=False)

    def start(self) -> None:
        """Begin to send."""
        config, loop = self.config, asyncio.get_running_loop()
        self._key = parse_secret(config.node_secret.read_bytes())
        stores = [m.name for m in config.voters]
        new_nonce = lambda: secrets.randbits(64)  # noqa: E731
        self._holder = LeaseHolder(config.cluster_id, config.name, stores, config.seed_timing(), "bench", new_nonce)
        self._stores = {m.name: (m.addresses[0], m.lease_port) for m in config.voters}
        self._socket = socket.socket(socket.AF_INET, socket.SOCK_DGRAM | socket.SOCK_NONBLOCK)
        self._socket.bind((config.me.addresses[0], 0))
        loop.add_reader(self._socket, self._on_readable)
        self._on_timer()

    def stop(self) -> None:
        """As if its machine lost power."""
        if self._timer is not None:
            self._timer.cancel()
        asyncio.get_running_loop().remove_reader(self._socket)
        self._socket.close()

    def held_groups(self) -> set[str]:
        """The groups that it may serve now."""
        return {group for group, held in self._holder.holdings().items() if held.permitted_version is not None}

    def _on_timer(self) -> None:
        now, holder = time.monotonic(), self._holder
        self._apply_effects(holder.expire(now))
        if holder.schedule.is_due(now):
            message, targets = holder.make_keepalive(now, HEALTH)
            if holder.instances:
                message = replace(message, instances=holder.instances.report(), share_seq=holder.instances.share_seq)
            data = encode(message, self._key)
            for name in targets:
                self._socket.sendto(data, self._stores[name])
        if self._timer is not None:
            self._timer.cancel()
        delay = max(0.001, holder.next_wakeup(time.monotonic()) - time.monotonic())
        self._timer = asyncio.get_running_loop().call_later(delay, self._on_timer)

    def _on_readable(self) -> None:
        try:
            message = decode(self._socket.recv(MAX_DATAGRAM_BYTES + 1), self.config.cluster_id, lambda _: self._key)
        except (OSError, DatagramRefused):
            return
        if isinstance(message, Grant):
            self._apply_effects(self._holder.on_grant(message, time.monotonic()))
            for group, epoch, version in message.groups:
                if self._planned_epochs.get(group, 0) < epoch:
                    self._planned_epochs[group] = epoch
                    self._apply_effects(self._holder.register_plan(group, epoch, version, time.monotonic())[1])
                    if is_instance(group):
                        self._apply_effects(self._holder.instances.set_ready(group, ready=True))
                    self._holder.schedule.expedite(time.monotonic())
            self.grant_count += 1
        elif isinstance(message, LeaderHint):
            self._holder.schedule.on_hint(message, time.monotonic())

    def _apply_effects(self, effects: Iterable[Effect]) -> None:
        """The filter of a seat is what it would do for; addresses it has none."""
        for effect in effects:
            if isinstance(effect, Revoke):  # this process was late
                self.revocation_count += 1
                self._holder.instances.record_open(effect.group, 0, 0)
                self._apply_effects(self._holder.on_released(effect.group, effect.epoch, time.monotonic()))
            elif isinstance(effect, SetBuckets):
                self._holder.instances.record_open(effect.group, effect.owned, 0)
                self.buckets_changed_at = time.time()
                self.buckets_changed.set()
                asyncio.get_running_loop().call_soon(self._on_timer)

    def open_buckets(self, farm: str) -> int:
        """The buckets that this node serves."""
        return self._holder.instances.open_buckets().get(instance_name(farm, self.config.name), 0)


async def simulate_agent(config: NodeConfig) -> None:
    """What an agent asks of the cluster all the time."""
    async with Client(from_node_config(config)) as client, asyncio.TaskGroup() as tasks:
        tasks.create_task(_consume_watch(client, []))
        tasks.create_task(_consume_watch(client, ["Operation"]))
        while True:
            await asyncio.sleep(METRICS_INTERVAL_SECONDS)
            metrics = mpb.NodeFigures(cpu=3.0, memory=20.0, processes=100, time=wall_clock())
            with contextlib.suppress(HasysError):  # as agents do: the next ones come soon
                await client.report(config.name, figures=metrics)


async def simulate_agents(directory: Path) -> None:
    """All of them. Each would have a machine of its own: here they come after what is measured."""
    os.sched_setscheduler(0, os.SCHED_OTHER, os.sched_param(0))  # what is measured may have real-time priority
    os.nice(10)
    async with asyncio.TaskGroup() as tasks:
        configs = _load_configs(directory)
        for config in configs:
            tasks.create_task(simulate_agent(config))
            await asyncio.sleep(METRICS_INTERVAL_SECONDS / len(configs))  # machines do not start at the same instant


def _load_configs(directory: Path) -> list[NodeConfig]:
    """Of all nodes that run groups, in this order on each call."""
    configs = (load(file) for file in sorted(directory.glob("*/node.yaml")))
    return [config for config in configs if config.me.runs_groups]


async def _consume_watch(client: Client, kinds: Sequence[str]) -> None:
    async for _ in client.watch(kinds):
        pass


def make_groups(count: int, nodes: Sequence[str]) -> list[pb.Object]:
    """Empty groups, one node each."""
    objects = []
    for number in range(count):
        obj = pb.Object()
        obj.group.metadata.name = f"g{number}"
        obj.group.spec.nodes.add(name=nodes[number % len(nodes)], priority=10)
        objects.append(obj)
    return objects


def make_farm(number: int, nodes: Sequence[str], *, weight: int = 1) -> pb.Object:
    """On all nodes; ``weight``: of the first one, beside the others' 1."""
    obj = pb.Object()
    obj.group.metadata.name, obj.group.spec.mode = f"farm{number}", pb.GroupSpec.Farm
    for index, node in enumerate(nodes):
        obj.group.spec.nodes.add(name=node, weight=1 if index else weight)
    return obj


class FarmTracker:
    """What the leader has decided about the clients of ``farm0``, and whether every guard does so."""

    def __init__(self, client: Client, guards: Sequence[SimulatedGuard]) -> None:
        self._client, self._guards = client, guards
        self._shares = dict[str, int]()
        self._decided_at, self._updated = 0.0, asyncio.Event()
        for guard in guards:
            guard.buckets_changed = self._updated

    async def watch_decisions(self) -> None:
        """Read each decision."""
        async for response in self._client.watch(["Group", "Event"], "farm0"):
            for obj in (change.object for change in response.changes):
                if obj.event.reason == "ClientsShared":
                    self._decided_at = max(self._decided_at, obj.event.time.ToNanoseconds() / 1e9)
                elif obj.group.metadata.name == "farm0":
                    self._shares = {node: from_hex(text) for node, text in obj.group.status.farm.shares.items()}
            self._updated.set()

    async def wait_converged(self, since: float = 0.0) -> float:
        """Seconds from the last decision, which is younger than ``since``, until the last guard had what it should."""
        async with asyncio.timeout(TIMEOUT_SECONDS):
            while self._decided_at <= since or not self._is_converged():
                self._updated.clear()
                await self._updated.wait()
        return max(guard.buckets_changed_at for guard in self._guards) - self._decided_at

    def _is_converged(self) -> bool:
        all_assigned = len(self._shares) == len(self._guards)
        return all_assigned and all(g.open_buckets("farm0") == self._shares[g.config.name] for g in self._guards)

    async def reweight(self, weight: int) -> float:
        """The same after another weight of the first node."""
        start = time.time()
        await self._client.apply([make_farm(0, [guard.config.name for guard in self._guards], weight=weight)])
        return await self.wait_converged(start)


async def run(cluster: LoopbackCluster, options: argparse.Namespace) -> dict[str, object]:
    """Share of a core that each store used, and how many keep-alives were answered a second."""
    guards = [SimulatedGuard(config) for config in _load_configs(cluster.directory)]
    agents_process = await asyncio.create_subprocess_exec(
        sys.executable, "-m", "bench.crowd", "--agents-of", str(cluster.directory), stderr=asyncio.subprocess.DEVNULL
    )
    try:
        return await _measure(cluster, options, guards)
    finally:
        agents_process.kill()
        await agents_process.wait()


async def _measure(
    cluster: LoopbackCluster, options: argparse.Namespace, guards: Sequence[SimulatedGuard]
) -> dict[str, object]:
    async with Client(load_context(cluster.context)) as client, asyncio.TaskGroup() as tasks:
        for guard in guards:
            guard.start()
        names = [guard.config.name for guard in guards]
        farms = [make_farm(number, names) for number in range(options.farms)]
        await client.apply([*make_groups(options.groups - options.farms, names), *farms])
        async with asyncio.timeout(TIMEOUT_SECONDS):
            ready = 0
            while ready < len(cluster.names):
                await asyncio.sleep(0.5)
                with contextlib.suppress(HasysError):  # so many that come at once may cost a leader its place
                    ready = sum(node.state == "Ready" for node in (await client.status()).nodes)
        if options.farms:
            tracker = FarmTracker(client, guards)
            watch_task = tasks.create_task(tracker.watch_decisions())
            await tracker.wait_converged()
        await asyncio.sleep(SETTLE_SECONDS)
        cpu_before, grants, start = cluster.cpu_seconds(), sum(g.grant_count for g in guards), time.monotonic()
        await asyncio.sleep(options.seconds)
        elapsed, grants = time.monotonic() - start, sum(g.grant_count for g in guards) - grants
        cpu_percent = {
            name: 100 * (value - cpu_before[name]) / elapsed for name, value in cluster.cpu_seconds().items()
        }
        times = [await tracker.reweight(weight) for weight in (50, 1) * 5] if options.farms else []
        status = await client.status()
        if options.farms:
            watch_task.cancel()
    return {
        "nodes": len(cluster.names),
        "groups": options.groups,
        "leader": status.cluster.leader,
        "ready": sum(node.state == "Ready" for node in status.nodes),
        "answers_per_second": round(grants / elapsed),
        "shared": {"median": round(median(times), 3), "worst": round(max(times), 3)} if times else None,
        "percent_of_a_core": {name: round(value, 1) for name, value in cpu_percent.items()},
    }


def main() -> int:
    """Command line."""
    parser = argparse.ArgumentParser(description="What a hundred nodes cost the leader.")
    parser.add_argument("--nodes", type=int, default=100)
    parser.add_argument("--groups", type=int, default=100)
    parser.add_argument("--farms", type=int, default=0, help="so many of the groups, on all nodes")
    parser.add_argument("--seconds", type=float, default=30.0)
    parser.add_argument("--json", type=Path)
    parser.add_argument("--profile-to", type=Path)
    parser.add_argument("--agents-of", type=Path, help=argparse.SUPPRESS)
    options = parser.parse_args()
    if options.agents_of:
        asyncio.run(simulate_agents(options.agents_of))
    with LoopbackCluster(options.profile_to, observers=options.nodes - len(VOTER_NAMES)) as cluster:
        results = asyncio.run(run(cluster, options))
    print(json.dumps(results, indent=1))
    if options.json:
        options.json.write_text(json.dumps(results, indent=1) + "\n")
    return 0


if __name__ == "__main__":
    raise SystemExit(main())
