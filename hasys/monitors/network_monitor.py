"""Monitor the network interfaces that this node's groups use, and report their faults.

There are three sources of evidence: the link state, the default gateways, and the other members on the same link. The
kernel reports link changes immediately; gateways and members are probed a few times per second. The same ARP and NDP
listeners also detect foreign hosts that claim one of this node's addresses.
"""

import asyncio
import ipaddress
import logging
import socket
import threading
from collections.abc import Awaitable, Callable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import dataclass, field
from functools import lru_cache

import anyio
from anyio import to_thread
from anyio.lowlevel import checkpoint

from hasys.linux.neighbor_discovery import ArpListener, NdpListener, NeighborListener
from hasys.model.arp import ArpClaim
from hasys.model.coded_messages import msg
from hasys.model.network_faults import FaultLevel, InterfaceFault, LinkProblem
from hasys.model.value_class import value_class
from hasys.monitors import default_gateways
from hasys.monitors.interface_health import InterfaceHealth, Neighbor
from hasys.resources.virtual_ip.addresses import AddressTable
from hasys.resources.virtual_ip.driver import AddressProbe
from hasys.resources.virtual_ip.network_interfaces import alternative_name_fault
from hasys.v1 import monitors_pb2 as mpb

log = logging.getLogger(__name__)

PROBE_INTERVAL_SECONDS, FAST_PROBE_INTERVAL_SECONDS = 0.6, 0.2
"""The interval between probes of a neighbor: normally, and while a neighbor has missed a reply but is not yet
unreachable.

A failed neighbor is thus reported after 1.2 to 1.8 s, and an outage shorter than 1.2 s is not reported.
"""
CONFLICT_PROBE_ROUNDS = 2
"""The number of probe rounds between two probes for foreign hosts that use one of this node's addresses."""
PROBE_TIMEOUT_SECONDS = 0.1
"""How long to wait for the reply to a single probe. The reply comes from the kernel of a host on the same link."""


@value_class
class MonitoredNetworks:
    """The interfaces that this node's groups depend on, and the addresses needed to probe them."""

    interfaces: frozenset[str]
    virtual_ips: frozenset[str] = frozenset()
    """The addresses of groups. They move between nodes, so they are never used as the source of a probe."""
    members: Mapping[str, Sequence[str]] = field(default_factory=dict)
    """The addresses of the other cluster members, by member name."""


ConflictCallback = Callable[[str], None]
"""Called with the MAC address of a foreign host that claims a defended address."""


@dataclass(slots=True)
class _MonitoredInterface:
    """The state of one monitored interface."""

    health: InterfaceHealth
    index: int = 0
    listeners: dict[int, NeighborListener] = field(default_factory=dict)
    """The ARP and NDP listeners, by IP version."""
    neighbors: tuple[Neighbor, ...] = ()
    own_addresses: tuple[str, ...] = ()
    """The addresses of the interface that are not virtual IPs, with their prefix lengths."""


