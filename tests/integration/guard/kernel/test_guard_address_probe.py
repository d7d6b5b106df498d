"""Test that the guard's address probes pass its own filter and detect other machines, but not this one."""

from pathlib import Path

import pytest

from hasys.guard.arp_ndp_address_probe import KernelAddressProber
from hasys.guard.clone_detection import AddressClaim
from hasys.guard.fence_plan_entries import Address
from hasys.linux.netlink import RouteNetlink
from tests.support.lab.guard_rig import ENTRIES, NODE4, VIP4, VIP6, GuardRig, until

pytestmark = [pytest.mark.lab, pytest.mark.slow]


def test_duplicate_addresses_are_detected_through_closed_filter(tmp_path: Path) -> None:
    with GuardRig(tmp_path) as rig:
        assert rig.start_guard().request("plan", group="web", epoch=1, version=1, entries=ENTRIES)["state"] == "pending"
        rig.add_addresses()
        rig.peer.run("; ".join(f"ip addr add {a} dev eth0 nodad" for a in (f"{NODE4}/24", f"{VIP4}/24", f"{VIP6}/64")))
        route = rig.node.call(RouteNetlink)
        prober, claims = KernelAddressProber(route), set[AddressClaim]()
        assert prober.interfaces_of({NODE4, "192.0.2.1"}) == {NODE4: "eth0"}
        targets = [Address("eth0", address) for address in (NODE4, VIP4, VIP6)] + [Address("missing", VIP4)]
        expected = {AddressClaim(address, rig.peer.mac()) for address in (NODE4, VIP4, VIP6)}

        def has_all_claims() -> bool:
            claims.update(rig.node.call(lambda: prober.exchange(targets)))
            return claims >= expected

        until(has_all_claims, "the other machine's answers")
        assert {claim.mac for claim in claims} == {rig.peer.mac()}
        prober.close()
        route.close()
