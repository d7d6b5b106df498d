"""A member at the recovery site knows how long the others have been silent, although nothing wakes it meanwhile."""

from __future__ import annotations

from types import SimpleNamespace
from typing import cast

import pytest

from hasys.store.raft.standing import status_of
from hasys.store.raft.transport import Transport
from tests.proofs import proves
from tests.sim.test_raft_members import core_of
from tests.sim.test_sites import HOME, two_sites

pytestmark = proves("A25")
NO_PEERS = cast(Transport, SimpleNamespace(peers={}, cut=dict, levels=dict, unwanted_by=()))


def test_the_reported_silence_keeps_growing_on_a_member_without_a_vote() -> None:
    world = two_sites(1)
    world.run(1.0)
    for name in HOME:
        world.crash(name, power=True)
    world.run(700.0)
    status = status_of(core_of(world, "n4"), NO_PEERS, {}, world.machines["n4"].local(world.now))
    assert status.silent == pytest.approx(700.0, rel=0.02)
