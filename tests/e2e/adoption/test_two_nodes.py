"""Test adoptions on two nodes without a witness, where the loss of either node ends the majority."""

import time

import pytest

from hasys.lab.shell import until
from tests.support.lab import pacemaker, patroni
from tests.support.lab.adoption import adopt, hand_back, interrupt, phases, wait_final_phase
from tests.support.lab.environment import VIP, VIP6, pause
from tests.support.lab.keepalived import GROUPS, KeepalivedLab, keepalived_lab
from tests.support.messages import has_message

pytestmark = [pytest.mark.lab, pytest.mark.long, pytest.mark.timeout(900)]

BOTH = ["n1", "n2"]
DISK_CACHE_SECONDS = 2.0
"""The time after which an agent has saved the groups, which a forced failover reads."""


def assert_handed_back_in_place(lab: KeepalivedLab) -> None:
    holders, since = lab.wait_holders(), time.monotonic()
    adopt(lab.cluster, "n1", "keepalived", "--undo")
    assert (lab.running_on(), phases(lab.cluster)) == (BOTH, set())
    assert (lab.wait_holders(), lab.lost_packets(since)) == (holders, 0)


@pytest.mark.parametrize("policy", ["safe", "alone-allowed", "gateway", "arbiter"])
def test_keepalived_is_adopted_and_handed_back_after_a_failover(policy: str) -> None:
    with keepalived_lab(policy) as lab:
        cluster, since, lost = lab.cluster, time.monotonic(), lab.holders[VIP]
        [survivor] = set(BOTH) - {lost}
        output = adopt(cluster, survivor, "keepalived")
        assert (lab.running_on(), lab.wait_holders(), lab.lost_packets(since)) == ([], lab.holders, 0)
        for group in GROUPS.values():
            cluster.wait_settled(group, redundant=policy != "safe")
        pause(DISK_CACHE_SECONDS)

        lab.lab.power_off(lost)
        for address in (address for address, node in lab.holders.items() if node == lost and policy == "safe"):
            forced = cluster.on_node(survivor, "failover", GROUPS[address], "--force", "--to", survivor, "--yes")
            assert forced.returncode == 0, forced.stderr
        lab.wait_holders({VIP: survivor, VIP6: survivor})
        lab.lab.power_on(lost)
        cluster.wait_ready()
        for group in GROUPS.values():
            cluster.wait_running(group, survivor)
        assert lab.running_on() == []

        assert_handed_back_in_place(lab)
        cluster.machine(survivor).run("touch", "/run/broken")
        lab.wait_holders({VIP: lost})
        lab.watch.assert_never_two(since)
        assert has_message(output, "adoption.policy_safe") == (policy == "safe")


def test_takeover_that_loses_a_node_refuses_a_forced_failover_and_ends_when_the_node_returns() -> None:
    with keepalived_lab("safe") as lab:
        cluster, since, lost = lab.cluster, time.monotonic(), lab.holders[VIP]
        [survivor] = set(BOTH) - {lost}
        interrupt(cluster, survivor, "keepalived", 1, lambda: lab.lab.power_off(lost))
        pause(DISK_CACHE_SECONDS)
        forced = cluster.on_node(survivor, "failover", "web", "--force", "--to", survivor, "--yes")
        print(f"\n{forced.stdout}{forced.stderr}")
        if forced.returncode:
            assert has_message(forced.stderr, "local_override.handover"), forced.stderr
        else:  # The takeover had just ended.
            lab.wait_holders({VIP: survivor})
        lab.lab.power_on(lost)
        cluster.wait_ready()
        final = wait_final_phase(cluster)
        until(lambda: lab.running_on() == ([] if final == "Adopted" else BOTH), 60, "the node to catch up")
        lab.wait_holders()
        hand_back(cluster, "n1", "keepalived")
        assert (lab.running_on(), phases(cluster)) == (BOTH, set())
        lab.watch.assert_never_two(since)


def test_pacemaker_is_adopted_and_handed_back_after_a_switchover() -> None:
    with pacemaker.pacemaker_lab(policy="safe") as lab:
        cluster, first, since = lab.cluster, lab.holder(), time.monotonic()
        [second] = set(BOTH) - {first}
        pids = lab.service_pids(first)
        adopt(cluster, first, "pacemaker")
        assert (lab.running_on(), lab.service_pids(first)) == ([], pids)
        cluster.hasys("switchover", pacemaker.GROUP, "--to", second, timeout=pacemaker.TIMEOUT_SECONDS)
        cluster.wait_running(pacemaker.GROUP, second, pacemaker.TIMEOUT_SECONDS)
        pids = lab.service_pids(second)
        adopt(cluster, first, "pacemaker", "--undo")
        assert (lab.wait_running(), lab.service_pids(second)) == (second, pids)
        lab.watch.assert_never_two(since)


def test_patroni_is_adopted_and_handed_back_after_a_forced_failover() -> None:
    with patroni.patroni_lab(patroni.Setup(policy="safe")) as lab:
        cluster, postmasters = lab.cluster, lab.postmasters()
        adopt(cluster, "n1", "patroni")
        lab.wait_managed_by_hasys()
        assert lab.postmasters() == postmasters
        pause(DISK_CACHE_SECONDS)
        lab.lab.power_off("n1")
        forced = cluster.on_node("n2", "failover", patroni.GROUP, "--force", "--to", "n2", "--yes")
        assert forced.returncode == 0, forced.stderr
        lab.writer.wait_for_commit()
        lab.lab.power_on("n1")
        lab.wait_managed_by_hasys()
        postmasters = lab.postmasters()
        lab.revert()
        assert lab.postmasters() == postmasters
        lab.writer.assert_nothing_lost()
