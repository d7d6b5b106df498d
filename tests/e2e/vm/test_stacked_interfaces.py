"""Virtual IPs on an active-backup bond, a VLAN, a bridge, and a VLAN on the bond. Run with ``make host-networks``.

One group has an IPv4 and an IPv6 address on each of these interfaces. ``HASYS_EGRESS_HOOK=off`` tests the address
filter for kernels without the netdev egress hook.
"""

import time
from collections.abc import Iterator
from contextlib import closing

import pytest

from tests.e2e.vm.guests import NODES, missing_prerequisite
from tests.e2e.vm.stacked_interfaces import BOND_PORTS, BRIDGE_PORT, VIRTUAL_IPS, VLAN_PARENT, Observer, StackedEnv
from tests.support.lab.environment import pause

pytestmark = [
    pytest.mark.long,
    pytest.mark.timeout(1200),
    pytest.mark.filterwarnings("ignore::ResourceWarning", "ignore::pytest.PytestUnraisableExceptionWarning"),
]

OBSERVATION_SECONDS = 5.0
"""Longer than hasys needs to detect a fault of an interface and move the group."""
MAX_SILENCE_SECONDS = 2.0
"""The time that an emulated guest may need to change the active port of its bond."""


@pytest.fixture(scope="module")
def env(tmp_path_factory: pytest.TempPathFactory) -> Iterator[StackedEnv]:
    if unmet := missing_prerequisite():
        pytest.skip(unmet)
    with closing(StackedEnv(tmp_path_factory.mktemp("stacked"))) as cluster:
        cluster.start_witness()
        cluster.power_on(*NODES)
        cluster.create_group()
        yield cluster


@pytest.fixture
def observer(env: StackedEnv) -> Iterator[Observer]:
    """Yield an observer once the group is redundant and its Active answers."""
    with closing(Observer()) as started:
        started.wait_holder(env.wait_redundant()[0])
        yield started


def test_frozen_active_stops_answering_before_the_standby_takes_over(env: StackedEnv, observer: Observer) -> None:
    active, since = env.wait_redundant()[0], time.monotonic()
    pids = " ".join(env.sh(active, "pgrep -f '(node|store|guard|agent) ru[n]'").split())
    env.sh(active, f"kill -STOP {pids}")
    try:
        observer.wait_holder(env.other(active))
        pause(2.0)
        addresses = env.sh(active, "ip -o address")
        assert all(f"{address}/" in addresses for address in VIRTUAL_IPS), "only the filter may have silenced the node"
    finally:
        env.sh(active, f"kill -CONT {pids}")
    assert env.wait_redundant()[0] == env.other(active)
    shortest, longest = observer.handover(active, env.other(active), since)
    print(f"frozen Active: no holder for {shortest:.2f} to {longest:.2f} s")
    assert shortest > 0


def test_failure_of_one_bond_port_moves_nothing(env: StackedEnv, observer: Observer) -> None:
    before, since = env.wait_redundant(), time.monotonic()
    active = before[0]
    for _ in BOND_PORTS:  # The second failure makes the bond return to its first port.
        card = int(env.sh(active, "cat /sys/class/net/bond0/bonding/active_slave").removeprefix("card"))
        env.set_cables(active, card, plugged=False)
        pause(OBSERVATION_SECONDS)
        env.set_cables(active, card, plugged=True)
        pause(1.0)
    silence = observer.longest_silence(active, since)
    print(f"failure of a bond port: no answer for {silence:.2f} s")
    assert env.wait_redundant() == before
    assert silence <= MAX_SILENCE_SECONDS
    assert not any(observer.replies(address, env.other(active), since) for address in VIRTUAL_IPS)


@pytest.mark.parametrize("cards", [BOND_PORTS, [VLAN_PARENT], [BRIDGE_PORT]], ids=["bond", "vlan", "bridge"])
def test_loss_of_all_cables_of_an_interface_moves_the_group(
    env: StackedEnv, observer: Observer, cards: list[int]
) -> None:
    active, since = env.wait_redundant()[0], time.monotonic()
    env.set_cables(active, *cards, plugged=False)
    try:
        observer.wait_holder(env.other(active))
    finally:
        env.set_cables(active, *cards, plugged=True)
    assert env.wait_redundant()[0] == env.other(active)
    env.add_observer_neighbors(active)
    shortest, longest = observer.handover(active, env.other(active), since)
    print(f"loss of the cables {cards}: no holder for {shortest:.2f} to {longest:.2f} s")
    assert shortest > 0
