"""Seeded injection of process and network faults into a cluster whose connections all go through proxies."""

import asyncio
import random
import signal
from collections.abc import Awaitable, Callable, Iterator, Sequence
from typing import Any

from toxiproxy import Toxiproxy

from hasys.config import API_PORT, RAFT_PORT
from tests.chaos.cluster import CLIENT, NAMES, StoreCluster

PORTS = {"raft": RAFT_PORT, "api": API_PORT}


class Proxies:
    """One proxy per viewer, node and port, controlled through the official Toxiproxy client."""

    def __init__(self, server: str, cluster: StoreCluster) -> None:
        host, _, port = server.rpartition(":")
        self._toxiproxy = Toxiproxy()
        self._toxiproxy.update_api_consumer(host, int(port))
        self._cluster = cluster
        self._prefix = cluster.network
        self._proxies: dict[tuple[str, str, str], Any] = {}

    def create(self) -> None:
        """Give every viewer its own address for each node.

        Call this before writing the configuration of the cluster.
        """
        for i, viewer in enumerate((*NAMES, CLIENT), 1):
            view = self._cluster.views.setdefault(viewer, {})
            for j, node in enumerate(NAMES, 1):
                if viewer == node:
                    continue
                view[node] = f"{self._cluster.network}.{10 * i + j}"
                for port in PORTS:
                    if viewer != CLIENT or port == "api":
                        self._create(viewer, node, port)

    def _create(self, viewer: str, node: str, port: str) -> None:
        self._proxies[viewer, node, port] = self._toxiproxy.create(
            upstream=f"{self._cluster.address(node)}:{PORTS[port]}",
            name=f"{self._prefix}-{viewer}-{node}-{port}",
            listen=f"{self._cluster.views[viewer][node]}:{PORTS[port]}",
        )

    def between(self, viewers: Sequence[str], nodes: Sequence[str], port: str = "") -> Iterator[Any]:
        """Yield the proxies from any of ``viewers`` to any of ``nodes``, optionally only those for one port."""
        for (viewer, node, proxy_port), proxy in self._proxies.items():
            if viewer in viewers and node in nodes and port in ("", proxy_port):
                yield proxy

    def heal(self) -> None:
        """Enable our proxies and remove their toxics. A real server may have other proxies, which are left alone."""
        for proxy in self._proxies.values():
            for name in proxy.toxics():
                proxy.destroy_toxic(name)
            proxy.enable()

    def remove(self) -> None:
        """Delete our proxies from the server."""
        for proxy in self._proxies.values():
            proxy.destroy()
        self._proxies.clear()


