"""Test what is particular to the address filter of kernels without the netdev egress hook.

test_guard_address_filter.py runs the tests that apply to both filters.
"""

import select
import socket
import time
from collections.abc import Iterator
from contextlib import closing, suppress
from pathlib import Path

import pytest

from hasys.guard import output_filter
from hasys.guard.address_filter import EGRESS_HOOK_VARIABLE, AddressFilter, LeaseExpired
from hasys.guard.nft import Nft
from hasys.guard.nft_elements import NftElements
from hasys.linux.netlink import RouteNetlink
from hasys.reconciler.guard.output_filter_detection import OutputFilterDetector
from hasys.resources.virtual_ip.announce import Announcer
from tests.proofs import proves
from tests.support.lab.guard_rig import ENTRIES, PEER4, PEER6, VIP4, VIP6, GuardRig, Namespace, pinging, until
from tests.support.messages import has_message

pytestmark = pytest.mark.lab

INSTANCE, TABLE = "demo-n1", "hasys_demo_n1"
VIPS = (VIP4, VIP6)
QUIET_SECONDS = 0.2
ETH_P_ALL = 3


class Host:
    """A node whose filter the test drives directly, and a peer that sees its frames."""

    def __init__(self, rig: GuardRig) -> None:
        self.rig = rig
        self.nft, self.elements = rig.node.call(Nft), rig.node.call(lambda: NftElements(TABLE))
        self.capture = rig.peer.call(lambda: socket.socket(socket.AF_PACKET, socket.SOCK_RAW, socket.htons(ETH_P_ALL)))

    def start_filter(self, interface: str = "eth0") -> AddressFilter:
        """Do what a starting guard does."""
        address_filter = AddressFilter(self.nft, self.elements, TABLE, time.monotonic)

        def start() -> None:
            address_filter.probe()
            address_filter.adopt({"web": VIPS})
            address_filter.install({interface}, (), VIPS)

        self.rig.node.call(start)
        return address_filter

    def is_intact(self, address_filter: AddressFilter) -> bool:
        return self.rig.node.call(address_filter.is_intact)

    def peer_sees(self, address: str) -> bool:
        """Return whether an ARP message or a packet from the address reaches the peer."""
        packed = socket.inet_pton(socket.AF_INET6 if ":" in address else socket.AF_INET, address)
        deadline, found = time.monotonic() + QUIET_SECONDS, False
        while select.select([self.capture], [], [], 0 if found else max(0, deadline - time.monotonic()))[0]:
            frame = self.capture.recv(2048)
            offset = {b"\x08\x06": 28, b"\x08\x00": 26, b"\x86\xdd": 22}.get(frame[12:14], 0)
            found |= frame[offset:].startswith(packed)
        return found

    def close(self) -> None:
        for part in (self.nft, self.elements, self.capture):
            part.close()