class NetworkMonitor:
    """Probes the monitored interfaces and reports changes of their faults. Each agent has one instance.

    ``get_networks`` returns None as long as the networks to monitor are not known.
    """

    def __init__(
        self,
        links: AddressTable,
        get_networks: Callable[[], MonitoredNetworks | None],
        on_change: Callable[[tuple[InterfaceFault, ...]], Awaitable[None]],
    ) -> None:
        self._links = links
        self._get_networks = get_networks
        self._on_change = on_change
        self._gateways: dict[str, tuple[str, ...]] = {}
        self._interfaces: dict[str, _MonitoredInterface] = {}
        self._local_macs: frozenset[bytes] = frozenset()
        """The MAC addresses of all local interfaces.

        Linux answers for a local address on every interface that receives the request.
        """
        self._synced_inputs: tuple[object, ...] | None = None
        """The inputs for which the interfaces and listeners were set up, or None if the setup is incomplete."""
        self._defended: dict[tuple[str, str], ConflictCallback] = {}
        self._last_faults: tuple[InterfaceFault, ...] | None = None
        self._faults_to_report: tuple[InterfaceFault, ...] | None = None
        self._refresh_requested = anyio.Event()
        self._report_requested = anyio.Event()

    # ------------------------------------------------------------ interface for drivers
    @contextmanager
    def watch_address_conflicts(
        self, interface: str, address: str, on_conflict: ConflictCallback
    ) -> Iterator[AddressProbe]:
        """Call ``on_conflict`` for each foreign host that claims ``address`` while the context is active.

        The context yields a function that probes for such a host immediately.
        """
        key = interface, address
        self._defended[key] = on_conflict
        self._synced_inputs = None
        try:
            yield lambda: self._probe_address_conflict(interface, address)
        finally:
            if self._defended.get(key) is on_conflict:
                del self._defended[key]
                self._synced_inputs = None

    def gateways(self, interface: str) -> tuple[str, ...]:
        """Return the addresses of the default gateways on an interface."""
        return self._gateways.get(interface, ())

    def responding_neighbors(self, interface: str) -> list[str]:
        """Return the addresses of the gateways and members that answer this node's probes on an interface."""
        state = self._interfaces.get(interface)
        return [n.address for n in state.neighbors if state.health.is_responding(n)] if state else []

    async def _probe_address_conflict(self, interface: str, address: str) -> None:
        await checkpoint()  # lets addresses that start together share one refresh
        if self._synced_inputs is None:
            self._refresh_interface_health(anyio.current_time())
        state, link = self._interfaces.get(interface), self._links.link(interface)
        if state is not None and link is not None and _send_probe(state, address, link.mac, anonymous=True):
            await anyio.sleep(PROBE_TIMEOUT_SECONDS)
            self._receive_packets()

    # ------------------------------------------------------------ metrics
    def add_metrics(self, metrics: mpb.NodeFigures) -> None:
        """Add the monitored interfaces with their gateways, and the interfaces of ``metrics`` that have no link."""
        for name, state in sorted(self._interfaces.items()):
            interface = metrics.interfaces.add(name=name)
            for gateway in (neighbor for neighbor in state.neighbors if not neighbor.member):
                interface.gateways.add(address=gateway.address, responds=state.health.is_responding(gateway))
        for name in sorted(set(metrics.addresses.values())):
            if (link := self._links.link(name)) is not None and not (link.up and link.carrier):
                metrics.links_down.append(name)

    # ------------------------------------------------------------ lifecycle
    def request_refresh(self) -> None:
        """Schedule a refresh, because the set of monitored networks may have changed."""
        self._refresh_requested.set()

    async def run(self) -> None:
        """Monitor the interfaces until cancelled."""
        self._gateways = await to_thread.run_sync(default_gateways.read_gateways)
        async with anyio.create_task_group() as tasks:
            for loop in (self._watch_links, self._watch_routes, self._refresh_loop, self._fault_report_loop):
                tasks.start_soon(loop)
            try:
                await self._probe_loop()
            finally:
                for state in self._interfaces.values():
                    _close_listeners(state)

    async def _probe_loop(self) -> None:
        round_number = 0
        while True:
            self._refresh_interface_health(
                anyio.current_time(), send_probes=True, probe_conflicts=round_number % CONFLICT_PROBE_ROUNDS == 0
            )
            round_number += 1
            await anyio.sleep(self._probe_interval)

    @property
    def _probe_interval(self) -> float:
        return (
            FAST_PROBE_INTERVAL_SECONDS
            if any(state.health.has_suspect_neighbor for state in self._interfaces.values())
            else PROBE_INTERVAL_SECONDS
        )

    async def _refresh_loop(self) -> None:
        while True:
            await self._refresh_requested.wait()
            self._refresh_requested = anyio.Event()
            self._refresh_interface_health(anyio.current_time())

    def _refresh_interface_health(
        self, now: float, *, send_probes: bool = False, probe_conflicts: bool = False
    ) -> None:
        """Update the interfaces, process received packets, optionally send probes, and evaluate the faults."""
        networks = self._get_networks()
        if networks is not None:
            self._sync_interfaces(networks)
            self._receive_packets()
            if send_probes:
                self._send_probes(probe_conflicts=probe_conflicts)
            self._evaluate_faults(now)

    async def _watch_routes(self) -> None:
        stop, loop = threading.Event(), asyncio.get_running_loop()
        executor = ThreadPoolExecutor(1)
        try:
            while True:
                self._gateways = await loop.run_in_executor(
                    executor, default_gateways.wait_for_change, self._gateways, stop
                )
                self.request_refresh()
        finally:
            stop.set()
            executor.shutdown(wait=False)

    async def _watch_links(self) -> None:
        revision = self._links.revision
        while True:
            await self._links.wait_for_change(revision, "")  # links only: virtual IPs change by the hundred
            revision = self._links.revision
            self.request_refresh()

    async def _fault_report_loop(self) -> None:
        while True:
            await self._report_requested.wait()
            self._report_requested = anyio.Event()
            if self._faults_to_report is not None:
                await self._on_change(self._faults_to_report)

    # ------------------------------------------------------------ interfaces and listeners
    def _sync_interfaces(self, networks: MonitoredNetworks) -> None:
        """Create, update and remove interface states and listeners so that they match ``networks``."""
        inputs = networks, self._links.revision, self._gateways
        if inputs == self._synced_inputs:
            return
        links = (self._links.link(name) for _, name in socket.if_nameindex())
        self._local_macs = frozenset(link.mac for link in links if link is not None and link.mac)
        is_complete = True
        for name in self._interfaces.keys() - networks.interfaces:
            _close_listeners(self._interfaces.pop(name))
        for name in networks.interfaces:
            state = self._interfaces.setdefault(name, _MonitoredInterface(InterfaceHealth(name)))
            state.own_addresses = tuple(
                f"{a}/{prefix}" for a, prefix in self._links.addresses_on(name) if a not in networks.virtual_ips
            )
            state.neighbors = self._find_neighbors(name, state, networks)
            link = self._links.link(name)
            if state.index != (link.index if link else 0):
                _close_listeners(state)
                state.index = link.index if link else 0
            if link is not None and link.up:
                is_complete &= self._open_listeners(name, state)
        self._synced_inputs = inputs if is_complete else None

    def _find_neighbors(
        self, name: str, state: _MonitoredInterface, networks: MonitoredNetworks
    ) -> tuple[Neighbor, ...]:
        """Return the interface's default gateways and one on-link address of each member that has one."""
        neighbors = [Neighbor(address) for address in self._gateways.get(name, ())]
        subnets = [_parse_interface(own).network for own in state.own_addresses]
        for member, addresses in networks.members.items():
            on_link = [a for a in addresses if any(_parse_address(a) in net for net in subnets)]
            neighbors += [Neighbor(address, member) for address in on_link[:1]]
        return tuple(sorted(neighbors))

    def _open_listeners(self, name: str, state: _MonitoredInterface) -> bool:
        """Open the listeners that the interface needs, and return whether all of them are open.

        Those that cannot be opened are retried in the next round.
        """
        needed = {_ip_version(n.address) for n in state.neighbors}
        needed |= {_ip_version(address) for interface, address in self._defended if interface == name}
        for version in needed - state.listeners.keys():
            try:
                listener: NeighborListener = ArpListener(name) if version == 4 else NdpListener(name)
            except OSError as e:
                log.debug("%s: cannot listen: %s", name, e)
                continue
            state.listeners[version] = listener
        return needed <= state.listeners.keys()

    def _receive_packets(self) -> None:
        """Process the ARP and NDP packets received since the monitor last evaluated the interfaces.

        Health is evaluated in rounds, so nothing needs them sooner.
        """
        for name, state in self._interfaces.items():
            for listener in state.listeners.values():
                try:
                    for claim in listener.receive():
                        self._handle_address_claim(name, state, claim)
                except OSError as e:  # the link went down; reading resumes once it is up
                    log.debug("%s: cannot receive: %s", name, e)

    # ------------------------------------------------------------ probe rounds
    def _send_probes(self, *, probe_conflicts: bool) -> None:
        for name, state in self._interfaces.items():
            link = self._links.link(name)
            if link is None or not (link.up and link.carrier):
                continue
            for neighbor in state.neighbors:
                if _send_probe(state, neighbor.address, link.mac):
                    state.health.record_probe(neighbor)
            for interface, address in self._defended if probe_conflicts else ():
                if interface == name:
                    _send_probe(state, address, link.mac, anonymous=True)

    def _handle_address_claim(self, name: str, state: _MonitoredInterface, claim: ArpClaim) -> None:
        state.health.record_packet_from(claim.address)
        on_conflict = self._defended.get((name, claim.address))
        if on_conflict is not None and bytes.fromhex(claim.mac.replace(":", "")) not in self._local_macs:
            on_conflict(claim.mac or msg("network_check.unidentified_host", "an unidentified host"))

    def _evaluate_faults(self, now: float) -> None:
        faults = []
        for name, state in sorted(self._interfaces.items()):
            fault = state.health.evaluate_fault(self._link_error(name), state.neighbors, now)
            if fault is None and self._links.error:  # possibly stale state must not move groups
                message = msg(
                    "network_check.stale_state", t"{self._links.error}: the state of interface {name} may be stale"
                )
                fault = InterfaceFault(name, FaultLevel.UNSTEADY, message)
            if fault is not None:
                faults.append(fault)
        if tuple(faults) != self._last_faults:
            self._last_faults = self._faults_to_report = tuple(faults)
            self._report_requested.set()

    def _link_error(self, name: str) -> str:
        link = self._links.link(name)
        if link is None:
            return LinkProblem.MISSING.describe(name)
        if fault := alternative_name_fault(name, link):
            return fault
        if not link.up:
            return LinkProblem.DOWN.describe(name)
        return "" if link.carrier else LinkProblem.NO_CARRIER.describe(name)


