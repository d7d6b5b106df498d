"""Test the promised number of groups: 256 groups with one address each, on three nodes (A24).

The duration of the failover depends on the host's cores, so ``python -m bench.scale --failover`` measures it.
"""

import time

import pytest

from hasys.lab.cluster import address_manifest, group_manifest, runs
from hasys.lab.feed import Status
from hasys.lab.shell import until
from tests.proofs import proves
from tests.support.lab.instrumented import Cluster, Lab

pytestmark = [pytest.mark.lab, pytest.mark.long, proves("A24")]

GROUP_COUNT = 256
TIMEOUT_SECONDS = 120.0


def address(number: int) -> str:
    return f"10.79.{number // 200}.{number % 200 + 1}"


def manifest() -> str:
    """Return the manifest of all groups. Half prefer n1 and half prefer n2, and n3 is every group's second node."""
    return "".join(
        group_manifest(f"g{i}", {("n1", "n2")[i % 2]: 100, "n3": 50})
        + address_manifest(f"{address(i)}/32", f"g{i}-ip", f"g{i}")
        for i in range(GROUP_COUNT)
    )


def count_running(status: Status, node: str) -> int:
    """Return the number of groups that run on the node together with their addresses."""
    return sum(runs(status, group["name"], node) for group in status["groups"])


def test_a24_all_groups_fail_over_when_node_with_128_of_256_groups_is_lost(lab: Lab) -> None:
    cluster = Cluster(lab, nodes=("n1", "n2", "n3"), witness=None)
    cluster.start()
    cluster.wait_ready()
    cluster.apply(manifest())
    half = GROUP_COUNT // 2
    cluster.wait(
        lambda s: count_running(s, "n1") == count_running(s, "n2") == half,
        TIMEOUT_SECONDS,
        "every group to run where it should",
    )
    sample = [address(i) for i in (0, 1, GROUP_COUNT - 2, GROUP_COUNT - 1)]
    watch = lab.watch(sample, cluster.nodes)
    until(lambda: [watch.holders(vip) for vip in sample] == [["n1"], ["n2"]] * 2, 10, "four of the addresses to answer")
    fault_time = time.monotonic()
    lab.power_off("n1")
    status = cluster.wait(lambda s: count_running(s, "n3") == half, TIMEOUT_SECONDS, f"{half} groups to run on n3")
    assert count_running(status, "n2") == half, "the others stay where they are"
    until(lambda: [watch.holders(vip) for vip in sample] == [["n3"], ["n2"]] * 2, 10, "the four addresses to answer")
    watch.assert_never_two(fault_time)
