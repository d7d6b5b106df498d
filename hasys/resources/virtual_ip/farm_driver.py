"""Driver for the virtual IP of a farm instance.

A farm's address is on ``lo`` of every node that serves a share of the clients, and on the network interface of the one
node that answers for it. See docs/development/architecture/farms.md.

Every serving node must receive the frames for the farm's multicast address. Some switches, hypervisors and clouds drop
all of them, or those that clients send. Each node therefore sends a probe to that address once per second, the way a
client would. A node that receives no probes reports itself as ``deaf`` and serves no clients.
"""

import ipaddress
from collections.abc import Callable, Collection
from contextlib import suppress
from pathlib import Path

import anyio

from hasys.api.schema.virtual_ip_interfaces import interface_on
from hasys.linux.netlink import ETHERNET, Link
from hasys.model.coded_messages import msg
from hasys.model.farm_names import is_instance, multicast_mac
from hasys.model.value_class import value_class
from hasys.resources import spec_defaults
from hasys.resources.driver import Driver, DriverContext, FenceTarget, SharedAddressTarget, State, TemporaryError
from hasys.resources.virtual_ip.addresses import AddressTable, AssignedAddress
from hasys.resources.virtual_ip.driver import LinkChecker, link_warning
from hasys.resources.virtual_ip.multicast_probe import (
    FAST_POLL_SECONDS,
    PROBE_SECONDS,
    PROBE_TIMEOUT_SECONDS,
    MulticastProbe,
)
from hasys.v1 import objects_pb2 as pb

CONNTRACK_WARNING_RATIO = 0.8
"""The fill ratio of the connection tracking table that triggers a warning. A full table drops new connections."""
NETFILTER_SYSCTL_DIR = Path("/proc/sys/net/netfilter")


@value_class
class FarmSettings:
    """The properties of a farm that its virtual IP drivers need."""

    seed: int
    """The seed of the hash that maps each client to a bucket."""
    sticky: bool = False
    """Whether the hash uses only the client's address, and not its port."""
    probing_nodes: Callable[[str], Collection[str]] = lambda address: ()
    """Return the other nodes whose status shows that they probe an address. See :func:`is_sending_probes`."""
    sticky_ports: tuple[int, ...] = ()
    """The ports, in ascending order, that are sticky although the farm is not."""


def is_sending_probes(status: pb.ResourceStatus) -> bool:
    """Return whether a live node sends probes, judging by the status that its :class:`FarmInstanceIP` reports."""
    return status.state == State.RUNNING.value or status.probing


def belongs_to_group(assigned: AssignedAddress, group: str, *, farm: bool) -> bool:
    """Return whether ``group`` manages this assigned address. A farm's address on ``lo`` belongs to the instance."""
    return assigned.interface == "lo" if is_instance(group) else not (farm and assigned.interface == "lo")