def _send_probe(state: _MonitoredInterface, target: str, mac: bytes, *, anonymous: bool = False) -> bool:
    """Send an ARP or NDP probe and return whether it was sent. A probe that cannot be sent proves nothing.

    With ``anonymous``, an ARP probe carries no sender address.
    """
    version = _ip_version(target)
    listener, source = state.listeners.get(version), _source_address(state.own_addresses, target, anonymous)
    if listener is None or len(mac) != 6 or (version == 6 and not source):
        return False
    try:
        listener.query(target, source, mac)
    except OSError:
        return False
    return True


@lru_cache(maxsize=1024)
def _source_address(own_addresses: tuple[str, ...], target: str, anonymous: bool) -> str:
    """Return the local address to use as the source of a probe for ``target``, or "" to use none."""
    candidates = [_parse_interface(text) for text in own_addresses]
    if _ip_version(target) == 6:
        candidates = [i for i in candidates if i.version == 6 and i.is_link_local]
    else:
        candidates = [i for i in candidates if _parse_address(target) in i.network and not anonymous]
    return str(candidates[0].ip) if candidates else ""


@lru_cache(maxsize=1024)
def _parse_interface(text: str) -> ipaddress.IPv4Interface | ipaddress.IPv6Interface:
    return ipaddress.ip_interface(text)


@lru_cache(maxsize=1024)
def _parse_address(text: str) -> ipaddress.IPv4Address | ipaddress.IPv6Address:
    return ipaddress.ip_address(text)


def _ip_version(address: str) -> int:
    return 6 if ":" in address else 4


def _close_listeners(state: _MonitoredInterface) -> None:
    for listener in state.listeners.values():
        listener.socket.close()
    state.listeners.clear()
