"""The check of ``hasys doctor`` that this node reaches the other members by TCP, by UDP and with full-size packets.

It sends the same probes as the guard (see :mod:`hasys.lease.connectivity_probe`), which change nothing. A witness has
no guard, so problems on the path to it are taken from the cluster's status.
"""

import asyncio
import itertools
import socket
import time
from collections.abc import Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace

from hasys.config import Member, NodeConfig
from hasys.guard.event_loop import EventLoop
from hasys.guard.lease_sockets import LeaseSockets
from hasys.lease.connectivity_probe import NetworkPath, ProbeReply, ProbeRequest, decode, encode
from hasys.lease.wire import DatagramRefused, parse_secret
from hasys.model import key_generation
from hasys.model.coded_messages import concat, msg, restore_codes
from hasys.model.errors import HasysError
from hasys.model.message_codes import Code
from hasys.node.doctor.host_checks import GOOD, WARN, Finding
from hasys.util.certificate_validity import read_key_generation
from hasys.util.role_lock import RoleLock

_TIMEOUT_SECONDS = 0.7
"""Time limit for a reply."""
_CHECK_NAME = "ways to others"


def check_connectivity(config: NodeConfig) -> Iterable[Finding]:
    """Yield findings about the network paths to the other members. Members that are not running are skipped."""
    tcp_paths = _probe_tcp(config)
    if config.me.runs_groups and tcp_paths:
        yield from _check_paths_for_udp_loss(config, tcp_paths, _probe_udp(config))
    if RoleLock(config.run_dir, "store").is_held():
        yield from (
            Finding(
                WARN,
                _CHECK_NAME,
                msg("doctor.path_status", "status: {message}", message=line),
                msg("doctor.fix_reported_path", "repair the reported network path"),
            )
            for line in _reported_path_problems(config)
        )


def _probe_tcp(config: NodeConfig) -> set[tuple[str, int]]:
    """Return the member name and network index of each path on which the Raft port accepts connections."""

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
    """Send a small and a large probe on every network path, and return the paths on which a reply came back."""
    secret, answered = parse_secret(config.node_secret.read_bytes()), set[NetworkPath]()
    key = key_generation.bind_key(secret, read_key_generation(config.certificate))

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


def _check_paths_for_udp_loss(
    config: NodeConfig, tcp_paths: set[tuple[str, int]], answered: set[NetworkPath]
) -> Iterator[Finding]:
    """Yield a warning for each path that works for TCP but loses UDP probes, or one good finding if there is none."""
    members, healthy = {m.name: m for m in config.voters}, True
    for name, network in sorted(tcp_paths):
        member = members[name]
        peer = msg("doctor.peer", "{node} at {address}", node=name, address=member.addresses[network])
        if NetworkPath(name, network) not in answered:
            detail = msg(
                "doctor.udp_blocked",
                t"{peer}: TCP port {member.raft_port} responds, but UDP port {member.lease_port} does not",
            )
            fix, healthy = (
                msg(
                    "doctor.open_udp_port",
                    "open UDP port {port} in the firewalls of {node} and of this machine",
                    port=member.lease_port,
                    node=name,
                ),
                False,
            )
            yield Finding(WARN, _CHECK_NAME, detail, fix)
        elif NetworkPath(name, network, large=True) not in answered:
            fix, healthy = (
                msg("doctor.align_mtu", "set the same MTU on every interface, switch and tunnel along the path"),
                False,
            )
            yield Finding(
                WARN,
                _CHECK_NAME,
                msg("doctor.large_packets_lost", t"{peer}: small packets arrive, but large ones are lost"),
                fix,
            )
    if healthy:
        yield Finding(
            GOOD,
            _CHECK_NAME,
            msg(
                "doctor.peers_reachable",
                "reachable by TCP and UDP: {names}",
                names=", ".join(sorted({name for name, _ in tcp_paths})),
            ),
        )


def _reported_path_problems(config: NodeConfig) -> list[str]:
    """Return the cluster's status messages about members that are not reachable on every network."""
    from hasys.api.client import Client, from_node_config

    async def fetch() -> list[str]:
        async with Client(replace(from_node_config(config), patience=_TIMEOUT_SECONDS)) as client:
            status = await client.status()
        return [
            concat(n.name, ": ", restore_codes(n.message, n.codes))
            for n in status.nodes
            if n.message_code == Code.PATH_FAULT
        ]

    try:
        return asyncio.run(fetch())
    except HasysError:
        return []
