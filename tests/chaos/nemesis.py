"""Faults for a cluster whose every connection goes through a proxy: processes and networks, drawn from a seed."""

from __future__ import annotations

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
    """A proxy for each pair of viewer and node and each port; asked through Toxiproxy's own client."""

    def __init__(self, server: str, cluster: StoreCluster) -> None:
        host, _, port = server.rpartition(":")
        self._toxiproxy = Toxiproxy()
        self._toxiproxy.update_api_consumer(host, int(port))
        self._cluster = cluster
        self._prefix = cluster.network
        self._proxies: dict[tuple[str, str, str], Any] = {}

    def create(self) -> None:
        """Give every viewer its own address for each node; call before ``StoreCluster.write_configs``."""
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
        """The proxies from any of these to any of those."""
        for (viewer, node, proxy_port), proxy in self._proxies.items():
            if viewer in viewers and node in nodes and port in ("", proxy_port):
                yield proxy

    def heal(self) -> None:
        """Every proxy up, no toxic left. Only ours: a real server may have others."""
        for proxy in self._proxies.values():
            for name in proxy.toxics():
                proxy.destroy_toxic(name)
            proxy.enable()

    def remove(self) -> None:
        """Leave nothing on the server."""
        for proxy in self._proxies.values():
            proxy.destroy()
        self._proxies.clear()


class Nemesis:
    """Picks a fault, keeps it for a while, takes it back."""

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
        """One fault after the other; each kind once before any comes again."""
        remaining: list[str] = []
        while not should_stop():
            if not remaining:
                remaining = self._rng.sample(sorted(self.faults), len(self.faults))
            await self.inject(remaining.pop())

    async def inject(self, name: str) -> None:
        """A fault from its beginning to its end."""
        self.history.append(name)
        try:
            await self.faults[name]()
        finally:
            await self.heal()
        await self._sleep_random(0.1, 0.8)

    async def heal(self) -> None:
        """Everything runs and everybody reaches everybody."""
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
        """Long enough for another leader; what the frozen one believes is of the past when it goes on."""
        self._cluster.signal(self._random_node(), signal.SIGSTOP)
        await self._sleep_random(0.3, 2.5)

    # ------------------------------------------------------------ networks
    async def _isolate(self) -> None:
        """A node loses the other nodes, not its clients: the place for stale reads."""
        await self.partition(self._random_node())
        await self._sleep_random(0.8, 2.5)

    async def partition(self, node: str) -> None:
        """Whatever the node and the others send to each other is lost, until :meth:`heal`."""
        others = [name for name in NAMES if name != node]
        links = [*self._proxies.between([node], others), *self._proxies.between(others, [node])]
        await self._add_toxics(links, "timeout", ("upstream", "downstream"), timeout=0)

    async def _partition_one_way(self) -> None:
        """What a node sends does not arrive; what others send to it does."""
        node = self._random_node()
        others = [name for name in NAMES if name != node]
        await self._add_toxics(list(self._proxies.between([node], others, "raft")), "timeout", ("upstream",), timeout=0)
        await self._sleep_random(0.8, 2.5)

    async def _partition_pair(self) -> None:
        """Two nodes lose each other; the third sees both. Their connections are refused, not silent."""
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
        """Connections end in the middle of a message."""
        links = list(self._proxies.between((*NAMES, CLIENT), [self._random_node()]))
        await self._add_toxics(links, "limit_data", ("upstream", "downstream"), bytes=self._rng.randint(3000, 9000))
        await self._sleep_random(0.5, 1.5)
