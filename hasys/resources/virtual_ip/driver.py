"""Driver for VirtualIP resources, which keep an address on its interface only while this node holds the group.

The driver does not check connectivity through the interface. :mod:`hasys.monitors.network_monitor` reports that to the
leader, which moves the group if another node is better. Moreover, a resource that starts after the address may be what
gives the interface its carrier, such as a virtual machine on a bridge or a tunnel.

The address may be added before the permit arrives, because the guard's address filter blocks it. Drift, such as a
manual removal or a duplicate on another interface, is repaired as soon as the kernel reports it, or otherwise after the
next periodic dump.
"""

import ipaddress
from collections.abc import Awaitable, Callable
from contextlib import AbstractContextManager, nullcontext, suppress
from typing import NoReturn

import anyio

from hasys.api.schema.protobuf_time_conversion import duration_field_seconds
from hasys.api.schema.virtual_ip_interfaces import interface_on
from hasys.linux.netlink import INFINIBAND, Link
from hasys.model import virtual_mac
from hasys.model.coded_messages import msg
from hasys.resources import spec_defaults
from hasys.resources.driver import AddressTarget, Driver, DriverContext, FenceTarget, RelayTarget, State, TemporaryError
from hasys.resources.virtual_ip import announce
from hasys.resources.virtual_ip.addresses import AddressTable, AssignedAddress
from hasys.resources.virtual_ip.network_interfaces import alternative_name_fault
from hasys.resources.virtual_ip.virtual_mac_check import check_delivery
from hasys.v1 import objects_pb2

LINK_GRACE_SECONDS = 1.0
"""The time for which a missing interface is tolerated, because it may be being recreated.

An interface that was set down gets no grace period, because that does not happen by accident.
"""
CLAIM_GRACE_SECONDS = 0.5
"""The time after the first announcement in which a competing claim may be a late packet from the previous owner."""
DEFEND_INTERVAL_SECONDS = 0.25
"""The minimum interval between announcements that defend the address against another machine."""
CLAIM_EXPIRY_SECONDS = 60.0
"""The quiet time after which a new claim by the same machine raises another event."""
CLAIM_DEGRADED_SECONDS = 4.0
"""The time after another machine's last claim for which the resource is degraded. It spans three probes."""
CLAIM_EVENT_INTERVAL_SECONDS = 10.0
"""The minimum interval between claim events, however many MAC addresses are forged."""

RETRY_SECONDS = 0.2
"""The delay before a retry when the kernel rejects a change."""


AddressProbe = Callable[[], Awaitable[None]]
"""A function that probes the network for the address, and returns after any other owner has been reported."""
ClaimWatcher = Callable[[str, str, Callable[[str], None]], AbstractContextManager[AddressProbe | None]]
"""A factory for a context manager that watches for claims to an address.

Its arguments are the interface, the address, and a callback that receives the MAC address of every other machine that
claims the address while the block runs.
"""
NO_CLAIM_WATCHER: ClaimWatcher = lambda interface, address, challenged: nullcontext()  # noqa: E731
"""A watcher that never reports a claim."""


class LinkChecker:
    """A checker for whether an interface is usable."""

    def __init__(self, addresses: AddressTable, interface: str) -> None:
        self._addresses, self._name = addresses, interface
        self._lost_at: float | None = None

    def check(self, now: float) -> tuple[str, float]:
        """Return the problem with the interface or "", and the number of seconds for which it is still tolerated."""
        link = self._addresses.link(self._name)
        if link is not None and (fault := alternative_name_fault(self._name, link)):
            return fault, 0.0
        if link is not None and link.up:
            self._lost_at = None
            return "", 0.0
        if self._lost_at is None:
            self._lost_at = now
        if link is None:
            return msg(
                "virtual_ip.interface_missing", "interface {interface} does not exist", interface=self._name
            ), max(0.0, self._lost_at + LINK_GRACE_SECONDS - now)
        return msg(
            "virtual_ip.interface_down",
            "interface {interface} is down; run 'ip link set {interface} up'",
            interface=self._name,
        ), 0.0

    def reset(self) -> None:
        """Reset the grace period when the resource stops, so that it begins again at the next start."""
        self._lost_at = None


