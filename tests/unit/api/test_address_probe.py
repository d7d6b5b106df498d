"""Test which answers to a node's probes count as another machine that has an address."""

from collections.abc import Callable, Collection, Mapping
from unittest.mock import Mock

import pytest

from hasys.api.server import address_probe
from hasys.guard.clone_detection import AddressClaim
from hasys.guard.fence_plan_entries import Address
from hasys.linux.netlink import InterfaceAddress, Link
from hasys.v1 import api_pb2 as api

PRINTER, ROUTER, PEER = "02:00:00:00:00:99", "02:00:00:00:00:fe", "02:00:00:00:00:02"
OWN_ADDRESS, PEER_ADDRESS, PEER_HEARTBEAT = "192.0.2.11", "192.0.2.12", "198.51.100.12"
NETWORK = {
    "192.0.2.50": PRINTER,
    "2001:db8::50": PRINTER,
    "192.0.2.1": ROUTER,
    "2001:db8::1": ROUTER,
    PEER_ADDRESS: PEER,
}

Probe = Callable[[str, Mapping[str, str]], api.ProbeAddressesResponse]


@pytest.fixture
def probe(monkeypatch: pytest.MonkeyPatch) -> Probe:
    """Return a function that probes an address on eth0, in a network that has this MAC address for each address."""
    links = [Link("lo", 1, bytes(6), up=True, carrier=True), Link("eth0", 2, b"\2" * 6, up=True, carrier=True)]
    local = [InterfaceAddress(2, OWN_ADDRESS, 24), InterfaceAddress(2, "192.0.2.21", 24)]
    monkeypatch.setattr(address_probe, "RouteNetlink", lambda: Mock(links=lambda: links, addresses=lambda: local))
    monkeypatch.setattr(address_probe, "PROBE_INTERVAL_SECONDS", 0)

    def run(address: str, network: Mapping[str, str]) -> api.ProbeAddressesResponse:
        # Every machine also talks to its neighbors, whatever was asked.
        pending = [AddressClaim("192.0.2.77", "02:00:00:00:00:77")]

        def exchange(targets: Collection[Address]) -> list[AddressClaim]:
            answers = pending[:]
            pending[:] = [AddressClaim(t.address, network[t.address]) for t in targets if t.address in network]
            return answers

        monkeypatch.setattr(address_probe, "KernelAddressProber", lambda _: Mock(exchange=exchange))
        controls = [OWN_ADDRESS, PEER_ADDRESS, PEER_HEARTBEAT]
        return address_probe.probe_addresses(api.ProbeAddressesRequest(interfaces={address: "eth0"}, controls=controls))

    return run


@pytest.mark.parametrize(
    ("address", "macs"),
    [
        ("192.0.2.50/24", {"192.0.2.50": PRINTER}),
        ("192.0.2.50/32", {"192.0.2.50": PRINTER}),
        ("2001:DB8:0::50/64", {"2001:db8::50": PRINTER}),
        ("192.0.2.1/24", {"192.0.2.1": ROUTER}),
        ("2001:db8::1/64", {"2001:db8::1": ROUTER}),
        ("192.0.2.100/24", {}),
    ],
)
def test_machine_that_answers_is_named(probe: Probe, address: str, macs: dict[str, str]) -> None:
    assert dict(probe(address, NETWORK).macs) == macs


@pytest.mark.parametrize(
    ("address", "answers"),
    [
        ("192.0.2.100/24", {"192.0.2.100": ROUTER, OWN_ADDRESS: ROUTER}),
        ("192.0.2.100/24", {"192.0.2.100": ROUTER, PEER_ADDRESS: ROUTER}),
        ("192.0.2.100/24", {"192.0.2.100": PEER}),
        ("203.0.113.5/32", {"203.0.113.5": ROUTER}),
    ],
    ids=["proxy ARP", "one MAC for all others", "assigned to the peer by a cloud", "routed"],
)
def test_network_that_answers_for_a_free_address_is_ignored(
    probe: Probe, address: str, answers: dict[str, str]
) -> None:
    assert probe(address, NETWORK | answers) == api.ProbeAddressesResponse()


def test_machine_that_uses_the_same_private_heartbeat_address_is_no_proxy(probe: Probe) -> None:
    assert dict(probe("192.0.2.50/24", NETWORK | {PEER_HEARTBEAT: PRINTER}).macs) == {"192.0.2.50": PRINTER}


def test_node_reports_an_address_that_it_has_itself(probe: Probe) -> None:
    assert probe("192.0.2.21/24", NETWORK) == api.ProbeAddressesResponse(own={"192.0.2.21": "eth0"})
