"""Test three voters with eight observers, which only run groups. Each is a complete ``hasys node run`` (A24)."""

import os
import sys
import time
from pathlib import Path

import pytest

from hasys.lab.cluster import address_manifest, group_manifest, group_of, runs
from hasys.lab.feed import Status
from hasys.lab.shell import until
from tests.proofs import proves
from tests.support.lab.environment import pause
from tests.support.lab.instrumented import Cluster, Lab

pytestmark = [pytest.mark.lab, pytest.mark.long, pytest.mark.timeout(600), proves("A24")]

VOTERS = ("n1", "n2", "n3")
OBSERVERS = tuple(f"o{i}" for i in range(1, 9))
TIMEOUT_SECONDS = 120.0
"""The time for eleven nodes to start on two cores."""
MEASUREMENT_SECONDS = 20.0
"""The period over which the leader's CPU time is measured."""
MAX_LEADER_CPU_PERCENT = 50.0
"""The share of one core that the leader of 100 nodes may use. The leader of eleven must use less."""
ADD_MEMBERS_SCRIPT = """
import asyncio, sys
from hasys.api.client import Client, load_context
from hasys.v1.objects_pb2 import NodeSpec

async def add():
    async with Client(load_context(sys.argv[1])) as client:
        for i in range(100):
            await client.add_member(f"far{i}", NodeSpec(role=NodeSpec.Observer, addresses=[f"10.77.9.{i + 1}"]))

asyncio.run(add())
"""
"""A script that adds 100 more members, which never start."""


def address(number: int) -> str:
    return f"10.77.0.{101 + number}"


def group_nodes() -> dict[str, tuple[str, str]]:
    """Return each group's preferred observer and its standby, which is the next observer."""
    return {f"g{i}": (first, OBSERVERS[(i + 1) % len(OBSERVERS)]) for i, first in enumerate(OBSERVERS)}


def are_running(status: Status, placement: dict[str, str]) -> bool:
    """Return whether each group runs, with all of its resources, on the given node."""
    return all(runs(status, name, node) for name, node in placement.items())


def cpu_seconds(pid: int) -> float:
    """Return the CPU time that the process has used so far."""
    fields = Path(f"/proc/{pid}/stat").read_text().rpartition(") ")[2].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


def leader_cpu_percent(cluster: Cluster) -> float:
    """Return the percentage of one core that the leader's store uses while the cluster is idle."""
    leader = cluster.status()["cluster"]["leader"]
    (store,) = cluster.machine(leader).processes("store")
    before, began = cpu_seconds(store), time.monotonic()
    pause(MEASUREMENT_SECONDS)
    share = 100 * (cpu_seconds(store) - before) / (time.monotonic() - began)
    assert cluster.status()["cluster"]["leader"] == leader
    return share


def test_a24_groups_on_eight_observers_survive_node_loss_without_two_holders(lab: Lab) -> None:
    cluster = Cluster(lab, nodes=VOTERS, witness=None, observers=OBSERVERS)
    cluster.start()
    status = cluster.wait_ready(TIMEOUT_SECONDS)
    assert {n["name"]: n["role"] for n in status["nodes"]} == (
        dict.fromkeys(VOTERS, "Voter") | dict.fromkeys(OBSERVERS, "Observer")
    )
    assert status["cluster"]["voters"] == len(VOTERS)
    cluster.apply("".join(
        group_manifest(name, {first: 100, second: 50}) + address_manifest(f"{address(i)}/24", f"{name}-ip", name)
        for i, (name, (first, second)) in enumerate(group_nodes().items())
    ))  # fmt: skip
    placement = {name: first for name, (first, _) in group_nodes().items()}
    cluster.wait(lambda s: are_running(s, placement), TIMEOUT_SECONDS, "every group to run on its observer")
    share = leader_cpu_percent(cluster)
    print(
        f"\nthe leader's store uses {share:.1f} % of a core with {len(cluster.nodes)} nodes and {len(placement)} groups"
    )
    assert share < MAX_LEADER_CPU_PERCENT

    watch = lab.watch([address(0), address(1)], ["o1", "o2"])
    until(lambda: watch.holders(address(0)) == ["o1"], 10, "the watcher to see o1")
    since = time.monotonic()
    lab.power_off("o1")
    placement["g0"] = "o2"
    cluster.wait(lambda s: are_running(s, placement), TIMEOUT_SECONDS, "g0 to run on o2, and every other where it was")
    until(lambda: watch.holders(address(0)) == ["o2"], 10, "the watcher to see o2")
    lab.power_on("o1")
    status = cluster.wait_ready(TIMEOUT_SECONDS)
    assert are_running(status, placement)
    assert group_of(status, "g0")["nodes"] == {"o1": "Standby", "o2": "Active"}
    assert watch.holders(address(0)) == ["o2"]
    watch.assert_never_two(since)


def test_a24_node_among_100_members_receives_only_its_groups_and_takes_over(lab: Lab) -> None:
    cluster = Cluster(lab, observers=("o1",))
    cluster.start()
    cluster.wait_ready(TIMEOUT_SECONDS)
    priorities = {"web": {"o1": 100, "n2": 50}, "other": {"n1": 100}}
    cluster.apply("".join(
        group_manifest(name, nodes) + address_manifest(f"{address(i)}/24", f"{name}-ip", name)
        for i, (name, nodes) in enumerate(priorities.items())
    ))  # fmt: skip
    cluster.wait(lambda s: are_running(s, {"web": "o1", "other": "n1"}), TIMEOUT_SECONDS, "both groups to run")
    watch, since = lab.watch([address(0)], ["o1", "n2"]), time.monotonic()
    lab.client.run(sys.executable, "-c", ADD_MEMBERS_SCRIPT, str(cluster.client_settings), timeout=TIMEOUT_SECONDS)
    for name in ("o1", "n2"):
        cluster.machine(name).kill("agent")
        until(
            lambda name=name: "store: received 1 group(s)" in cluster.machine(name).log.read_text(),
            TIMEOUT_SECONDS,
            f"{name}'s new agent",
        )
    assert cluster.group("web")["epoch"] == 1
    assert cluster.hasys("node", "exec", "o1", "--", "echo", "heard").strip() == "heard"
    cluster.hasys("switchover", "web")
    lab.power_off("n2")
    cluster.wait(lambda s: are_running(s, {"web": "o1", "other": "n1"}), TIMEOUT_SECONDS, "web to be back on o1")
    until(lambda: watch.holders(address(0)) == ["o1"], 10, "the watcher to see o1")
    watch.assert_never_two(since)
