"""Test the kernel-enforced lease with real packets.

A blocked address must send and answer nothing, and the kernel must block an address by itself when the lease expires.
"""

import socket
import time
from collections.abc import Callable, Iterator
from contextlib import suppress
from pathlib import Path

import pytest

from hasys.guard import address_filter_ruleset
from hasys.guard.address_filter import EGRESS_HOOK_VARIABLE, AddressFilter, LeaseExpired
from hasys.guard.address_filter_ruleset import FUSE_MARK, group_mark
from hasys.guard.nft import Nft
from hasys.guard.nft_elements import NftElements
from tests.proofs import proves
from tests.support.lab.guard_rig import (
    CONT,
    ENTRIES,
    KILL,
    NODE4,
    STOP,
    TTL,
    VIP4,
    VIP6,
    GuardRig,
    GuardSession,
    Namespace,
    can_reach,
    pinging,
    until,
)

pytestmark = [pytest.mark.lab, pytest.mark.slow]

QUIET_SECONDS = 0.3
"""The observation period, during which an unblocked address would answer 60 times."""
CLOCK_TOLERANCE_SECONDS = 0.02
"""The tolerance for this test's own time measurements."""


@pytest.fixture(params=["egress hook", "output filter"])
def rig(tmp_path: Path, request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> Iterator[GuardRig]:
    if request.param == "output filter":
        monkeypatch.setenv(EGRESS_HOOK_VARIABLE, "off")
    with GuardRig(tmp_path) as new_rig:
        yield new_rig


@pytest.fixture
def blocked(rig: GuardRig) -> GuardSession:
    """Start a guard whose group is planned and whose addresses are on the interface but not yet permitted."""
    return plan_without_permit(rig, rig.start_guard())


def plan_without_permit(rig: GuardRig, guard: GuardSession) -> GuardSession:
    assert guard.request("plan", group="web", epoch=1, version=1, entries=ENTRIES)["state"] == "pending"
    rig.add_addresses()
    return guard


def permit(rig: GuardRig, guard: GuardSession) -> None:
    rig.leader.grant({"web": (1, 1)})
    guard.wait_event(event="permitted", group="web", epoch=1)


def test_blocked_address_answers_no_arp_or_neighbor_solicitation(rig: GuardRig, blocked: GuardSession) -> None:
    with pinging(rig.peer, VIP4, VIP6) as pingers:  # Each ping first resolves the MAC address.
        assert all(pinger.is_silent_for(QUIET_SECONDS) for pinger in pingers)
        for address in (VIP4, VIP6):
            assert "lladdr" not in rig.peer.run(f"ip neigh show {address}")
        permit(rig, blocked)
        for pinger in pingers:
            pinger.wait_answer()
    for address in (VIP4, VIP6):
        assert "lladdr" in rig.peer.run(f"ip neigh show {address}")


def test_blocked_address_answers_no_ping_or_connection_when_mac_is_known(rig: GuardRig, blocked: GuardSession) -> None:
    rig.add_static_neighbors()
    with rig.listen(8080), pinging(rig.peer, VIP4, VIP6) as pingers:
        assert all(pinger.is_silent_for(QUIET_SECONDS) for pinger in pingers)
        assert not any(can_reach(rig.peer, a, 8080) for a in (VIP4, VIP6))
        permit(rig, blocked)
        assert all(can_reach(rig.peer, a, 8080) for a in (VIP4, VIP6))
        for pinger in pingers:
            pinger.wait_answer()


def test_blocked_address_is_unreachable_from_its_own_node(rig: GuardRig, blocked: GuardSession) -> None:
    with rig.listen(8080):
        assert not any(can_reach(rig.node, a, 8080) for a in (VIP4, VIP6))
        permit(rig, blocked)
        assert all(can_reach(rig.node, a, 8080) for a in (VIP4, VIP6))


def test_blocked_address_is_unreachable_through_another_interface(rig: GuardRig, blocked: GuardSession) -> None:
    rig.peer.run(f"ip link add eth1 type veth peer name eth1 netns {rig.node.pid}; ip link set eth1 up")
    rig.node.run("ip link set eth1 up; ip addr add 10.78.0.1/24 dev eth1")
    rig.peer.run(f"ip addr add 10.78.0.2/24 dev eth1; ip route replace {VIP4}/32 via 10.78.0.1")
    until(lambda: "in_ieth1" in rig.node.run("nft list ruleset"), "gate on the new interface")
    with rig.listen(8080):
        assert not can_reach(rig.peer, VIP4, 8080)
        permit(rig, blocked)
        assert can_reach(rig.peer, VIP4, 8080)


@proves("S1a")
def test_dnat_service_of_blocked_address_is_unreachable(rig: GuardRig, blocked: GuardSession) -> None:
    rig.add_static_neighbors()
    rig.node.run(
        "nft add table ip t; nft 'add chain ip t p { type nat hook prerouting priority -100; }';"
        f"nft add rule ip t p ip daddr {VIP4} tcp dport 80 dnat to {NODE4}:8080; ip addr del {VIP4}/24 dev eth0"
    )
    with rig.listen(8080):
        assert not can_reach(rig.peer, VIP4, 80)
        permit(rig, blocked)
        assert can_reach(rig.peer, VIP4, 80)


@pytest.mark.parametrize("rig", ["egress hook"], indirect=True)
def test_announcement_from_packet_socket_is_dropped_while_blocked(rig: GuardRig, blocked: GuardSession) -> None:
    mac = bytes.fromhex(rig.node.mac().replace(":", ""))
    vip = socket.inet_aton(VIP4)
    frame = b"\xff" * 6 + mac + b"\x08\x06" + b"\x00\x01\x08\x00\x06\x04\x00\x01" + mac + vip + b"\xff" * 6 + vip
    sender, receiver = rig.node.call(_packet_socket), rig.peer.call(_packet_socket)
    with sender, receiver:
        receiver.settimeout(QUIET_SECONDS)
        with suppress(OSError):  # The kernel reports ENOBUFS for a frame that the filter dropped.
            sender.send(frame)
        assert not _receives_announcement(receiver, vip)
        permit(rig, blocked)
        sender.send(frame)
        assert _receives_announcement(receiver, vip)


def test_clients_on_standby_reach_address_on_active(rig: GuardRig) -> None:
    guard = rig.start_guard()
    filtered = [{"interface": "eth0", "address": a} for a in (VIP4, VIP6)]
    assert guard.request("gate", addresses=filtered)["ok"]
    rig.peer.run(f"ip addr add {VIP4}/24 dev eth0; ip -6 addr add {VIP6}/64 dev eth0 nodad")
    with pinging(rig.node, VIP4, VIP6) as pingers:
        for pinger in pingers:
            pinger.wait_answer()


def test_standby_learns_new_mac_from_announcement_of_active(rig: GuardRig) -> None:
    guard = rig.start_guard()
    assert guard.request("gate", addresses=[{"interface": "eth0", "address": VIP4}])["ok"]
    rig.node.run(f"ip neigh replace {VIP4} lladdr 02:00:00:00:00:99 dev eth0 nud stale")
    rig.peer.run(f"ip addr add {VIP4}/24 dev eth0; arping -q -c 1 -U -I eth0 {VIP4}")
    mac = rig.peer.mac()
    until(lambda: mac in rig.node.run(f"ip neigh show {VIP4}"), "new MAC address")


@proves("S1a")
@pytest.mark.parametrize("signum", [STOP, KILL])
def test_kernel_blocks_address_at_lease_expiry_without_guard(rig: GuardRig, signum: int) -> None:
    guard = rig.start_guard()
    rig.serve(guard)
    with pinging(rig.peer, VIP4, VIP6) as pingers:
        for pinger in pingers:
            pinger.wait_answer()
        rig.signal(signum)
        stopped_at = time.monotonic()
        time.sleep(TTL + QUIET_SECONDS)
        for pinger in pingers:
            assert TTL / 2 < pinger.last_answered() - stopped_at < TTL + CLOCK_TOLERANCE_SECONDS
        rig.signal(CONT)
        assert all(pinger.is_silent_for(QUIET_SECONDS) for pinger in pingers)


def test_interface_added_later_is_filtered_before_its_address_answers(rig: GuardRig) -> None:
    guard = rig.start_guard()
    entry = {"kind": "address", "interface": "eth9", "address": "10.79.0.100", "resource": "late-ip"}
    assert guard.request("plan", group="late", epoch=1, version=1, entries=[entry])["ok"]
    rig.peer.run(f"ip link add eth9 type veth peer name eth9 netns {rig.node.pid}; ip link set eth9 up")
    rig.node.run("ip link set eth9 up; ip addr add 10.79.0.100/24 dev eth9")
    rig.peer.run("ip addr add 10.79.0.2/24 dev eth9")
    with pinging(rig.peer, "10.79.0.100") as (pinger,):
        assert pinger.is_silent_for(QUIET_SECONDS)
        rig.leader.grant({"late": (1, 1)})
        pinger.wait_answer()


@proves("row-38")
def test_flushed_filter_is_reinstalled_immediately(rig: GuardRig) -> None:
    """The guard reacts to the kernel's notification, because its periodic check is disabled here.

    tests/unit/guard/test_address_filter_model.py shows that the guard's first request to the kernel then blocks
    the addresses.
    """
    guard = plan_without_permit(rig, rig.start_guard(periodic_check=False))
    rig.add_static_neighbors()
    with pinging(rig.peer, VIP4, VIP6) as pingers:
        assert all(pinger.is_silent_for(QUIET_SECONDS) for pinger in pingers)
        rig.node.run("nft flush ruleset")
        until(lambda: guard.request("status")["gate"]["reinstalled"] == 1, "gate")
        assert all(pinger.is_silent_for(QUIET_SECONDS) for pinger in pingers)
    assert 0 < guard.request("status")["gate"]["longest_open_ms"] < 20


@proves("row-38")
def test_flushing_filter_of_active_address_fences_nothing(rig: GuardRig) -> None:
    guard = rig.start_guard()
    rig.serve(guard)
    with pinging(rig.peer, VIP4, VIP6) as pingers:
        for pinger in pingers:
            pinger.wait_answer()
        for n in range(3):
            rig.node.run("nft flush ruleset")
            until(lambda n=n: guard.request("status")["gate"]["reinstalled"] > n, "gate")  # type: ignore[misc]
        for pinger in pingers:
            pinger.wait_answer()
        assert not guard.request("status")["fences"]
        rig.signal(STOP)  # The kernel must enforce the lease again.
        time.sleep(TTL)
        assert all(pinger.is_silent_for(QUIET_SECONDS) for pinger in pingers)


# ---- The filter alone, without the guard process, under a clock that can be frozen


class FreezableClock:
    """A real-time clock that can freeze its caller right after a read, so that the caller acts on a stale time."""

    def __init__(self) -> None:
        self.skipped = 0.0
        """The seconds that are added to real time, so that a long freeze takes no real time."""
        self._freeze_at: int | None = None
        self._thawed: Callable[[], object] = lambda: True
        self._skip = 0.0
        self._reads = 0

    def __call__(self) -> float:
        now = time.monotonic() + self.skipped
        self._reads += 1
        if self._freeze_at == self._reads:
            until(self._thawed, "the end of the freeze", 30)
            self.skipped += self._skip
        return now

    def freeze_after_read(self, number: int, thawed: Callable[[], object], skip: float = 0.0) -> None:
        """Freeze the caller until ``thawed`` is true, then advance the clock by ``skip`` seconds."""
        self._reads, self._freeze_at, self._thawed, self._skip = 0, number, thawed, skip


@pytest.fixture
def bare_filter() -> Iterator[tuple[AddressFilter, FreezableClock, Nft]]:
    ns = Namespace()
    nft, elements, clock = ns.call(Nft), ns.call(lambda: NftElements("hasys_demo_n1")), FreezableClock()
    address_filter = AddressFilter(nft, elements, "hasys_demo_n1", clock)
    address_filter.install((), (), {VIP4, VIP6})
    yield address_filter, clock, nft
    nft.close()
    elements.close()
    ns.close()


def list_live_set(nft: Nft) -> str:
    return nft.run("list set netdev hasys_demo_n1 live4")


def is_fuse_expired(nft: Nft) -> bool:
    return f"0x{FUSE_MARK:08x}" not in nft.run("list set netdev hasys_demo_n1 held")


@proves("S1a")
def test_refresh_computed_before_freeze_does_not_unblock_expired_address(
    bare_filter: tuple[AddressFilter, FreezableClock, Nft],
) -> None:
    address_filter, clock, nft = bare_filter
    end = time.monotonic() + 1.0
    address_filter.hold("web", {VIP4, VIP6}, end)
    assert VIP4 in list_live_set(nft)
    clock.freeze_after_read(3, lambda: time.monotonic() > end and VIP4 not in list_live_set(nft))
    errors = address_filter.extend({"web": end + 1000})
    assert isinstance(errors["web"], LeaseExpired)
    assert VIP4 not in list_live_set(nft)


def test_first_unblock_computed_before_freeze_is_rejected(
    bare_filter: tuple[AddressFilter, FreezableClock, Nft],
) -> None:
    address_filter, clock, nft = bare_filter
    clock.freeze_after_read(2, lambda: is_fuse_expired(nft), skip=2000)
    with pytest.raises(LeaseExpired):
        address_filter.hold("web", {VIP4}, time.monotonic() + 1000)
    assert VIP4 not in list_live_set(nft)


def test_late_refresh_is_recomputed_to_end_with_lease(
    bare_filter: tuple[AddressFilter, FreezableClock, Nft],
) -> None:
    address_filter, clock, nft = bare_filter
    address_filter.hold("web", {VIP4}, time.monotonic() + 1000)
    expired_before = address_filter.stats.expired_fuses
    clock.freeze_after_read(3, lambda: is_fuse_expired(nft), skip=500)
    assert address_filter.extend({"web": time.monotonic() + 2000}) == {}
    assert address_filter.stats.expired_fuses > expired_before
    remaining_ms = address_filter_ruleset.parse_element_expiries(list_live_set(nft))[VIP4]
    assert remaining_ms is not None
    assert 1000 < remaining_ms / 1000 <= 1500, "the timeout must be computed from the time after the freeze"


LEGACY_RULESET = """
add table netdev {0}
add set netdev {0} gated4 {{ type ipv4_addr; }}
add set netdev {0} live4 {{ type ipv4_addr; flags timeout; }}
add set netdev {0} gated6 {{ typeof @nh,192,128; }}
add set netdev {0} live6 {{ typeof @nh,192,128; flags timeout; }}
add set netdev {0} held {{ type mark; flags timeout; }}
add chain netdev {0} lo_in {{ type filter hook ingress device "lo" priority -500; policy accept; }}
add rule netdev {0} lo_in ip daddr @gated4 ip daddr != @live4 drop
add element netdev {0} gated4 {{ {1} }}
add element netdev {0} live4 {{ {1} timeout 60s }}
add element netdev {0} held {{ 0x{2:08x} timeout 60s }}
"""
"""The table of a version without farm support, with one unblocked address."""


def test_newer_guard_adopts_live_address_without_blocking_it() -> None:
    ns, table = Namespace(), "hasys_demo_n1"
    nft, elements = ns.call(Nft), ns.call(lambda: NftElements(table))
    nft.run(LEGACY_RULESET.format(table, VIP4, group_mark("web")))
    address_filter = AddressFilter(nft, elements, table, time.monotonic)
    assert address_filter.adopt({"web": [VIP4]})["web"] > time.monotonic() + 50
    ns.call(lambda: address_filter.install((), (), {VIP4}))
    assert VIP4 in list_live_set(nft)
    assert address_filter.extend({"web": time.monotonic() + 90}) == {}
    assert "expires 1m2" in list_live_set(nft)
    nft.close()
    elements.close()
    ns.close()


def _packet_socket() -> socket.socket:
    sock = socket.socket(socket.AF_PACKET, socket.SOCK_RAW, socket.htons(0x0806))
    sock.bind(("eth0", 0x0806))
    return sock


def _receives_announcement(receiver: socket.socket, vip: bytes) -> bool:
    deadline = time.monotonic() + QUIET_SECONDS
    while time.monotonic() < deadline:
        try:
            if receiver.recv(2048)[28:32] == vip:
                return True
        except TimeoutError:
            return False
    return False