class FarmInstanceIP(Driver):
    """The driver that keeps a farm's address on ``lo`` of a node that serves clients."""

    def __init__(
        self,
        context: DriverContext,
        spec: pb.VirtualIPSpec,
        addresses: AddressTable,
        farm: FarmSettings,
        conflict: Callable[[], str] = lambda: "",
    ) -> None:
        super().__init__(context)
        ip = ipaddress.ip_interface(spec.address).ip
        self.desired = AssignedAddress("lo", str(ip), ip.max_prefixlen)
        self.interface = interface_on(spec, context.instance.node)
        self.spec = spec
        self._addresses, self._farm, self._conflict = addresses, farm, conflict
        self._link_checker = LinkChecker(addresses, self.interface)
        self._probe: MulticastProbe | None = None
        self._withdrawn = False
        self._lo_lock = anyio.Lock(fast_acquire=True)
        self._alone_since = 0.0
        """The last time at which this node was known not to expect probes from any other node."""

    def fence_targets(self) -> tuple[FenceTarget, ...]:
        if self._config_error():
            return ()
        balanced, farm = self.spec.way_in == pb.Balancer, self._farm
        return (
            SharedAddressTarget(
                self.interface, self.desired.address, farm.seed, farm.sticky, balanced, farm.sticky_ports
            ),
        )

    async def adopt(self) -> bool:
        return not self._config_error() and self.desired in self._lo_assignments()

    async def prepare(self) -> None:
        if not self._config_error():
            await self._ensure_address()

    async def run(self) -> None:
        if error := self._config_error():
            self.set_state(State.FAILED, error)
            return
        if self.condition.state is not State.RUNNING:
            self.set_state(State.STARTING)
        self._alone_since = anyio.current_time()
        try:
            while True:
                revision = self._addresses.revision
                await self._reconcile(anyio.current_time())
                with anyio.move_on_after(PROBE_SECONDS if self.condition.state is State.RUNNING else FAST_POLL_SECONDS):
                    await self._addresses.wait_for_change(revision, self.desired.address)
        finally:
            self._close_probe()

    def can_take_over(self, previous: Driver) -> bool:
        return isinstance(previous, FarmInstanceIP) and previous.fence_targets() == self.fence_targets()

    async def stop(self, *, force: bool) -> None:
        for assigned in () if self._conflict() else self._lo_assignments():
            await self._addresses.remove(assigned, reset_connections=not force)

    async def set_withdrawn(self, withdrawn: bool) -> None:
        """Remove the address from ``lo``, or put it back. Without it, clients on this node reach the other nodes."""
        if withdrawn == self._withdrawn or self._config_error():
            return
        async with self._lo_lock:
            self._withdrawn = withdrawn
            with suppress(TemporaryError):  # The next check retries and reports the error.
                await self._reconcile_loopback_address()

    def _config_error(self) -> str:
        """Return why the address cannot be served on this node, or "" if it can."""
        if not self.interface:
            return spec_defaults.no_interface_message(self.context.instance.node)
        return self._conflict() or (
            ""
            if self._farm.seed
            else msg(
                "virtual_ip.farm_seed_unknown", "this node has not yet received the farm's client distribution settings"
            )
        )

    def _lo_assignments(self) -> tuple[AssignedAddress, ...]:
        return tuple(
            assigned for assigned in self._addresses.assignments(self.desired.address) if assigned.interface == "lo"
        )

    async def _ensure_address(self) -> None:
        async with self._lo_lock:
            if await self._reconcile_loopback_address() and self.condition.state is State.RUNNING:
                self.context.record_event(
                    "DriftRepaired",
                    msg(
                        "virtual_ip.address_was_missing",
                        "{address} was missing from {interface}",
                        address=self.desired.address,
                        interface="lo",
                    ),
                )

    async def _reconcile_loopback_address(self) -> bool:
        """Add or remove the address as desired, and return whether it was added.

        Only the full prefix length may stay. Any other would put the whole network on ``lo``.
        """
        assignments = self._lo_assignments()
        for assigned in assignments:
            if self._withdrawn or assigned != self.desired:
                await self._addresses.remove(assigned, reset_connections=self._withdrawn)
        if self._withdrawn or self.desired in assignments:
            return False
        await self._addresses.add(self.desired)
        return True

    async def _reconcile(self, now: float) -> None:
        """Repair the address, exchange probes, and update the condition."""
        error, grace = self._link_checker.check(now)
        try:
            await self._ensure_address()
        except TemporaryError as e:
            error, grace = str(e), 0.0
        if error:
            self._close_probe()
            if not (grace > 0 and self.condition.state is State.RUNNING):
                self.set_state(State.STARTING, msg("resource.waiting_because", "waiting: {reason}", reason=error))
            return
        link = self._addresses.link(self.interface)
        if link is None or self.spec.way_in == pb.Balancer:
            self.set_state(State.RUNNING, link_warning(link))
        elif link.hardware != ETHERNET:
            self.set_state(
                State.FAILED,
                msg(
                    "virtual_ip.not_ethernet",
                    "interface {interface} is not Ethernet; set ingress: Balancer and use an external load balancer",
                    interface=link.name,
                ),
            )
        elif (silent_nodes := self._probe_and_list_unreachable_nodes(link, now)) is None:
            self.set_state(State.RUNNING, link_warning(link) or _conntrack_warning())
        elif silent_nodes:
            mac = multicast_mac(self.desired.address).hex(":")
            cause = msg(
                "virtual_ip.multicast_not_received",
                "{interface} received no frames for {mac} from {names}; configure switches and hypervisors "
                "to forward them",
                interface=link.name,
                mac=mac,
                names=silent_nodes,
            )
            if self._probe is not None and self._probe.is_ip_blocked:
                cause = msg(
                    "virtual_ip.multicast_snooping",
                    "multicast snooping blocks client traffic to {interface}; disable it on the bridge or switch",
                    interface=link.name,
                )
            message = msg("virtual_ip.no_multicast", t"deaf: {cause}")
            self.set_state(State.STARTING, message, probing=True)

    def _probe_and_list_unreachable_nodes(self, link: Link, now: float) -> str | None:
        """Exchange multicast probes with the farm's other nodes, and return their names if none arrives in time.

        Return "" if it is too early to tell, and None if there is no problem.
        """
        try:
            self._probe = self._probe or MulticastProbe(link.name, self.desired.address, self.context.instance.node)
            received_at = self._probe.exchange(link, now)
        except OSError:  # The interface is going away. A link event follows.
            self._close_probe()
            return ""
        others = sorted({*self._farm.probing_nodes(self.desired.address)} - {self.context.instance.node})
        # The relay node receives client traffic at its own MAC address, so it does not need multicast.
        is_relay = self.spec.way_in == pb.Relay and any(
            assigned.interface == self.interface for assigned in self._addresses.assignments(self.desired.address)
        )
        if not others or is_relay or now < received_at + PROBE_TIMEOUT_SECONDS:
            self._alone_since = now if not others or is_relay else self._alone_since
            return None
        if now < self._alone_since + PROBE_TIMEOUT_SECONDS:
            return None if self.condition.state is State.RUNNING else ""
        return ", ".join(others)

    def _close_probe(self) -> None:
        if self._probe is not None:
            self._probe.close()
            self._probe = None


def _conntrack_warning() -> str:
    """Return a warning if the connection tracking table is nearly full, or "" otherwise."""
    try:
        used, limit = (int((NETFILTER_SYSCTL_DIR / f"nf_conntrack_{name}").read_text()) for name in ("count", "max"))
    except OSError, ValueError:
        return ""
    if used < CONNTRACK_WARNING_RATIO * limit:
        return ""
    return msg(
        "virtual_ip.conntrack_nearly_full",
        t"the connection tracking table is nearly full ({used} of {limit}); raise net.netfilter.nf_conntrack_max",
    )
