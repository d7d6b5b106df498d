"""Measure the load on the leader's store in a cluster of a hundred nodes with three voters.

    python -m bench.leader_load [--nodes 100] [--groups 100] [--farms 0] [--seconds 30] [--json FILE] [--profile-to DIR]

Does not require root. The stores of two nodes and a witness are real processes on loopback (``bench/loopback.py``).
This process simulates the guards of all nodes that run groups: each has a real lease holder that sends real datagrams,
ten keepalives per second. A second process simulates the agents, each with two watches and a metrics report every three
seconds. Each group is assigned to a node, so that it appears in grants, but nothing is started. The CPU time of each
store is read from /proc.

``--farms`` of the groups are farms that run on every node. The benchmark then changes a weight and changes it back,
which gives every node different buckets. ``shared`` is the time from the decision, as dated by its event, until the
last guard has all of its buckets. It does not include the time that the kernel would need.
"""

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
from hasys.api.schema.protobuf_time_conversion import now as wall_clock
from hasys.config import NodeConfig
from hasys.config.node_yaml_parser import load
from hasys.lease.holder import LeaseHolder
from hasys.lease.holder_actions import Effect, Revoke, SetBuckets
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
from hasys.model.errors import HasysError
from hasys.model.farm_bucket_sets import from_hex
from hasys.model.farm_names import instance_name, is_instance
from hasys.reconciler.monitoring.monitor_manager import METRICS_INTERVAL_SECONDS
from hasys.v1 import monitors_pb2 as mpb
from hasys.v1 import objects_pb2 as pb

SETTLE_SECONDS = 10.0
"""The time to wait after the last node has become Ready."""
TIMEOUT_SECONDS = 120.0
"""The time within which every node must become Ready."""
HEALTH = GuardHealth(armed=True, agent_connected=True, version="bench")


@dataclass
class SimulatedGuard:
    """A guard that has nothing to fence. It consists of a lease holder and its datagram socket."""

    config: NodeConfig
    grant_count: int = 0
    buckets_changed: asyncio.Event = field(default_factory=asyncio.Event)
    """Set when the open buckets change."""
    _planned_epochs: dict[str, int] = field(default_factory=dict)
    """The epoch of the registered plan, by group name."""
    revocation_count: int = 0
    """The number of times that this guard has lost a group."""
    buckets_changed_at: float = 0.0
    """The wall-clock time of the last bucket change."""
    _timer: asyncio.TimerHandle | None = field(default=None, repr=False)

    def start(self) -> None:
        """Open the socket and start sending keepalives."""
        config, loop = self.config, asyncio.get_running_loop()
        self._key = parse_secret(config.node_secret.read_bytes())
        stores = [m.name for m in config.voters]
        new_nonce = lambda: secrets.randbits(64)  # noqa: E731
        self._holder = LeaseHolder(
            config.cluster_id, config.name, stores, config.initial_cluster_timing(), "bench", new_nonce
        )
        self._stores = {m.name: (m.addresses[0], m.lease_port) for m in config.voters}
        self._socket = socket.socket(socket.AF_INET, socket.SOCK_DGRAM | socket.SOCK_NONBLOCK)
        self._socket.bind((config.me.addresses[0], 0))
        loop.add_reader(self._socket, self._on_readable)
        self._on_timer()

    def stop(self) -> None:
        """Stop abruptly, as if the machine had lost power."""
        if self._timer is not None:
            self._timer.cancel()
        asyncio.get_running_loop().remove_reader(self._socket)
        self._socket.close()

    def held_groups(self) -> set[str]:
        """Return the groups that this guard may currently serve."""
        return {group for group, held in self._holder.held_groups().items() if held.permitted_version is not None}

    def _on_timer(self) -> None:
        now, holder = time.monotonic(), self._holder
        self._apply_effects(holder.expire(now))
        if holder.schedule.is_due(now):
            message, targets = holder.make_keepalive(now, HEALTH)
            if holder.instances:
                message = replace(
                    message, instances=holder.instances.states_for_keepalive(), share_seq=holder.instances.share_seq
                )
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
        except OSError, DatagramRefused:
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
            self._holder.schedule.on_not_leader_reply(message, time.monotonic())

    def _apply_effects(self, effects: Iterable[Effect]) -> None:
        """Apply the lease holder's effects.

        Only revocations and the bucket filter of a farm instance are simulated. There are no addresses.
        """
        for effect in effects:
            if isinstance(effect, Revoke):  # this process renewed too late
                self.revocation_count += 1
                self._holder.instances.record_open_buckets(effect.group, 0, 0)
                self._apply_effects(self._holder.on_released(effect.group, effect.epoch, time.monotonic()))
            elif isinstance(effect, SetBuckets):
                self._holder.instances.record_open_buckets(effect.group, effect.owned, 0)
                self.buckets_changed_at = time.time()
                self.buckets_changed.set()
                asyncio.get_running_loop().call_soon(self._on_timer)

    def open_buckets(self, farm: str) -> int:
        """Return the bitmap of the buckets of ``farm`` that this node serves."""
        return self._holder.instances.open_buckets().get(instance_name(farm, self.config.name), 0)


