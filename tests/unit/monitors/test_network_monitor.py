"""Tests for which neighbors the network monitor probes, and how it uses its ARP listeners."""

from collections.abc import Iterator, Sequence
from typing import Any

import pytest

from hasys.model.arp import ArpClaim
from hasys.model.network_faults import FaultLevel, InterfaceFault
from hasys.monitors import network_monitor
from hasys.monitors.interface_health import MAX_MISSED_PROBES
from hasys.monitors.network_monitor import (
    FAST_PROBE_INTERVAL_SECONDS,
    PROBE_INTERVAL_SECONDS,
    MonitoredNetworks,
    NetworkMonitor,
)
from hasys.resources.virtual_ip.addresses import Link
from tests.support.messages import english

LINKS = {
    "eth0": Link("eth0", 2, b"\x02\0\0\0\0\x01", True, True),
    "eth1": Link("eth1", 3, b"\x02\0\0\0\0\x02", True, True),
}


class FakeInterfaces:
    """Two interfaces, and the addresses of the first one."""

    def __init__(self) -> None:
        self.revision, self.error = 1, ""
        self.addresses = [("10.0.0.1", 24), ("10.0.0.100", 24)]

    def link(self, name: str) -> Link | None:
        return LINKS.get(name)

    def addresses_on(self, name: str) -> Sequence[tuple[str, int]]:
        return self.addresses

    async def wait_for_change(self, since: int, address: str | None = None) -> None:
        raise NotImplementedError


class FakeArpListener:
    """An ARP listener whose instances share their state through the class.

    ``queries`` records the target and the sender of each query, and ``claims`` is what every listener receives. While
    ``broken`` is set, no listener can be opened.
    """

    queries: list[tuple[str, str]]
    claims: list[ArpClaim]
    broken: bool

    def __init__(self, interface: str) -> None:
        if self.broken:
            raise OSError("no")

    def query(self, target: str, sender: str, mac: bytes) -> None:
        self.queries.append((target, sender))

    def receive(self) -> Iterator[ArpClaim]:
        return iter(self.claims)


@pytest.fixture
def listener(monkeypatch: pytest.MonkeyPatch) -> type[FakeArpListener]:
    FakeArpListener.queries, FakeArpListener.claims, FakeArpListener.broken = [], [], False
    monkeypatch.setattr(network_monitor, "ArpListener", FakeArpListener)
    monkeypatch.setattr("socket.if_nameindex", lambda: [(link.index, name) for name, link in LINKS.items()])
    return FakeArpListener


class MonitorHarness:
    """A network monitor whose probe rounds the test runs explicitly."""

    def __init__(self) -> None:
        self.interfaces = FakeInterfaces()
        self.targets = monitored("10.0.0.2")
        self.monitor = NetworkMonitor(self.interfaces, lambda: self.targets, self.on_faults)

    async def on_faults(self, faults: tuple[Any, ...]) -> None:
        raise NotImplementedError

    def run_round(self, *, probe_conflicts: bool = False) -> list[tuple[str, str]]:
        """Run one probe round and return the target and the sender of each ARP query."""
        FakeArpListener.queries.clear()
        self.monitor._refresh_interface_health(0.0, send_probes=True, probe_conflicts=probe_conflicts)
        return list(FakeArpListener.queries)


def monitored(*members: str) -> MonitoredNetworks:
    return MonitoredNetworks(
        frozenset({"eth0"}), frozenset({"10.0.0.100"}), {f"m{i}": (a,) for i, a in enumerate(members)}
    )


def test_members_on_link_are_probed_from_own_address(listener: type[FakeArpListener]) -> None:
    harness = MonitorHarness()
    assert harness.run_round() == [("10.0.0.2", "10.0.0.1")]
    assert harness.run_round() == [("10.0.0.2", "10.0.0.1")]


def test_next_round_uses_changed_member_own_and_gateway_addresses(listener: type[FakeArpListener]) -> None:
    harness = MonitorHarness()
    harness.run_round()
    harness.targets = monitored("10.0.0.3")
    assert harness.run_round() == [("10.0.0.3", "10.0.0.1")]
    harness.interfaces.addresses, harness.interfaces.revision = [("10.0.0.9", 24)], 2
    assert harness.run_round() == [("10.0.0.3", "10.0.0.9")]
    harness.monitor._gateways = {"eth0": ("10.0.0.254",)}
    assert harness.run_round() == [("10.0.0.254", "10.0.0.9"), ("10.0.0.3", "10.0.0.9")]


def test_probe_interval_shortens_after_miss_until_neighbor_is_unreachable(listener: type[FakeArpListener]) -> None:
    harness = MonitorHarness()
    intervals = []
    for _ in range(MAX_MISSED_PROBES + 2):
        harness.run_round()
        intervals.append(harness.monitor._probe_interval)
    assert intervals == [
        PROBE_INTERVAL_SECONDS,
        *[FAST_PROBE_INTERVAL_SECONDS] * (MAX_MISSED_PROBES - 1),
        PROBE_INTERVAL_SECONDS,
        PROBE_INTERVAL_SECONDS,
    ]
    assert pytest.approx(1.2) == PROBE_INTERVAL_SECONDS + (MAX_MISSED_PROBES - 1) * FAST_PROBE_INTERVAL_SECONDS


def test_unresponsive_kernel_is_reported_only_as_unsteady(listener: type[FakeArpListener]) -> None:
    harness = MonitorHarness()
    harness.interfaces.error = "the kernel did not respond"
    harness.run_round()
    text = english("network_check.stale_state", error="the kernel did not respond", name="eth0")
    assert harness.monitor._faults_to_report == (InterfaceFault("eth0", FaultLevel.UNSTEADY, text),)
    harness.interfaces.error = ""
    harness.run_round()
    assert harness.monitor._faults_to_report == ()


def test_listener_that_fails_to_open_is_retried_in_next_round(listener: type[FakeArpListener]) -> None:
    harness = MonitorHarness()
    listener.broken = True
    assert harness.run_round() == []
    listener.broken = False
    assert harness.run_round() == [("10.0.0.2", "10.0.0.1")]


def test_conflict_probes_are_sent_only_while_address_is_defended(listener: type[FakeArpListener]) -> None:
    harness = MonitorHarness()
    harness.targets = monitored()
    assert harness.run_round(probe_conflicts=True) == []
    with harness.monitor.watch_address_conflicts("eth0", "10.0.0.100", lambda mac: None):
        assert harness.run_round(probe_conflicts=True) == [("10.0.0.100", "")]
        assert harness.run_round() == []
    assert harness.run_round(probe_conflicts=True) == []


def test_claim_from_own_interface_is_no_conflict(listener: type[FakeArpListener]) -> None:
    """When both networks share a switch, the kernel also answers on eth1 for an address of eth0."""
    harness, conflicts = MonitorHarness(), list[str]()
    listener.claims = [
        ArpClaim("10.0.0.100", mac) for mac in ("02:00:00:00:00:01", "02:00:00:00:00:02", "02:00:00:00:00:99")
    ]
    with harness.monitor.watch_address_conflicts("eth0", "10.0.0.100", conflicts.append):
        harness.run_round()
    assert conflicts == ["02:00:00:00:00:99"]