class VirtualIPDriver(Driver):
    """The driver of a VirtualIP resource."""

    def __init__(
        self,
        context: DriverContext,
        spec: objects_pb2.VirtualIPSpec,
        addresses: AddressTable,
        send: Callable[[str, Link], None] | None = None,
        watch_claims: ClaimWatcher = NO_CLAIM_WATCHER,
        conflict: Callable[[], str] = lambda: "",
        *,
        relay: bool = False,
        first_start: bool = False,
        get_neighbors: Callable[[str], list[str]] = lambda interface: [],
        on_announced: Callable[[str, int], None] = lambda address, epoch: None,
        on_removed: Callable[[str], None] = lambda address: None,
    ) -> None:
        """Create the driver.

        ``conflict`` returns why hasys must neither add nor remove the address, or "" if it may. ``relay`` means that
        this node answers for a farm: a rule of the guard forwards frames to all nodes, and the address on ``lo``
        belongs to the farm instance. ``first_start`` means that no node has run the resource yet, so the network is
        probed before the resource counts as running. ``on_announced`` and ``on_removed`` delimit the time in which
        clients can connect to the address on this node.
        """
        super().__init__(context)
        self._is_relay = relay
        parsed = ipaddress.ip_interface(spec.address)
        interface = interface_on(spec, context.instance.node)
        self.spec = spec
        self.desired = AssignedAddress(interface, str(parsed.ip), parsed.network.prefixlen)
        self._addresses = addresses
        self._send = send or announce.Announcer().send
        self._schedule = announce.AnnouncementSchedule(duration_field_seconds(spec, "announce_interval"))
        self._announced_mac = b""
        """The MAC address that was last announced. It can change on a bond, or when a virtual machine migrates."""
        self._link_checker = LinkChecker(addresses, interface)
        self._watch_claims = watch_claims
        self._conflict = conflict
        self._reported_claim = ("", float("-inf"))
        """The MAC address in the last claim event, and the time of that event."""
        self._claimed_at = self._defended_at = float("-inf")
        self._claimant = ""
        """The MAC address of the machine that claimed the address most recently."""
        self._mac = virtual_mac.resolve(spec.virtual_mac, self.desired.address)
        self._get_neighbors = get_neighbors
        self._problem = ""
        """Why clients cannot reach the address although it is assigned, or ""."""
        self._first_start = first_start
        self._on_announced, self._on_removed = on_announced, on_removed
        self._wait_scope: anyio.CancelScope | None = None

    def fence_targets(self) -> tuple[FenceTarget, ...]:
        if not self.desired.interface or self._conflict():
            return ()
        if self._is_relay:
            return (
                RelayTarget(self.desired.interface, self.desired.address, self.spec.way_in == objects_pb2.Multicast),
            )
        return (AddressTarget(self.desired.interface, self.desired.address, self._mac),)

    def assignments(self) -> tuple[AssignedAddress, ...]:
        """Return the assignments of the address that this resource manages."""
        assignments = self._addresses.assignments(self.desired.address)
        return (
            tuple(assigned for assigned in assignments if assigned.interface != "lo") if self._is_relay else assignments
        )

    async def adopt(self) -> bool:
        return not self._conflict() and self.desired in self.assignments()

    async def prepare(self) -> None:
        link = self._addresses.link(self.desired.interface)
        if link is None or not link.up or link.hardware == INFINIBAND:  # The filter cannot block ARP on InfiniBand.
            return
        if not (self._conflict() or await self.adopt()):
            await self._addresses.add(self.desired)

    async def run(self) -> None:
        if not self.desired.interface:
            self.set_state(State.FAILED, spec_defaults.no_interface_message(self.context.instance.node))
            return
        if conflict := self._conflict():
            self.set_state(State.FAILED, conflict)
            return
        if self.condition.state is not State.RUNNING:
            self.set_state(State.STARTING)
        try:
            async with anyio.create_task_group() as tasks:
                if self._mac:
                    tasks.start_soon(
                        check_delivery, self.desired, self._mac, self._addresses, self._get_neighbors, self._set_problem
                    )
                await self._keep_address()
        except ExceptionGroup as errors:  # The caller reports a single error.
            raise errors.exceptions[0] from None

    async def _keep_address(self) -> NoReturn:
        """Add and announce the address, and repair it until cancelled."""
        with self._watch_claims(self.desired.interface, self.desired.address, self._on_address_conflict) as probe:
            if self._first_start and probe is not None:
                await probe()
            self._first_start = False
            while True:
                revision = self._addresses.revision
                delay = await self._reconcile(anyio.current_time())
                with anyio.move_on_after(delay) as self._wait_scope:
                    await self._addresses.wait_for_change(revision, self.desired.address)

    def can_take_over(self, previous: Driver) -> bool:
        return (
            isinstance(previous, VirtualIPDriver)
            and previous.desired == self.desired
            and previous.fence_targets() == self.fence_targets()
        )

    def announce(self) -> None:
        link = self._addresses.link(self.desired.interface)
        if self.condition.state is State.RUNNING and link is not None:
            with suppress(OSError):  # The link is gone. A link event follows.
                self._send(self.desired.address, link)

    async def stop(self, *, force: bool) -> None:
        self._link_checker.reset()
        for assigned in () if self._conflict() else self.assignments():
            # After a fence no reset could be sent. A farm's connections survive, because another node takes over the
            # relay.
            await self._addresses.remove(assigned, reset_connections=not (force or self._is_relay))
        self._on_removed(self.desired.address)

    async def _reconcile(self, now: float) -> float | None:
        """Repair and announce the address. Return the seconds until the next pass, or None to wait for a change."""
        error, grace = self._link_checker.check(now)
        if error:
            self._schedule.started_at = None  # Announce again when the link is back.
            # This is not a failure of the resource. The leader decides whether another node is better.
            tolerated = grace > 0 and self.condition.state is State.RUNNING
            self.set_state(
                State.RUNNING if tolerated else State.STARTING,
                msg("resource.waiting_because", "waiting: {reason}", reason=error),
                degraded=False,
            )
            return grace if tolerated else None
        try:
            await self._ensure_address()
        except TemporaryError as e:
            self.set_state(State.STARTING, str(e))
            return RETRY_SECONDS
        link = self._addresses.link(self.desired.interface)
        if link is not None and not link.carrier:
            self._schedule.started_at = None  # Without a carrier nobody would receive it.
        else:
            self._announce_if_due(now)
            self._on_announced(self.desired.address, self.context.instance.epoch)
        due, claim_ends = self._schedule.next_due(), self._claimed_at + CLAIM_DEGRADED_SECONDS
        if now < claim_ends:
            claim = msg(
                "virtual_ip.address_conflict",
                "host {mac} also answers for {address}; remove the address from that host",
                mac=self._claimant,
                address=self.desired.address,
            )
            self.set_state(State.RUNNING, claim, degraded=True)
            due = min(due or claim_ends, claim_ends)
        else:
            self.set_state(State.RUNNING, link_warning(link) or self._problem, degraded=bool(self._problem))
        return None if due is None else max(0.0, due - anyio.current_time())

    def _set_problem(self, problem: str) -> None:
        """Make the running resource degraded with this message, or healthy again if the message is empty."""
        changed, self._problem = problem != self._problem, problem
        if changed and self._wait_scope is not None:
            self._wait_scope.cancel()

    async def _ensure_address(self) -> None:
        """Put the address on the right interface with the right prefix length, and remove it everywhere else."""
        assignments = self.assignments()
        for assigned in assignments:
            if assigned != self.desired:
                await self._addresses.remove(assigned)
                record_foreign_address(self.context, assigned)
        if self.desired not in assignments:
            await self._addresses.add(self.desired)
            if self.condition.state is State.RUNNING:
                record_missing_address(self.context, self.desired)
            self._schedule.started_at = None

    def _announce_if_due(self, now: float) -> None:
        link = self._addresses.link(self.desired.interface)
        if self._schedule.started_at is None or (link is not None and link.mac != self._announced_mac):
            self._schedule.restart(now)
        if link is None or not self._schedule.consume_due(now):
            return
        self._announced_mac = link.mac
        try:
            self._send(self.desired.address, link)
        except OSError:
            return  # The link is gone. A link event follows, and the schedule repeats.

    def _on_address_conflict(self, mac: str) -> None:
        """Defend the address against another machine by announcing it at once, and record an event for the operator."""
        now, started_at = anyio.current_time(), self._schedule.started_at
        established = (
            self.condition.state is State.RUNNING and started_at is not None and now >= started_at + CLAIM_GRACE_SECONDS
        )
        if not (established or self._first_start):
            return
        reported_mac, reported_at = self._reported_claim
        is_new_claim = now > self._claimed_at + CLAIM_EXPIRY_SECONDS
        self._claimed_at, self._claimant = now, mac
        if self._wait_scope is not None and not self.condition.degraded:
            self._wait_scope.cancel()
        if now >= self._defended_at + DEFEND_INTERVAL_SECONDS:
            self._defended_at = now
            self.announce()
        if (mac != reported_mac or is_new_claim) and now >= reported_at + CLAIM_EVENT_INTERVAL_SECONDS:
            self._reported_claim = mac, now
            self.context.record_event(
                "AddressTaken",
                msg("virtual_ip.address_claimed", t"{mac} on {self.desired.interface} claims {self.desired.address}"),
            )


def link_warning(link: Link | None) -> str:
    """Return why an address on this link may be unreachable even though it is assigned, or ""."""
    if link is not None and not link.carrier:
        return msg(
            "virtual_ip.no_carrier",
            "interface {interface} has no carrier; check the cable and the switch port",
            interface=link.name,
        )
    if link is not None and link.port_of:
        return msg(
            "virtual_ip.interface_is_port",
            "{interface} is a port of {master}, which receives its traffic; set interface: {master}",
            interface=link.name,
            master=link.port_of,
        )
    return ""


def record_foreign_address(context: DriverContext, assigned: AssignedAddress) -> None:
    message = msg(
        "virtual_ip.foreign_address", t"{assigned.address}/{assigned.prefix} was assigned to {assigned.interface}"
    )
    context.record_event("ForeignAddressRemoved", message)


def record_missing_address(context: DriverContext, desired: AssignedAddress) -> None:
    message = msg("virtual_ip.address_was_missing", t"{desired.address} was missing from {desired.interface}")
    context.record_event("DriftRepaired", message)