async def simulate_agent(config: NodeConfig) -> None:
    """Generate the steady load of one agent: two watches and periodic metrics reports."""
    async with Client(from_node_config(config)) as client, asyncio.TaskGroup() as tasks:
        tasks.create_task(_consume_watch(client, []))
        tasks.create_task(_consume_watch(client, ["Operation"]))
        while True:
            await asyncio.sleep(METRICS_INTERVAL_SECONDS)
            metrics = mpb.NodeFigures(cpu=3.0, memory=20.0, processes=100, time=wall_clock())
            with contextlib.suppress(HasysError):  # like a real agent; the next report follows soon
                await client.report(config.name, figures=metrics)


async def simulate_agents(directory: Path) -> None:
    """Simulate all agents.

    Real agents would have their own machines, so these run at a lower priority than the measured processes.
    """
    os.sched_setscheduler(0, os.SCHED_OTHER, os.sched_param(0))  # the parent may have real-time priority
    os.nice(10)
    async with asyncio.TaskGroup() as tasks:
        configs = _load_configs(directory)
        for config in configs:
            tasks.create_task(simulate_agent(config))
            await asyncio.sleep(METRICS_INTERVAL_SECONDS / len(configs))  # stagger the starts


def _load_configs(directory: Path) -> list[NodeConfig]:
    """Return the configurations of all nodes that run groups, in a stable order."""
    configs = (load(file) for file in sorted(directory.glob("*/node.yaml")))
    return [config for config in configs if config.me.runs_groups]


async def _consume_watch(client: Client, kinds: Sequence[str]) -> None:
    async for _ in client.watch(kinds):
        pass


def make_groups(count: int, nodes: Sequence[str]) -> list[pb.Object]:
    """Return ``count`` empty groups with one node each."""
    objects = []
    for number in range(count):
        obj = pb.Object()
        obj.group.metadata.name = f"g{number}"
        obj.group.spec.nodes.add(name=nodes[number % len(nodes)], priority=10)
        objects.append(obj)
    return objects


def make_farm(number: int, nodes: Sequence[str], *, weight: int = 1) -> pb.Object:
    """Return a farm on all given nodes. The first node has ``weight``, the others 1."""
    obj = pb.Object()
    obj.group.metadata.name, obj.group.spec.mode = f"farm{number}", pb.GroupSpec.Farm
    for index, node in enumerate(nodes):
        obj.group.spec.nodes.add(name=node, weight=1 if index else weight)
    return obj


class FarmTracker:
    """A tracker of the leader's bucket assignment for ``farm0`` and of whether every guard has applied it."""

    def __init__(self, client: Client, guards: Sequence[SimulatedGuard]) -> None:
        self._client, self._guards = client, guards
        self._shares = dict[str, int]()
        self._decided_at, self._updated = 0.0, asyncio.Event()
        for guard in guards:
            guard.buckets_changed = self._updated

    async def watch_decisions(self) -> None:
        """Watch the cluster and record each new bucket assignment with its time."""
        async for response in self._client.watch(["Group", "Event"], "farm0"):
            for obj in (change.object for change in response.changes):
                if obj.event.reason == "ClientsShared":
                    self._decided_at = max(self._decided_at, obj.event.time.ToNanoseconds() / 1e9)
                elif obj.group.metadata.name == "farm0":
                    self._shares = {node: from_hex(text) for node, text in obj.group.status.farm.shares.items()}
            self._updated.set()

    async def wait_converged(self, since: float = 0.0) -> float:
        """Wait until all guards have applied a decision made after ``since``.

        Return the seconds from the last decision until the last guard had its buckets.
        """
        async with asyncio.timeout(TIMEOUT_SECONDS):
            while self._decided_at <= since or not self._is_converged():
                self._updated.clear()
                await self._updated.wait()
        return max(guard.buckets_changed_at for guard in self._guards) - self._decided_at

    def _is_converged(self) -> bool:
        all_assigned = len(self._shares) == len(self._guards)
        return all_assigned and all(g.open_buckets("farm0") == self._shares[g.config.name] for g in self._guards)

    async def reweight(self, weight: int) -> float:
        """Change the first node's weight and return the convergence time, as :meth:`wait_converged` does."""
        start = time.time()
        await self._client.apply([make_farm(0, [guard.config.name for guard in self._guards], weight=weight)])
        return await self.wait_converged(start)


async def run(cluster: LoopbackCluster, options: argparse.Namespace) -> dict[str, object]:
    """Start the simulated agents and return the results.

    The results include each store's share of a core and the number of keepalives answered per second.
    """
    guards = [SimulatedGuard(config) for config in _load_configs(cluster.directory)]
    agents_process = await asyncio.create_subprocess_exec(
        sys.executable,
        "-m",
        "bench.leader_load",
        "--agents-of",
        str(cluster.directory),
        stderr=asyncio.subprocess.DEVNULL,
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
                with contextlib.suppress(HasysError):  # the burst of new nodes can cause an election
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
    """Parse the command line, run the benchmark and print the results."""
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
