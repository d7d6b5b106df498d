"""A ruleset that an administrator saves while the guard runs can be loaded again, and loading it grants nothing."""

from __future__ import annotations

import time
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from hasys.guard.elements import Elements
from hasys.guard.gate import Gate
from hasys.guard.nft import Nft
from tests.lab import farm as farms
from tests.lab.guard_rig import ENTRIES, KILL, VIP4, VIP6, Namespace, Rig, reaches, until
from tests.proofs import proves

pytestmark = pytest.mark.lab

TABLE = "hasys_demo_n1"
FIREWALL = "add table inet own; add chain inet own input { type filter hook input priority 0; }; "
FIREWALL += "add rule inet own input tcp dport 23 drop"
WITH_AND_WITHOUT_FLUSH = pytest.mark.parametrize("prefix", ["flush ruleset\n", ""], ids=["flush", "on top"])


class Host:
    """A network namespace in which the test plays successive guards."""

    def __init__(self) -> None:
        self.namespace = Namespace()
        self.nft = self.namespace.inside(Nft)
        self.elements = self.namespace.inside(lambda: Elements(TABLE))

    def new_gate(self) -> Gate:
        return Gate(self.nft, self.elements, TABLE, time.monotonic)

    def save_while_active(self, gate: Gate) -> str:
        """Return the ruleset of a moment at which the group was active. The group is not active afterwards."""
        gate.install((), (), {VIP4, VIP6})
        gate.hold("web", {VIP4, VIP6}, time.monotonic() + 600)
        saved = self.nft.run("list ruleset")
        gate.drop(["web"])
        return saved

    def permitted(self) -> list[bytes]:
        return self.elements.members("live4") + self.elements.members("live6")

    def close(self) -> None:
        self.nft.close()
        self.elements.close()
        self.namespace.close()


@pytest.fixture
def host() -> Iterator[Host]:
    with closing(Host()) as made:
        yield made


def test_a_ruleset_saved_on_a_farm_node_loads_on_a_freshly_booted_machine(tmp_path: Path) -> None:
    saved = tmp_path / "nftables.conf"
    with farms.Farm(tmp_path) as farm, closing(Namespace()) as booted:
        farm.begin(multicast=True)
        for address in farms.VIPS:
            farm.connect(12, address)
        node = farm.nodes[0]
        for namespace, interface in ((node.ns, "other"), (booted, "other"), (booted, "eth0")):
            namespace.run(f"ip link add {interface} type veth peer name {interface}-peer")
        node.ns.inside(lambda: node.gate.install({"eth0"}, {"other"}, farms.VIPS))
        saved.write_text("flush ruleset\n" + node.ns.run(f"nft '{FIREWALL}'; nft list ruleset"))
        assert "tcp dport 23 drop" in booted.run(f"nft -f {saved}; nft list ruleset")


@proves("S1a")
@WITH_AND_WITHOUT_FLUSH
def test_a_running_guard_withdraws_the_permissions_of_a_loaded_ruleset(host: Host, prefix: str) -> None:
    gate = host.new_gate()
    saved = host.save_while_active(gate)
    assert gate.intact()
    host.nft.run(prefix + saved)
    assert host.permitted()
    assert not gate.intact()
    gate.repair((), (), time.monotonic())
    assert not host.permitted()
    assert gate.intact()


@proves("S1a")
@WITH_AND_WITHOUT_FLUSH
def test_a_new_guard_adopts_no_lease_from_a_loaded_ruleset(host: Host, prefix: str) -> None:
    host.nft.run(prefix + host.save_while_active(host.new_gate()))
    gate = host.new_gate()
    assert gate.adopt({"web": [VIP4, VIP6]}) == {}
    gate.install((), (), {VIP4, VIP6})
    assert not host.permitted()
    assert gate.intact()


def test_a_new_guard_adopts_the_lease_of_its_predecessor(host: Host) -> None:
    first = host.new_gate()
    host.save_while_active(first)
    first.hold("web", {VIP4, VIP6}, time.monotonic() + 600)
    second = host.new_gate()
    assert set(second.adopt({"web": [VIP4, VIP6]})) == {"web"}
    second.install((), (), {VIP4, VIP6})
    assert len(host.permitted()) == 2
    assert second.intact()


@proves("S1a")
def test_a_permission_that_was_added_by_hand_counts_as_a_change(host: Host) -> None:
    gate = host.new_gate()
    gate.install((), (), {VIP4})
    host.nft.run(f"add element netdev {TABLE} live4 {{ {VIP4} }}")
    assert not gate.intact()


@proves("S1a")
@pytest.mark.slow
def test_the_first_guard_after_a_boot_with_a_saved_ruleset_gates_its_addresses_and_serves(tmp_path: Path) -> None:
    saved = tmp_path / "nftables.conf"
    with Rig(tmp_path) as rig, rig.listen(8080):
        talk = rig.start_guard()
        assert talk.ask("gate", addresses=[{"interface": "eth0", "address": e["address"]} for e in ENTRIES])["ok"]
        rig.serve(talk)
        until(lambda: any(tmp_path.rglob("gated")), "the list of gated addresses on disk")
        saved.write_text("flush ruleset\n" + rig.node.run("nft list ruleset"))
        rig.signal(KILL)
        assert rig.guard is not None
        rig.guard.wait()
        rig.leader.grant({})
        rig.node.run(f"rm -r {tmp_path / 'run'}; nft -f {saved}")
        talk = rig.start_guard()
        rig.add_addresses()  # as the host's own network configuration might
        assert not any(reaches(rig.peer, address, 8080) for address in (VIP4, VIP6))
        rig.serve(talk, epoch=2)
        assert all(reaches(rig.peer, address, 8080, seconds=5) for address in (VIP4, VIP6))