@pytest.fixture
def rig(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[GuardRig]:
    monkeypatch.setenv(EGRESS_HOOK_VARIABLE, "off")
    with GuardRig(tmp_path) as new_rig:
        yield new_rig


@pytest.fixture
def host(rig: GuardRig) -> Iterator[Host]:
    with closing(Host(rig)) as new_host:
        yield new_host


def wait_expired(host: Host) -> None:
    tables = (None, *output_filter.table_ids(TABLE))
    until(lambda: not any(host.elements.read_set_keys("live4", table) for table in tables), "the lease to expire")


@proves("S1a")
@pytest.mark.parametrize("address", VIPS)
def test_announcement_of_agent_passes_only_during_the_lease(host: Host, address: str) -> None:
    address_filter, node = host.start_filter(), host.rig.node
    with closing(node.call(RouteNetlink)) as route:
        (link,) = (link for link in route.links() if link.name == "eth0")
    announcer = Announcer(lambda _: (PEER4, PEER6), OutputFilterDetector(INSTANCE).announcement_mark)
    node.call(lambda: announcer.send(address, link))
    assert not host.peer_sees(address)
    address_filter.hold("web", VIPS, time.monotonic() + 600)
    node.call(lambda: announcer.send(address, link))
    assert host.peer_sees(address)
    address_filter.hold("web", VIPS, time.monotonic() + 0.3)
    wait_expired(host)
    node.call(lambda: announcer.send(address, link))  # This is what an agent does when it resumes after a freeze.
    assert not host.peer_sees(address)


@proves("S1a")
@pytest.mark.parametrize("is_assigned", [True, False], ids=["assigned", "unassigned"])
@pytest.mark.parametrize("interface", ["eth0", "br0"])
@pytest.mark.parametrize(("address", "peer"), [(VIP4, PEER4), (VIP6, PEER6)])
def test_program_sends_nothing_from_a_blocked_address(
    host: Host, address: str, peer: str, interface: str, is_assigned: bool
) -> None:
    """An IPv6 socket can send after its address was removed, and before the kernel has added the local route."""
    if interface == "br0":
        host.rig.node.run(
            "ip link add br0 type bridge; ip addr flush eth0; ip link set eth0 master br0;"
            "sysctl -qw net.ipv6.conf.br0.accept_dad=0; ip link set br0 up"
        )
    address_filter = host.start_filter(interface)
    assigned4, assigned6 = VIPS if is_assigned else ("10.77.0.8", "fd77::8")
    host.rig.node.run(f"ip addr add {assigned4}/24 dev {interface}; ip addr add {assigned6}/64 dev {interface} nodad")
    family = socket.AF_INET6 if ":" in address else socket.AF_INET
    with host.rig.node.call(lambda: socket.socket(family, socket.SOCK_DGRAM)) as sender:
        sender.setsockopt(socket.SOL_IP, socket.IP_TRANSPARENT, 1)
        sender.bind((address, 0))
        with suppress(PermissionError):
            sender.sendto(b"x", (peer, 9))
        assert not host.peer_sees(address)
        address_filter.hold("web", VIPS, time.monotonic() + 600)
        sender.sendto(b"x", (peer, 9))
        until(lambda: host.peer_sees(address), "a frame from the address")


def test_guest_on_the_bridge_of_a_standby_reaches_the_active(host: Host) -> None:
    rig = host.rig
    with closing(Namespace()) as guest:
        rig.node.run(
            f"ip link add br0 type bridge; ip link add tap0 type veth peer name eth0 netns {guest.pid};"
            "ip link set eth0 master br0; ip link set tap0 master br0 up; ip link set br0 up;"
            "sysctl -qew net.bridge.bridge-nf-call-iptables=1 net.bridge.bridge-nf-call-ip6tables=1"
        )
        guest.run("ip link set eth0 up; ip addr add 10.77.0.9/24 dev eth0; ip addr add fd77::9/64 dev eth0 nodad")
        rig.peer.run(f"ip addr add {VIP4}/24 dev eth0; ip addr add {VIP6}/64 dev eth0 nodad")
        host.start_filter("br0")
        with pinging(guest, *VIPS) as pingers:
            for pinger in pingers:
                pinger.wait_answer()


@proves("S1a")
def test_refresh_fails_in_all_tables_once_the_lease_has_expired(host: Host) -> None:
    address_filter = host.start_filter()
    address_filter.hold("web", VIPS, time.monotonic() + 0.3)
    wait_expired(host)
    assert isinstance(address_filter.extend({"web": time.monotonic() + 600})["web"], LeaseExpired)
    assert not any(host.elements.read_set_keys("live4", table) for table in output_filter.table_ids(TABLE))


@pytest.mark.parametrize(
    "change",
    [
        "delete table arp {}",
        "flush chain inet {} leaving",
        "flush set inet {} gated6",
        f"add element arp {{}} live4 {{{{ {VIP4} }}}}",
    ],
)
def test_change_to_any_table_is_repaired(rig: GuardRig, change: str) -> None:
    guard = rig.start_guard(periodic_check=False)
    assert guard.request("plan", group="web", epoch=1, version=1, entries=ENTRIES)["ok"]
    table = guard.request("status")["gate"]["table"]
    rig.node.run(f"nft '{change.format(output_filter.table_name(table))}'")
    until(lambda: guard.request("status")["gate"]["reinstalled"] == 1, "the repair")


def test_saved_ruleset_loads_and_grants_nothing(host: Host) -> None:
    address_filter = host.start_filter()
    address_filter.hold("web", VIPS, time.monotonic() + 600)
    host.rig.node.call(lambda: host.nft.run("flush ruleset\n" + host.nft.run("list ruleset")))
    assert not host.is_intact(address_filter)
    successor = host.start_filter()
    assert successor.held == {}
    assert host.is_intact(successor)
    wait_expired(host)


def test_lease_survives_an_upgrade_that_makes_the_hook_usable(host: Host, monkeypatch: pytest.MonkeyPatch) -> None:
    host.start_filter().hold("web", VIPS, time.monotonic() + 600)
    monkeypatch.delenv(EGRESS_HOOK_VARIABLE)
    successor = host.start_filter()
    assert (successor.held, successor.has_egress_hook) == ({"web": set(VIPS)}, False)
    assert successor.extend({"web": time.monotonic() + 700}) == {}


def test_ruleset_saved_under_an_older_kernel_blocks_nothing(host: Host, monkeypatch: pytest.MonkeyPatch) -> None:
    host.start_filter()
    host.rig.node.call(lambda: host.nft.run("flush ruleset\n" + host.nft.run("list ruleset")))
    monkeypatch.delenv(EGRESS_HOOK_VARIABLE)
    host.start_filter().hold("web", VIPS, time.monotonic() + 600)
    host.rig.add_addresses()
    with pinging(host.rig.peer, *VIPS) as pingers:
        for pinger in pingers:
            pinger.wait_answer()
    assert not host.rig.node.call(OutputFilterDetector(INSTANCE).is_in_use)


def test_table_that_needs_the_hook_is_replaced(host: Host, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delenv(EGRESS_HOOK_VARIABLE)
    host.start_filter().hold("web", VIPS, time.monotonic() + 600)
    monkeypatch.setenv(EGRESS_HOOK_VARIABLE, "off")
    successor = host.start_filter()
    assert successor.held == {}
    assert host.is_intact(successor)


def test_plan_with_a_virtual_mac_address_is_refused(rig: GuardRig) -> None:
    entries = [{**ENTRIES[0], "mac": "02:68:0a:4d:00:64"}]
    reply = rig.start_guard().request("plan", group="web", epoch=1, version=1, entries=entries)
    assert not reply["ok"]
    assert has_message(reply["error"], "address_filter.needs_egress_hook")
