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
from hasys.resources.addresses import Addresses, Held
from hasys.resources.links import alternative_name_fault
from hasys.resources.port import AddressTrace, Driver, RelayTrace, State, Surroundings, Temporary, Trace
from hasys.v1 import objects_pb2

LINK_GRACE = 1.0
"""Seconds for which a missing interface changes nothing: it is being made anew. One that was set down by hand is not
forgiven: nobody does that by accident."""
CLAIM_GRACE = 0.5
"""Seconds after the first announcement in which another claim may be a late word of the node that had it before."""
DEFEND = 0.25
"""Shortest time in seconds between two announcements against a foreign machine."""
CLAIM_OVER = 60.0
"""Seconds of silence after which a foreign machine that speaks again is an event again."""
CLAIM_CURRENT = 4.0
"""Seconds after a foreign machine's last claim for which the resource is degraded. Three probes fall into this time."""
CLAIM_EVENTS = 10.0
"""Shortest time in seconds between two events, however many machines are forged."""

RETRY = 0.2
"""Seconds until the next attempt when the kernel refuses."""


Probe = Callable[[], Awaitable[None]]
"""Asks the network who has the address, and returns after any foreign machine has been reported."""
Defended = Callable[[str, str, Callable[[str], None]], AbstractContextManager[Probe | None]]
"""Interface, address, and who hears the MAC address of each foreign machine that claims it while the block lasts."""
UNHEARD: Defended = lambda interface, address, challenged: nullcontext()  # noqa: E731
"""Where nobody listens."""


class Attached:
    """Whether an interface can be used."""

    def __init__(self, addresses: Addresses, interface: str) -> None:
        self._addresses, self._name = addresses, interface
        self._lost: float | None = None

    def trouble(self, now: float) -> tuple[str, float]:
        """What is wrong with it ("" nothing), and for how many seconds more that is forgiven."""
        link = self._addresses.link(self._name)
        if link is not None and (fault := alternative_name_fault(self._name, link)):
            return fault, 0.0
        if link is not None and link.up:
            self._lost = None
            return "", 0.0
        if self._lost is None:
            self._lost = now
        if link is None:
            return f"interface {self._name} does not exist", max(0.0, self._lost + LINK_GRACE - now)
        return f"interface {self._name} is down: ip link set {self._name} up", 0.0

    def forget(self) -> None:
        """It is stopped: what is wrong begins anew with the next start."""
        self._lost = None


