"""Test that a ruleset saved while the guard runs can be loaded again, and that loading it grants nothing."""

import time
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from hasys.guard.address_filter import AddressFilter
from hasys.guard.nft import Nft
from hasys.guard.nft_elements import NftElements
from tests.proofs import proves
from tests.support.lab import farm as farms
from tests.support.lab.guard_rig import ENTRIES, KILL, VIP4, VIP6, GuardRig, Namespace, can_reach, until

pytestmark = pytest.mark.lab

TABLE = "hasys_demo_n1"
FIREWALL_RULES = "add table inet own; add chain inet own input { type filter hook input priority 0; }; "
FIREWALL_RULES += "add rule inet own input tcp dport 23 drop"
WITH_AND_WITHOUT_FLUSH = pytest.mark.parametrize("prefix", ["flush ruleset\n", ""], ids=["flush", "on top"])


class Host:
    """A network namespace in which the test acts as successive guards."""

    def __init__(self) -> None:
        self.namespace = Namespace()
        self.nft = self.namespace.call(Nft)
        self.elements = self.namespace.call(lambda: NftElements(TABLE))

    def new_filter(self) -> AddressFilter:
        return AddressFilter(self.nft, self.elements, TABLE, time.monotonic)

    def save_while_active(self, address_filter: AddressFilter) -> str:
        """Return the ruleset of a moment at which the group was active. The group is not active afterwards."""
        address_filter.install((), (), {VIP4, VIP6})
        address_filter.hold("web", {VIP4, VIP6}, time.monotonic() + 600)
        saved = self.nft.run("list ruleset")
        address_filter.drop(["web"])
        return saved

    def permitted_addresses(self) -> list[bytes]:
        return self.elements.read_set_keys("live4") + self.elements.read_set_keys("live6")

    def close(self) -> None:
        self.nft.close()
        self.elements.close()
        self.namespace.close()


@pytest.fixture
def host() -> Iterator[Host]:
    with closing(Host()) as new_host:
        yield new_host


def test_ruleset_saved_on_farm_node_loads_on_freshly_booted_machine(tmp_path: Path) -> None:
    saved = tmp_path / "nftables.conf"
    with farms.Farm(tmp_path) as farm, closing(Namespace()) as booted:
        farm.reset(multicast=True)
        for address in farms.VIPS:
            farm.connect(12, address)
        node = farm.nodes[0]
        for namespace, interface in ((node.ns, "other"), (booted, "other"), (booted, "eth0")):
            namespace.run(f"ip link add {interface} type veth peer name {interface}-peer")
        node.ns.call(lambda: node.address_filter.install({"eth0"}, {"other"}, farms.VIPS))
        saved.write_text("flush ruleset\n" + node.ns.run(f"nft '{FIREWALL_RULES}'; nft list ruleset"))
        assert "tcp dport 23 drop" in booted.run(f"nft -f {saved}; nft list ruleset")


@proves("S1a")
@WITH_AND_WITHOUT_FLUSH
def test_running_guard_withdraws_permissions_of_loaded_ruleset(host: Host, prefix: str) -> None:
    address_filter = host.new_filter()
    saved = host.save_while_active(address_filter)
    assert address_filter.is_intact()
    host.nft.run(prefix + saved)
    assert host.permitted_addresses()
    assert not address_filter.is_intact()
    address_filter.repair((), (), time.monotonic())
    assert not host.permitted_addresses()
    assert address_filter.is_intact()


@proves("S1a")
@WITH_AND_WITHOUT_FLUSH
def test_new_guard_adopts_no_lease_from_loaded_ruleset(host: Host, prefix: str) -> None:
    host.nft.run(prefix + host.save_while_active(host.new_filter()))
    address_filter = host.new_filter()
    assert address_filter.adopt({"web": [VIP4, VIP6]}) == {}
    address_filter.install((), (), {VIP4, VIP6})
    assert not host.permitted_addresses()
    assert address_filter.is_intact()


def test_new_guard_adopts_lease_of_its_predecessor(host: Host) -> None:
    first = host.new_filter()
    host.save_while_active(first)
    first.hold("web", {VIP4, VIP6}, time.monotonic() + 600)
    second = host.new_filter()
    assert set(second.adopt({"web": [VIP4, VIP6]})) == {"web"}
    second.install((), (), {VIP4, VIP6})
    assert len(host.permitted_addresses()) == 2
    assert second.is_intact()


@proves("S1a")
def test_manually_added_permission_is_detected_as_change(host: Host) -> None:
    address_filter = host.new_filter()
    address_filter.install((), (), {VIP4})
    host.nft.run(f"add element netdev {TABLE} live4 {{ {VIP4} }}")
    assert not address_filter.is_intact()


@proves("S1a")
@pytest.mark.slow
def test_first_guard_after_boot_with_saved_ruleset_blocks_addresses_then_serves(tmp_path: Path) -> None:
    saved = tmp_path / "nftables.conf"
    with GuardRig(tmp_path) as rig, rig.listen(8080):
        guard = rig.start_guard()
        assert guard.request("gate", addresses=[{"interface": "eth0", "address": e["address"]} for e in ENTRIES])["ok"]
        rig.serve(guard)
        until(lambda: any(tmp_path.rglob("gated")), "the list of gated addresses on disk")
        saved.write_text("flush ruleset\n" + rig.node.run("nft list ruleset"))
        rig.signal(KILL)
        assert rig.guard is not None
        rig.guard.wait()
        rig.leader.grant({})
        rig.node.run(f"rm -r {tmp_path / 'run'}; nft -f {saved}")
        guard = rig.start_guard()
        rig.add_addresses()  # The host's own network configuration might do this.
        assert not any(can_reach(rig.peer, address, 8080) for address in (VIP4, VIP6))
        rig.serve(guard, epoch=2)
        assert all(can_reach(rig.peer, address, 8080, timeout=5) for address in (VIP4, VIP6))
