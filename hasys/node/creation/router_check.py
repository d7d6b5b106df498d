"""Test whether a router can serve the ``gateway`` policy, through the same code that the guard uses.

Packets are sent only to a router that is in the subnet of both members, and only from the machine of one of them.
"""

import os
import time
from collections.abc import Callable, Sequence
from contextlib import closing, suppress
from dataclasses import dataclass
from pathlib import Path

from hasys.config import Member, router_address_error
from hasys.guard.event_loop import EventLoop
from hasys.guard.router_link import PacketRouterLink, find_router_network
from hasys.lease.gateway_wire import NO_ROUTER, Echo, GatewayCodec, is_echo
from hasys.model.coded_messages import msg
from hasys.model.errors import ConfigRefused, Refused
from hasys.monitors.default_gateways import read_gateways
from hasys.node.membership.machine_verification import filter_local_addresses
from hasys.util.files import read_or_empty

ASSUMPTION = msg(
    "router.conditions",
    "Policy gateway prevents a split brain only under these conditions, which no test can prove:\n"
    "  - The router is one physical device: no redundant pair, switch stack, or cloud or overlay router.\n"
    "  - No ACL, private VLAN or hypervisor firewall filters the traffic between the two servers.\n"
    "  - Neither server is ever paused or restored from a snapshot.",
)
"""The conditions that an operator must confirm before a cluster uses the policy."""

TIMEOUT_SECONDS = 1.5
"""The time to wait for the router's MAC address, and then for the first echo."""
ECHO_COUNT = 8
_INTERVAL_SECONDS = 0.0625
"""The guard's interval under the profile ``fast``, so that a rate limit affects the test as it would the guard."""
_ECHO_BYTES = 128
_MIN_DIRECT_HEARTBEATS = 5
"""The number of heartbeats that must arrive directly before the absence of forwarded ones is reported."""


class RouterNotTested(Refused):
    """This machine or this user cannot run the test, so nothing is known about the router."""


@dataclass(frozen=True, slots=True)
class RouterReport:
    """The result of a test that the router has passed."""

    summary: str
    warnings: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class _RouterPath:
    router: str
    me: Member
    members: Sequence[Member]


def check_router(router: str, members: Sequence[Member], me: Member | None = None) -> RouterReport:
    """Check the router setting of two members from the machine of ``me``, by default the member on this machine.

    The test blocks for half a second, or for up to three if it fails, and does not disturb a running guard. It raises
    :class:`RouterNotTested` if it cannot run here, and :class:`Refused` with the cause and the fix if the router is
    unusable.
    """
    if error := router_address_error(router, members):
        raise ConfigRefused(error)
    me = me or _find_local_member(members)
    if me is None:
        raise RouterNotTested(
            msg("router.not_on_member", t"router {router} can be tested only on one of the two nodes")
        )
    loop = EventLoop(time.monotonic)
    with closing(PacketRouterLink(_RouterPath(router, me, members), loop)) as link:
        return _EchoTest(router, link, loop).run()


def find_default_router(members: Sequence[Member]) -> str:
    """Return this machine's default gateway in the subnet of both members, or "". Nothing is sent."""
    if len(members) != 2 or (me := _find_local_member(members)) is None:
        return ""
    peer = next(member for member in members if member is not me)
    for gateways in read_gateways().values():
        for gateway in gateways:
            if not router_address_error(gateway, members):
                with suppress(Refused, OSError):
                    find_router_network(gateway, me, peer)
                    return gateway
    return ""


def _find_local_member(members: Sequence[Member]) -> Member | None:
    return next((member for member in members if filter_local_addresses(member.addresses)), None)


class _EchoTest:
    """One run of the test on a link that is not open yet."""

    def __init__(self, router: str, link: PacketRouterLink, loop: EventLoop) -> None:
        self._router, self._link, self._loop = router, link, loop
        self._codec = GatewayCodec("", "", "", os.urandom(16))
        self._sent = 0
        self._returned: set[bytes] = set()

    def run(self) -> RouterReport:
        link = self._link
        link.open(lambda payload: self._returned.add(payload) if is_echo(payload) else None)
        if not link.is_open:
            raise RouterNotTested(link.problem)
        if not link.interface:
            raise Refused(link.problem)
        self._repeat(lambda: link.maintain(self._loop.now(), may_change_router=True), lambda: link.has_arp_reply)
        if link.router_mac == NO_ROUTER:
            raise Refused(link.problem)
        self._repeat(self._send_echo, lambda: bool(self._returned))  # The router may first have to resolve this node.
        if not self._returned:
            raise Refused(link.problem or self._describe_missing_echoes())
        echoes = set[bytes]()
        self._repeat(lambda: echoes.add(self._send_echo()), lambda: len(echoes) == ECHO_COUNT)
        self._repeat(lambda: None, lambda: echoes <= self._returned)
        summary = msg(
            "router.passed",
            "router {router} ({mac} on {interface}) returned {count} of {total} echoes",
            router=self._router,
            mac=link.router_mac.hex(":"),
            interface=link.interface,
            count=len(echoes & self._returned),
            total=len(echoes),
        )
        return RouterReport(summary, tuple(self._find_warnings(has_loss=not echoes <= self._returned)))

    def _repeat(self, action: Callable[[], object], is_done: Callable[[], bool]) -> None:
        """Call ``action`` once per interval, until ``is_done`` returns True or the timeout is over."""
        for _ in range(round(TIMEOUT_SECONDS / _INTERVAL_SECONDS)):
            if is_done():
                return
            action()
            self._loop.call_at(self._loop.now() + _INTERVAL_SECONDS, self._loop.stop)
            self._loop.run()

    def _send_echo(self) -> bytes:
        self._sent += 1
        echo = self._codec.encode_echo(Echo(self._sent), _ECHO_BYTES)
        self._link.send_to_self(echo)
        return echo

    def _describe_missing_echoes(self) -> str:
        return msg(
            "router.no_echo",
            "router {router} does not return packets that this node addresses to itself; it may drop them as a LAND "
            "attack, or not forward within a subnet",
            router=self._router,
        )

    def _find_warnings(self, *, has_loss: bool) -> list[str]:
        link, warnings = self._link, []
        if has_loss:
            warnings.append(
                msg(
                    "router.loses_echoes",
                    "each lost echo delays a takeover; check the router for rate limits, and turn off its ICMP "
                    "redirects",
                )
            )
        if link.direct_heartbeats >= _MIN_DIRECT_HEARTBEATS and not link.forwarded_heartbeats:
            warnings.append(
                msg(
                    "router.no_forwarded_heartbeats",
                    "the other node's heartbeats arrive directly but not through the router; if 'hasys doctor' passes "
                    "there, remove the filter between the nodes, because it can cause a split brain",
                )
            )
        if any(_logs_martians(scope) for scope in ("all", link.interface)):
            warnings.append(
                msg(
                    "router.logs_martians",
                    "the kernel logs echoes as 'martian source', because log_martians is on; 'hasys help two-servers' "
                    "has a firewall rule that prevents this",
                )
            )
        return warnings


def _logs_martians(scope: str) -> bool:
    return read_or_empty(Path("/proc/sys/net/ipv4/conf", scope, "log_martians")).strip() == b"1"
