"""VirtualIP: an address that is on the right interface while this node has the group, and nowhere on it otherwise.

Whether anybody is reached through that interface is not asked here: :mod:`hasys.monitors.networks` tells the leader,
who moves the group if another node is better. And what starts after the address may be what gives the interface its
carrier: a virtual machine on a bridge, a tunnel.

The address may be added before the permit: the guard's gate keeps it silent. Drift (removed by hand, a second copy on
another interface) is repaired as soon as the kernel tells of it, and by the periodic dump if it does not.
"""

from __future__ import annotations

import ipaddress
from collections.abc import Awaitable, Callable
from contextlib import AbstractContextManager, nullcontext, suppress

import anyio

from hasys.api.schema.addresses import interface_on
from hasys.netlink import INFINIBAND, Link
from hasys.resources import announce, settings
from hasys.resources.addresses import AddressTable, AssignedAddress
from hasys.resources.links import alternative_name_fault
from hasys.resources.port import AddressTarget, Driver, DriverContext, FenceTarget, RelayTarget, State, TemporaryError
from hasys.v1 import objects_pb2

LINK_GRACE_SECONDS = 1.0
"""Seconds for which a missing interface changes nothing: it is being made anew. One that was set down by hand is not
forgiven: nobody does that by accident."""
CLAIM_GRACE_SECONDS = 0.5
"""Seconds after the first announcement in which another claim may be a late word of the node that had it before."""
DEFEND_INTERVAL_SECONDS = 0.25
"""Shortest time in seconds between two announcements against a foreign machine."""
CLAIM_EXPIRY_SECONDS = 60.0
"""Seconds of silence after which a foreign machine that speaks again is an event again."""
CLAIM_DEGRADED_SECONDS = 4.0
"""Seconds after a foreign machine's last claim for which the resource is degraded. Three probes fall into this time."""
CLAIM_EVENT_INTERVAL_SECONDS = 10.0
"""Shortest time in seconds between two events, however many machines are forged."""

RETRY_SECONDS = 0.2
"""Seconds until the next attempt when the kernel refuses."""


AddressProbe = Callable[[], Awaitable[None]]
"""Asks the network who has the address, and returns after any foreign machine has been reported."""
ClaimWatcher = Callable[[str, str, Callable[[str], None]], AbstractContextManager[AddressProbe | None]]
"""Interface, address, and who hears the MAC address of each foreign machine that claims it while the block lasts."""
NO_CLAIM_WATCHER: ClaimWatcher = lambda interface, address, challenged: nullcontext()  # noqa: E731
"""Where nobody listens."""


class LinkChecker:
    """Whether an interface can be used."""

    def __init__(self, addresses: AddressTable, interface: str) -> None:
        self._addresses, self._name = addresses, interface
        self._lost_at: float | None = None

    def check(self, now: float) -> tuple[str, float]:
        """What is wrong with it ("" nothing), and for how many seconds more that is forgiven."""
        link = self._addresses.link(self._name)
        if link is not None and (fault := alternative_name_fault(self._name, link)):
            return fault, 0.0
        if link is not None and link.up:
            self._lost_at = None
            return "", 0.0
        if self._lost_at is None:
            self._lost_at = now
        if link is None:
            return f"interface {self._name} does not exist", max(0.0, self._lost_at + LINK_GRACE_SECONDS - now)
        return f"interface {self._name} is down: ip link set {self._name} up", 0.0

    def reset(self) -> None:
        """It is stopped: what is wrong begins anew with the next start."""
        self._lost_at = None