class VirtualIP(Driver):
    def __init__(
        self,
        around: Surroundings,
        spec: objects_pb2.VirtualIPSpec,
        addresses: Addresses,
        send: Callable[[str, Link], None] | None = None,
        defended: Defended = UNHEARD,
        conflict: Callable[[], str] = lambda: "",
        *,
        relay: bool = False,
        first_start: bool = False,
    ) -> None:
        """``conflict``: why the address is not ours to have or to take away; "" when it is. ``relay``: this node
        answers for a farm; a rule of the guard's passes frames on to all nodes, and what is on ``lo`` is the seat's.
        ``first_start``: no node has run the resource yet, so the network is probed before it counts as running."""
        super().__init__(around)
        self._relay = relay
        parsed = ipaddress.ip_interface(spec.address)
        interface = interface_on(spec, around.place.node)
        self.spec = spec
        self.wanted = Held(interface, str(parsed.ip), parsed.network.prefixlen)
        self._addresses = addresses
        self._send = send or announce.Announcer().send
        self._schedule = announce.Schedule(settings.seconds(spec, "announce_interval"))
        self._told_mac = b""
        """What neighbours were told last: a bond, or a virtual machine that moved, may have another one."""
        self._attached = Attached(addresses, interface)
        self._defended_while = defended
        self._conflict = conflict
        self._claim_told = ("", float("-inf"))
        """The foreign machine of the last event, and when that was."""
        self._claim_heard = self._defended = float("-inf")
        self._claimant = ""
        """The foreign machine that claimed the address last."""
        self._first_start = first_start
        self._waiting: anyio.CancelScope | None = None

    def traces(self) -> tuple[Trace, ...]:
        if not self.wanted.interface or self._conflict():
            return ()
        if self._relay:
            return (RelayTrace(self.wanted.interface, self.wanted.address, self.spec.way_in == objects_pb2.Multicast),)
        return (AddressTrace(self.wanted.interface, self.wanted.address),)

    def holders(self) -> tuple[Held, ...]:
        """Where the address is, as far as this resource puts it there and takes it away."""
        found = self._addresses.holders(self.wanted.address)
        return tuple(held for held in found if held.interface != "lo") if self._relay else found

    async def adopt(self) -> bool:
        return not self._conflict() and self.wanted in self.holders()

    async def prepare(self) -> None:
        link = self._addresses.link(self.wanted.interface)
        if link is None or not link.up or link.hardware == INFINIBAND:  # there the gate does not know ARP
            return
        if not (self._conflict() or await self.adopt()):
            await self._addresses.add(self.wanted)

    async def run(self) -> None:
        if not self.wanted.interface:
            self.become(State.FAILED, settings.unnamed(self.around.place.node))
            return
        if refusal := self._conflict():
            self.become(State.FAILED, refusal)
            return
        if self.condition.state is not State.RUNNING:
            self.become(State.STARTING)
        with self._defended_while(self.wanted.interface, self.wanted.address, self._challenged) as probe:
            if self._first_start and probe is not None:
                await probe()
            self._first_start = False
            while True:
                revision = self._addresses.revision
                wait = await self._settle(anyio.current_time())
                with anyio.move_on_after(wait) as self._waiting:
                    await self._addresses.changed(revision, self.wanted.address)

    def continues(self, earlier: Driver) -> bool:
        return isinstance(earlier, VirtualIP) and earlier.wanted == self.wanted and earlier.traces() == self.traces()

    def announce(self) -> None:
        link = self._addresses.link(self.wanted.interface)
        if self.condition.state is State.RUNNING and link is not None:
            with suppress(OSError):  # the link went away: its event is on the way
                self._send(self.wanted.address, link)

    async def stop(self, *, force: bool) -> None:
        self._attached.forget()
        for held in () if self._conflict() else self.holders():
            # After a fence nothing could leave, and a farm's connections go on: another node answers for it.
            await self._addresses.remove(held, hang_up=not (force or self._relay))

    async def _settle(self, now: float) -> float | None:
        """Make it so, as far as possible; returns the seconds after which to look again."""
        trouble, grace = self._attached.trouble(now)
        if trouble:
            self._schedule.begun = None  # to be announced anew when the link is back
            # Not a failure of the resource: whether another node is better off is the leader's to judge.
            forgiven = grace > 0 and self.condition.state is State.RUNNING
            self.become(State.RUNNING if forgiven else State.STARTING, f"waiting: {trouble}", degraded=False)
            return grace if forgiven else None
        try:
            await self._place()
        except Temporary as e:
            self.become(State.STARTING, str(e))
            return RETRY
        link = self._addresses.link(self.wanted.interface)
        if link is not None and not link.carrier:
            self._schedule.begun = None  # nobody hears it now
        else:
            self._announce(now)
        due, claim_ends = self._schedule.next(), self._claim_heard + CLAIM_CURRENT
        if now < claim_ends:
            claim = f"the machine {self._claimant} also answers for {self.wanted.address}; remove the address there"
            self.become(State.RUNNING, claim, degraded=True)
            due = min(due or claim_ends, claim_ends)
        else:
            self.become(State.RUNNING, unreachable(link), degraded=False)
        return None if due is None else max(0.0, due - anyio.current_time())

    async def _place(self) -> None:
        """On the right interface, with the right prefix, and nowhere else."""
        holders = self.holders()
        for held in holders:
            if held != self.wanted:
                await self._addresses.remove(held)
                where = f"{held.address}/{held.prefix} was on {held.interface}"
                self.around.record("ForeignAddressRemoved", where)
        if self.wanted not in holders:
            await self._addresses.add(self.wanted)
            if self.condition.state is State.RUNNING:
                missing = f"{self.wanted.address} was missing on {self.wanted.interface}"
                self.around.record("DriftRepaired", missing)
            self._schedule.begun = None

    def _announce(self, now: float) -> None:
        link = self._addresses.link(self.wanted.interface)
        if self._schedule.begun is None or (link is not None and link.mac != self._told_mac):
            self._schedule.restart(now)
        if link is None or not self._schedule.due(now):
            return
        self._told_mac = link.mac
        try:
            self._send(self.wanted.address, link)
        except OSError:
            return  # the link went away: its event is on the way, the schedule repeats

    def _challenged(self, mac: str) -> None:
        """A foreign machine claims the address: neighbours hear at once where it really is, and an operator too."""
        now, begun = anyio.current_time(), self._schedule.begun
        established = self.condition.state is State.RUNNING and begun is not None and now >= begun + CLAIM_GRACE
        if not (established or self._first_start):
            return
        told, told_at = self._claim_told
        again = now > self._claim_heard + CLAIM_OVER
        self._claim_heard, self._claimant = now, mac
        if self._waiting is not None and not self.condition.degraded:
            self._waiting.cancel()
        if now >= self._defended + DEFEND:
            self._defended = now
            self.announce()
        if (mac != told or again) and now >= told_at + CLAIM_EVENTS:
            self._claim_told = mac, now
            self.around.record("AddressTaken", f"{mac} on {self.wanted.interface} claims {self.wanted.address}")


def unreachable(link: Link | None) -> str:
    """Why nobody may reach an address on this link, though it is there; "" when nothing speaks against it."""
    if link is not None and not link.carrier:
        return f"interface {link.name} has no carrier: cable or switch port"
    if link is not None and link.port_of:
        return f"{link.name} is a port of {link.port_of}, which has its traffic: write interface: {link.port_of}"
    return ""
