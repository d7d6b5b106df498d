"""The guard's address probes pass its own gate, and find other machines but not this one."""

from __future__ import annotations

from pathlib import Path

import pytest

from hasys.guard.duplicates import Claim
from hasys.guard.entries import Address
from hasys.guard.prober import KernelProber
from hasys.netlink import Route
from tests.lab.guard_rig import ENTRIES, NODE4, VIP4, VIP6, Rig, until

pytestmark = [pytest.mark.lab, pytest.mark.slow]


def test_a_machine_with_the_same_addresses_is_found_through_a_closed_gate(tmp_path: Path) -> None:
    with Rig(tmp_path) as rig:
        assert rig.start_guard().ask("plan", group="web", epoch=1, version=1, entries=ENTRIES)["state"] == "pending"
        rig.add_addresses()
        rig.peer.run("; ".join(f"ip addr add {a} dev eth0 nodad" for a in (f"{NODE4}/24", f"{VIP4}/24", f"{VIP6}/64")))
        route = rig.node.inside(Route)
        prober, found = KernelProber(route), set[Claim]()
        assert prober.interfaces_of({NODE4, "192.0.2.1"}) == {NODE4: "eth0"}
        targets = [Address("eth0", address) for address in (NODE4, VIP4, VIP6)] + [Address("missing", VIP4)]
        expected = {Claim(address, rig.peer.mac()) for address in (NODE4, VIP4, VIP6)}

        def all_found() -> bool:
            found.update(rig.node.inside(lambda: prober.exchange(targets)))
            return found >= expected

        until(all_found, "the other machine's answers")
        assert {claim.mac for claim in found} == {rig.peer.mac()}
        prober.close()
        route.close()