class Nemesis:
    """Repeatedly picks a fault, holds it for a while, and heals it."""

    def __init__(self, cluster: StoreCluster, proxies: Proxies, rng: random.Random) -> None:
        self._cluster, self._proxies, self._rng = cluster, proxies, rng
        self.history: list[str] = []
        self.faults: dict[str, Callable[[], Awaitable[None]]] = {
            "kill": self._kill,
            "kill all": self._kill_all,
            "freeze": self._freeze,
            "isolate": self._isolate,
            "one way": self._partition_one_way,
            "partial": self._partition_pair,
            "slow": self._add_latency,
            "trickle": self._limit_bandwidth,
            "reset": self._reset_connections,
            "limit": self._limit_data,
        }

    async def run(self, should_stop: Callable[[], bool]) -> None:
        """Inject faults one after another until ``should_stop`` returns true.

        Every kind runs once before any repeats.
        """
        remaining: list[str] = []
        while not should_stop():
            if not remaining:
                remaining = self._rng.sample(sorted(self.faults), len(self.faults))
            await self.inject(remaining.pop())

    async def inject(self, name: str) -> None:
        """Inject the named fault, then heal the cluster and pause briefly."""
        self.history.append(name)
        try:
            await self.faults[name]()
        finally:
            await self.heal()
        await self._sleep_random(0.1, 0.8)

    async def heal(self) -> None:
        """Resume or restart every store and restore all connections."""
        for name in self._cluster.running:
            self._cluster.signal(name, signal.SIGCONT)
        await asyncio.to_thread(self._proxies.heal)
        self._cluster.start()

    # ------------------------------------------------------------ helpers
    async def _sleep_random(self, min_seconds: float, max_seconds: float) -> None:
        await asyncio.sleep(self._rng.uniform(min_seconds, max_seconds))

    def _random_node(self) -> str:
        return self._rng.choice(NAMES)

    async def _add_toxics(self, proxies: Sequence[Any], kind: str, streams: Sequence[str], **attributes: int) -> None:
        def add() -> None:
            for proxy in proxies:
                for stream in streams:
                    proxy.add_toxic(type=kind, stream=stream, attributes=attributes)

        await asyncio.to_thread(add)

    # ------------------------------------------------------------ processes
    async def _kill(self) -> None:
        self._cluster.kill([self._random_node()])
        await self._sleep_random(0.0, 1.5)

    async def _kill_all(self) -> None:
        self._cluster.kill(NAMES)
        await self._sleep_random(0.0, 0.2)

    async def _freeze(self) -> None:
        """Pause a store long enough for another leader to be elected, so that it resumes with stale state."""
        self._cluster.signal(self._random_node(), signal.SIGSTOP)
        await self._sleep_random(0.3, 2.5)

    # ------------------------------------------------------------ networks
    async def _isolate(self) -> None:
        """Partition a node from the other nodes but not from its clients, which is where stale reads can occur."""
        await self.partition(self._random_node())
        await self._sleep_random(0.8, 2.5)

    async def partition(self, node: str) -> None:
        """Drop all traffic between the node and the other nodes until :meth:`heal` is called."""
        others = [name for name in NAMES if name != node]
        links = [*self._proxies.between([node], others), *self._proxies.between(others, [node])]
        await self._add_toxics(links, "timeout", ("upstream", "downstream"), timeout=0)

    async def _partition_one_way(self) -> None:
        """Drop the Raft traffic that a node sends, but deliver the traffic that it receives."""
        node = self._random_node()
        others = [name for name in NAMES if name != node]
        await self._add_toxics(list(self._proxies.between([node], others, "raft")), "timeout", ("upstream",), timeout=0)
        await self._sleep_random(0.8, 2.5)

    async def _partition_pair(self) -> None:
        """Disconnect two nodes while the third reaches both.

        Their connections are refused rather than silently dropped.
        """
        first, second = self._rng.sample(NAMES, 2)
        links = [*self._proxies.between([first], [second]), *self._proxies.between([second], [first])]
        await asyncio.to_thread(lambda: [proxy.disable() for proxy in links])
        await self._sleep_random(0.8, 2.0)

    async def _add_latency(self) -> None:
        links = list(self._proxies.between((*NAMES, CLIENT), [self._random_node()]))
        await self._add_toxics(
            links, "latency", ("upstream", "downstream"), latency=self._rng.choice((20, 80)), jitter=15
        )
        await self._sleep_random(0.8, 2.0)

    async def _limit_bandwidth(self) -> None:
        links = list(self._proxies.between(NAMES, [self._random_node()], "raft"))
        await self._add_toxics(links, "bandwidth", ("upstream",), rate=self._rng.choice((4, 40)))
        await self._sleep_random(0.8, 2.0)

    async def _reset_connections(self) -> None:
        links = list(self._proxies.between((*NAMES, CLIENT), [self._random_node()]))
        await self._add_toxics(links, "reset_peer", ("upstream",), timeout=self._rng.choice((0, 50)))
        await self._sleep_random(0.3, 1.0)

    async def _limit_data(self) -> None:
        """Close connections in the middle of a message."""
        links = list(self._proxies.between((*NAMES, CLIENT), [self._random_node()]))
        await self._add_toxics(links, "limit_data", ("upstream", "downstream"), bytes=self._rng.randint(3000, 9000))
        await self._sleep_random(0.5, 1.5)
