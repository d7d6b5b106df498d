"""Test a cluster in which one node filters its addresses without the netdev egress hook."""

import time

import pytest

from hasys.guard.address_filter import EGRESS_HOOK_VARIABLE
from hasys.lab.cluster import address_manifest, group_of
from tests.proofs import proves
from tests.support.lab.environment import GROUP, MAX_OUTAGE_SECONDS, VIP, FailoverEnv, Scenario
from tests.support.messages import has_message

pytestmark = pytest.mark.lab

OLD_NODE, NEW_NODE = "n2", "n1"
MAX_SWITCHOVER_SECONDS = 4.0
"""Far less than the client would need to find the new node without an announcement."""


@pytest.fixture(scope="module", autouse=True)
def old_node(env: FailoverEnv) -> None:
    """Reboot a node as if its kernel lacked the hook."""
    env.lab.power_off(OLD_NODE)
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv(EGRESS_HOOK_VARIABLE, "off")
        env.lab.power_on(OLD_NODE)
    if env.settle() == OLD_NODE:
        env.cluster.hasys("switchover", GROUP, "--to", NEW_NODE)
    assert ".out" in env.machine(OLD_NODE).run("nft", "list", "tables")
    assert ".out" not in env.machine(NEW_NODE).run("nft", "list", "tables")


@proves("S1a", "K6")
def test_node_takes_over_and_is_blocked_by_its_kernel_when_frozen(scenario: Scenario) -> None:
    env, moved_at = scenario.env, time.monotonic()
    env.cluster.hasys("switchover", GROUP, "--to", OLD_NODE)
    env.wait_holder(OLD_NODE)
    env.assert_outage_at_most(moved_at, MAX_SWITCHOVER_SECONDS)
    env.settle()
    frozen_at, frozen = time.monotonic(), env.machine(OLD_NODE).freeze()
    env.wait_holder(NEW_NODE)
    env.assert_outage_at_most(frozen_at, MAX_OUTAGE_SECONDS)  # The client follows only after the announcement.
    thawed_at = time.monotonic()
    env.machine(OLD_NODE).thaw(frozen)
    assert env.cluster.wait_redundant(GROUP) == NEW_NODE
    env.assert_stayed(NEW_NODE, thawed_at)


def test_node_is_not_ready_for_a_virtual_mac_address(scenario: Scenario) -> None:
    cluster = scenario.env.cluster
    cluster.apply(address_manifest(f"{VIP}/24").replace("/24,", "/24, virtualMAC: auto,"))
    status = cluster.wait(
        lambda status: has_message(group_of(status, GROUP)["alone"], "address_filter.needs_egress_hook"),
        30,
        "the reason why the group is not redundant",
    )
    assert not group_of(status, GROUP)["redundant"]
    cluster.apply(address_manifest(f"{VIP}/24"))
    cluster.wait_redundant(GROUP)
