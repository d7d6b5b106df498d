"""The address of a farm: on ``lo`` of each node that serves a part of its clients, and on the interface of the one that
answers for it there. See docs/architecture/farms.md.

Each node that serves hears what comes for the farm's multicast address. Some switches, hypervisors and clouds pass none
of it, or none of what clients send: so each says something there once a second as a client would, and who hears nobody
is deaf, and serves nobody.
"""

from __future__ import annotations

import ipaddress
from collections.abc import Callable, Collection
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

import anyio

from hasys.api.schema.addresses import interface_on
from hasys.model.farms import is_seat, multicast_mac
from hasys.netlink import ETHERNET, Link
from hasys.resources import settings
from hasys.resources.addresses import Addresses, Held
from hasys.resources.greetings import DEAF, HURRY, PERIOD, Frames
from hasys.resources.port import Driver, SharedTrace, State, Surroundings, Temporary, Trace
from hasys.resources.virtual_ip import Attached, unreachable
from hasys.v1 import objects_pb2 as pb

FULL = 0.8
"""Part of the kernel's table of connections from which on it is worth a word: a full one drops new connections."""
TRACKED = Path("/proc/sys/net/netfilter")
_DEAF = "deaf: "


@dataclass(frozen=True, slots=True)
class Farm:
    """What the drivers of its addresses must know of it."""

    seed: int
    """Of the hash that gives each client a bucket."""
    sticky: bool = False
    """The hash knows the client's address alone."""
    sending: Callable[[], Collection[str]] = lambda: ()
    """Other nodes that say of their address that it is there: :func:`sends`."""


def sends(status: pb.ResourceStatus) -> bool:
    """Whether a node, which works, says something to the others, as its :class:`SeatIP` reports."""
    return status.state == State.RUNNING.value or status.message.startswith(_DEAF)


def belongs(held: Held, group: str, *, farm: bool) -> bool:
    """Whether an address that is there is this group's business: what a farm has on ``lo`` is its seat's."""
    return held.interface == "lo" if is_seat(group) else not (farm and held.interface == "lo")