class VirtualIPDriver(Driver):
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
    ) -> None:
        """``conflict``: why the address is not ours to have or to take away; "" when it is. ``relay``: this node
        answers for a farm; a rule of the guard's passes frames on to all nodes, and what is on ``lo`` is the seat's.
        ``first_start``: no node has run the resource yet, so the network is probed before it counts as running."""
        super().__init__(context)
        self._is_relay = relay
        parsed = ipaddress.ip_interface(spec.address)
        interface = interface_on(spec, context.instance.node)
        self.spec = spec
        self.desired = AssignedAddress(interface, str(parsed.ip), parsed.network.prefixlen)
        self._addresses = addresses
        self._send = send or announce.Announcer().send
        self._schedule = announce.AnnouncementSchedule(settings.seconds(spec, "announce_interval"))
        self._announced_mac = b""
        """What neighbours were told last: a bond, or a virtual machine that moved, may have another one."""
        self._link_checker = LinkChecker(addresses, interface)
        self._watch_claims = watch_claims
        self._conflict = conflict
        self._reported_claim = ("", float("-inf"))
        """The foreign machine of the last event, and when that was."""
        self._claimed_at = self._defended_at = float("-inf")
        self._claimant = ""
        """The foreign machine that claimed the address last."""
        self._first_start = first_start
        self._wait_scope: anyio.CancelScope | None = None

    def fence_targets(self) -> tuple[FenceTarget, ...]:
        if not self.desired.interface or self._conflict():
            return ()
        if self._is_relay:
            return (
                RelayTarget(self.desired.interface, self.desired.address, self.spec.way_in == objects_pb2.Multicast),
            )
        return (AddressTarget(self.desired.interface, self.desired.address),)

    def assignments(self) -> tuple[AssignedAddress, ...]:
        """Where the address is, as far as this resource puts it there and takes it away."""
        assignments = self._addresses.assignments(self.desired.address)
        return (
            tuple(assigned for assigned in assignments if assigned.interface != "lo") if self._is_relay else assignments
        )

    async def adopt(self) -> bool:
        return not self._conflict() and self.desired in self.assignments()

    async def prepare(self) -> None:
        link = self._addresses.link(self.desired.interface)
        if link is None or not link.up or link.hardware == INFINIBAND:  # there the gate does not know ARP
            return
        if not (self._conflict() or await self.adopt()):
            await self._addresses.add(self.desired)

    async def run(self) -> None:
        if not self.desired.interface:
            self.set_state(State.FAILED, settings.no_interface_message(self.context.instance.node))
            return
        if conflict := self._conflict():
            self.set_state(State.FAILED, conflict)
            return
        if self.condition.state is not State.RUNNING:
            self.set_state(State.STARTING)
        with self._watch_claims(self.desired.interface, self.desired.address, self._on_foreign_claim) as probe:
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
            with suppress(OSError):  # the link went away: its event is on the way
                self._send(self.desired.address, link)

    async def stop(self, *, force: bool) -> None:
        self._link_checker.reset()
        for assigned in () if self._conflict() else self.assignments():
            # After a fence nothing could leave, and a farm's connections go on: another node answers for it.
            await self._addresses.remove(assigned, reset_connections=not (force or self._is_relay))

    async def _reconcile(self, now: float) -> float | None:
        """Make it so, as far as possible; returns the seconds after which to look again."""
        error, grace = self._link_checker.check(now)
        if error:
            self._schedule.started_at = None  # to be announced anew when the link is back
            # Not a failure of the resource: whether another node is better off is the leader's to judge.
            tolerated = grace > 0 and self.condition.state is State.RUNNING
            self.set_state(State.RUNNING if tolerated else State.STARTING, f"waiting: {error}", degraded=False)
            return grace if tolerated else None
        try:
            await self._ensure_address()
        except TemporaryError as e:
            self.set_state(State.STARTING, str(e))
            return RETRY_SECONDS
        link = self._addresses.link(self.desired.interface)
        if link is not None and not link.carrier:
            self._schedule.started_at = None  # nobody hears it now
        else:
            self._announce_if_due(now)
        due, claim_ends = self._schedule.next_due(), self._claimed_at + CLAIM_DEGRADED_SECONDS
        if now < claim_ends:
            claim = f"the machine {self._claimant} also answers for {self.desired.address}; remove the address there"
            self.set_state(State.RUNNING, claim, degraded=True)
            due = min(due or claim_ends, claim_ends)
        else:
            self.set_state(State.RUNNING, link_warning(link), degraded=False)
        return None if due is None else max(0.0, due - anyio.current_time())

    async def _ensure_address(self) -> None:
        """On the right interface, with the right prefix, and nowhere else."""
        assignments = self.assignments()
        for assigned in assignments:
            if assigned != self.desired:
                await self._addresses.remove(assigned)
                message = f"{assigned.address}/{assigned.prefix} was on {assigned.interface}"
                self.context.record_event("ForeignAddressRemoved", message)
        if self.desired not in assignments:
            await self._addresses.add(self.desired)
            if self.condition.state is State.RUNNING:
                missing = f"{self.desired.address} was missing on {self.desired.interface}"
                self.context.record_event("DriftRepaired", missing)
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
            return  # the link went away: its event is on the way, the schedule repeats

    def _on_foreign_claim(self, mac: str) -> None:
        """A foreign machine claims the address: neighbours hear at once where it really is, and an operator too."""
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
                "AddressTaken", f"{mac} on {self.desired.interface} claims {self.desired.address}"
            )


def link_warning(link: Link | None) -> str:
    """Why nobody may reach an address on this link, though it is there; "" when nothing speaks against it."""
    if link is not None and not link.carrier:
        return f"interface {link.name} has no carrier: cable or switch port"
    if link is not None and link.port_of:
        return f"{link.name} is a port of {link.port_of}, which has its traffic: write interface: {link.port_of}"
    return ""
