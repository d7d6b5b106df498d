"""``hasys doctor``: do the other members hear this node? By TCP, by datagrams, and with the largest packets.

The questions are those of the guard (:mod:`hasys.lease.probing`): they change nothing. A witness has no guard; what is
wrong with the way to it the cluster's own status knows.
"""

from __future__ import annotations

import asyncio
import itertools
import socket
import time
from collections.abc import Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace

from hasys.cli.machine import GOOD, WARN, Finding
from hasys.config import Member, NodeConfig
from hasys.guard.loop import EventLoop
from hasys.guard.network import LeaseSockets
from hasys.lease.probing import NetworkPath, ProbeReply, ProbeRequest, decode, encode
from hasys.lease.wire import DatagramRefused, parse_secret
from hasys.model.errors import HasysError
from hasys.processes import RoleLock

_TIMEOUT_SECONDS = 0.7
"""Seconds for an answer."""
_CHECK_NAME = "ways to others"


def check_connectivity(config: NodeConfig) -> Iterable[Finding]:
    """Nothing about members that do not run."""
    tcp_paths = _probe_tcp(config)
    if config.me.runs_groups and tcp_paths:
        yield from _evaluate_paths(config, tcp_paths, _probe_udp(config))
    if RoleLock(config.run_dir, "store").is_held():
        yield from (
            Finding(WARN, _CHECK_NAME, f"status: {line}", "mend what it names")
            for line in _reported_path_problems(config)
        )


def _probe_tcp(config: NodeConfig) -> set[tuple[str, int]]:
    """Members and networks whose consensus port takes connections."""

    def is_listening(member: Member, network: int) -> bool:
        try:
            with socket.create_connection((member.addresses[network], member.raft_port), timeout=_TIMEOUT_SECONDS):
                return True
        except OSError:
            return False

    others = [m for m in config.voters if m.name != config.name]
    paths = [(m, n) for m in others for n in range(min(len(m.addresses), len(config.me.addresses)))]
    with ThreadPoolExecutor(max(1, len(paths))) as threads:
        results = threads.map(lambda path: is_listening(*path), paths)
    return {(member.name, network) for (member, network), reachable in zip(paths, results, strict=True) if reachable}


def _probe_udp(config: NodeConfig) -> set[NetworkPath]:
    """The ways on which a question came back."""
    key, answered = parse_secret(config.node_secret.read_bytes()), set[NetworkPath]()

    def on_datagram(data: bytes, _: bool) -> bool:
        try:
            message = decode(data, config.cluster_id, lambda node: key if node == config.name else None)
        except DatagramRefused:
            return False
        if isinstance(message, ProbeReply):
            answered.add(message.path)
        return False

    loop = EventLoop(time.monotonic)
    network = LeaseSockets(config, loop, on_datagram)
    try:
        network.open(loop.now())
        sequence = itertools.count(time.time_ns())
        for (store, network_index), large in itertools.product(network.paths(), (False, True)):
            probe = ProbeRequest(config.name, next(sequence), NetworkPath(store, network_index, large))
            length = network.max_payload(store, network_index) if large else 0
            network.send_on_path(store, network_index, encode(probe, config.cluster_id, key, length))
        timer = loop.call_at(loop.now() + _TIMEOUT_SECONDS, loop.stop)
        loop.run()
        timer.cancel()
    finally:
        network.close()
    return answered


def _evaluate_paths(
    config: NodeConfig, tcp_paths: set[tuple[str, int]], answered: set[NetworkPath]
) -> Iterator[Finding]:
    members, healthy = {m.name: m for m in config.voters}, True
    for name, network in sorted(tcp_paths):
        member = members[name]
        peer = f"{name} at {member.addresses[network]}"
        if NetworkPath(name, network) not in answered:
            detail = f"{peer}: TCP port {member.raft_port} answers, UDP port {member.lease_port} does not"
            fix, healthy = f"open UDP port {member.lease_port} in the firewalls of {name} and of this machine", False
            yield Finding(WARN, _CHECK_NAME, detail, fix)
        elif NetworkPath(name, network, large=True) not in answered:
            fix, healthy = "give every interface, switch and tunnel on the way the same MTU", False
            yield Finding(WARN, _CHECK_NAME, f"{peer}: small packets arrive, large ones are lost", fix)
    if healthy:
        yield Finding(GOOD, _CHECK_NAME, f"{', '.join(sorted({name for name, _ in tcp_paths}))} answer by TCP and UDP")


def _reported_path_problems(config: NodeConfig) -> list[str]:
    """What the cluster says of members that are not reached everywhere."""
    from hasys.api.client import Client, from_node_config

    async def fetch() -> list[str]:
        async with Client(replace(from_node_config(config), patience=_TIMEOUT_SECONDS)) as client:
            status = await client.status()
        return [f"{n.name}: {n.message}" for n in status.nodes if n.message.startswith("not reached at")]

    try:
        return asyncio.run(fetch())
    except HasysError:
        return []