class SeatIP(Driver):
    """On each node that serves clients."""

    def __init__(
        self,
        around: Surroundings,
        spec: pb.VirtualIPSpec,
        addresses: Addresses,
        farm: Farm,
        conflict: Callable[[], str] = lambda: "",
    ) -> None:
        super().__init__(around)
        ip = ipaddress.ip_interface(spec.address).ip
        self.wanted = Held("lo", str(ip), ip.max_prefixlen)
        self.interface = interface_on(spec, around.place.node)
        self.spec = spec
        self._addresses, self._farm, self._conflict = addresses, farm, conflict
        self._attached = Attached(addresses, self.interface)
        self._frames: Frames | None = None
        self._withdrawn = False
        self._placing = anyio.Lock(fast_acquire=True)
        self._alone_since = 0.0
        """When it was last heard, or known, that nobody else says anything."""

    def traces(self) -> tuple[Trace, ...]:
        if self._refusal():
            return ()
        balanced, farm = self.spec.way_in == pb.Balancer, self._farm
        return (SharedTrace(self.interface, self.wanted.address, farm.seed, farm.sticky, balanced),)

    async def adopt(self) -> bool:
        return not self._refusal() and self.wanted in self._holders()

    async def prepare(self) -> None:
        if not self._refusal():
            await self._place()

    async def run(self) -> None:
        if refusal := self._refusal():
            self.become(State.FAILED, refusal)
            return
        if self.condition.state is not State.RUNNING:
            self.become(State.STARTING)
        self._alone_since = anyio.current_time()
        try:
            while True:
                revision = self._addresses.revision
                await self._settle(anyio.current_time())
                with anyio.move_on_after(PERIOD if self.condition.state is State.RUNNING else HURRY):
                    await self._addresses.changed(revision, self.wanted.address)
        finally:
            self._close()

    def continues(self, earlier: Driver) -> bool:
        return isinstance(earlier, SeatIP) and earlier.traces() == self.traces()

    async def stop(self, *, force: bool) -> None:
        for held in () if self._conflict() else self._holders():
            await self._addresses.remove(held, hang_up=not force)

    async def set_withdrawn(self, withdrawn: bool) -> None:
        """Take the address off ``lo``, or put it back. Without it, clients on this node reach the other nodes."""
        if withdrawn == self._withdrawn or self._refusal():
            return
        async with self._placing:
            self._withdrawn = withdrawn
            with suppress(Temporary):  # the next check repeats it and reports the error
                await self._correct_lo()

    def _refusal(self) -> str:
        """Why the address cannot be served here; "" when it can."""
        if not self.interface:
            return settings.unnamed(self.around.place.node)
        return self._conflict() or (
            "" if self._farm.seed else "this node does not know yet how the farm shares clients"
        )

    def _holders(self) -> tuple[Held, ...]:
        return tuple(held for held in self._addresses.holders(self.wanted.address) if held.interface == "lo")

    async def _place(self) -> None:
        async with self._placing:
            if await self._correct_lo() and self.condition.state is State.RUNNING:
                self.around.record("DriftRepaired", f"{self.wanted.address} was missing on lo")

    async def _correct_lo(self) -> bool:
        """Add or remove the address as desired, and return whether it was added.

        Only the full prefix length may stay: with another one the whole network would be on ``lo``.
        """
        holders = self._holders()
        for held in holders:
            if self._withdrawn or held != self.wanted:
                await self._addresses.remove(held, hang_up=self._withdrawn)
        if self._withdrawn or self.wanted in holders:
            return False
        await self._addresses.add(self.wanted)
        return True

    async def _settle(self, now: float) -> None:
        trouble, grace = self._attached.trouble(now)
        try:
            await self._place()
        except Temporary as e:
            trouble, grace = str(e), 0.0
        if trouble:
            self._close()
            if not (grace > 0 and self.condition.state is State.RUNNING):
                self.become(State.STARTING, f"waiting: {trouble}")
            return
        link = self._addresses.link(self.interface)
        if link is None or self.spec.way_in == pb.Balancer:
            self.become(State.RUNNING, unreachable(link))
        elif link.hardware != ETHERNET:
            self.become(State.FAILED, f"interface {link.name} is no Ethernet: write wayIn: Balancer, with one in front")
        elif (others := self._unheard(link, now)) is None:
            self.become(State.RUNNING, unreachable(link) or _crowded())
        elif others:
            mac = multicast_mac(self.wanted.address).hex(":")
            why = f"no frame for {mac} came to {link.name} from {others}: let switches and hypervisors pass them"
            if self._frames is not None and self._frames.held_back:
                why = f"multicast snooping holds clients back from {link.name}: switch it off in the bridge or switch"
            self.become(State.STARTING, f"{_DEAF}{why}")

    def _unheard(self, link: Link, now: float) -> str | None:
        """The others, when they have been silent for too long; "" when that is open yet; None: all is well."""
        try:
            self._frames = self._frames or Frames(link.name, self.wanted.address, self.around.place.node)
            heard = self._frames.exchange(link, now)
        except OSError:  # the interface goes: its event is on the way
            self._close()
            return ""
        others = sorted({*self._farm.sending()} - {self.around.place.node})
        # What comes for the one that answers for the farm comes to its own address.
        relays = self.spec.way_in == pb.Relay and any(
            held.interface == self.interface for held in self._addresses.holders(self.wanted.address)
        )
        if not others or relays or now < heard + DEAF:
            self._alone_since = now if not others or relays else self._alone_since
            return None
        if now < self._alone_since + DEAF:
            return None if self.condition.state is State.RUNNING else ""
        return ", ".join(others)

    def _close(self) -> None:
        if self._frames is not None:
            self._frames.close()
            self._frames = None


def _crowded() -> str:
    """A word on the kernel's table of connections when it is nearly full; "" when there is nothing to say."""
    try:
        used, most = (int((TRACKED / f"nf_conntrack_{name}").read_text()) for name in ("count", "max"))
    except (OSError, ValueError):
        return ""
    if used < FULL * most:
        return ""
    return f"the kernel follows {used} connections of at most {most}: raise net.netfilter.nf_conntrack_max"
