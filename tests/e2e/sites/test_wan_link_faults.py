"""Test a remote site behind a WAN link that has high latency, is cut in either direction or is saturated (A25).

The primary site must be unaffected, and the status must report the lag.
"""

import json
import time

import pytest

from hasys.api.schema.protobuf_time_conversion import parse_duration
from hasys.lab.cluster import address_manifest, group_manifest, group_of
from hasys.lab.feed import Status
from hasys.lab.shell import until
from hasys.lab.switch import Direction
from tests.proofs import proves
from tests.support.lab.environment import MAX_OUTAGE_SECONDS
from tests.support.lab.instrumented import Lab
from tests.support.lab.lines import Way
from tests.support.lab.remote_site import SLOW_WAN, start_shop, start_two_sites
from tests.support.lab.replicated_directory import PATH, DirectoryWorkload

pytestmark = [pytest.mark.lab, pytest.mark.deep, pytest.mark.timeout(420), proves("A25")]
WEB_VIP = "10.77.0.101"
SLOW_LINK = Way(delay=0.02, rate=250_000)
"""A link with a bandwidth of 2 Mbit/s."""


def remote_replica_age(stage: DirectoryWorkload) -> int:
    """Return the age of the remote replica in seconds, according to the status.

    Return -1 if the replica is not following because its node is currently lost.
    """
    resources = group_of(stage.cluster.status(), "shop")["resources"]
    replicas = next(resource for resource in resources if resource["kind"] == "ReplicatedDirectory")["copies"]
    (remote,) = (replica for replica in replicas if replica["node"] == "dr1")
    return parse_duration(remote["age"]).seconds if remote["state"] == "Following" else -1


@pytest.mark.parametrize("cut", [False, True])
def test_a25_local_failover_is_unaffected_by_remote_site(lab: Lab, cut: bool) -> None:
    cluster = start_two_sites(lab, SLOW_WAN)
    cluster.apply(group_manifest("web", {"n1": 100, "n2": 50, "dr1": 0}) + address_manifest(f"{WEB_VIP}/24"))
    cluster.wait_redundant("web")
    probe = lab.probe(WEB_VIP)
    probe.wait_answer(10)
    if cut:
        lab.switch.lines["dr1"].cut()
    since = time.monotonic()
    lab.power_off("n1")
    probe.wait_answer(20, since=time.monotonic())
    assert probe.outage(since).felt < MAX_OUTAGE_SECONDS
    assert group_of(cluster.status(), "web")["active"] == "n2"


@pytest.mark.parametrize("direction", list(Direction))
def test_a25_remote_replica_lags_while_link_is_cut_and_then_catches_up(lab: Lab, direction: Direction) -> None:
    stage = start_shop(start_two_sites(lab, SLOW_WAN))
    stage.start_client()
    until(lambda: 0 <= remote_replica_age(stage) < 30, 60, "the copy to be new")
    link, acknowledged = lab.switch.lines["dr1"], len(stage.acknowledged())
    link.cut(direction)
    until(lambda: remote_replica_age(stage) >= 50, 90, "the copy to be said to be old")
    assert stage.replica_states() == {"n1": "Writing", "n2": "InStep", "dr1": "Following"}
    assert len(stage.acknowledged()) > acknowledged + 100, "the client writes on"
    link.heal()
    until(lambda: 0 <= remote_replica_age(stage) < 30, 120, "the copy to be new again")


def write_rate(stage: DirectoryWorkload, seconds: float = 10.0) -> float:
    """Return the number of acknowledged client writes per second."""
    began, before = time.monotonic(), len(stage.acknowledged())
    until(lambda: time.monotonic() > began + seconds, seconds + 5, "the client to write for a while")
    return (len(stage.acknowledged()) - before) / (time.monotonic() - began)


def received_bytes(stage: DirectoryWorkload) -> int:
    """Return the number of bytes that the remote node has received over the link."""
    counters = (f"/sys/class/net/eth{number}/statistics/rx_bytes" for number in (0, 1))
    return sum(int(line) for line in stage.machine("dr1").run("cat", *counters).split())


def leases(status: Status) -> dict[str, object]:
    """Return each node's lease, which includes the epoch since which the node has held it."""
    return {node["name"]: node["lease"] for node in status["nodes"]}


def test_a25_saturated_link_blocks_no_writes_and_replica_catches_up(lab: Lab) -> None:
    """The link needs minutes to transfer half a minute of writes."""
    stage = start_shop(start_two_sites(lab, SLOW_LINK))
    cluster = stage.cluster
    stage.start_client()
    until(lambda: 0 <= remote_replica_age(stage) < 30, 60, "the copy to be new")
    before, idle_rate = cluster.status(), write_rate(stage)
    write_script = f"""
import os
for number in range(60):
    with open("{PATH}/big-%d" % number, "wb") as file:
        file.write(os.urandom(400_000))
        os.fsync(file.fileno())
"""
    stage.machine("n1").run("python3", "-c", write_script, timeout=60)
    until(lambda: remote_replica_age(stage) >= 50, 120, "the copy to be said to be old")
    began, received_before = time.monotonic(), received_bytes(stage)
    saturated_rate = write_rate(stage)
    assert received_bytes(stage) - received_before > 0.6 * SLOW_LINK.rate * (time.monotonic() - began), (
        "the line is full"
    )
    assert saturated_rate > 0.5 * idle_rate, "no write waits for the line"
    until(
        lambda: 0 <= remote_replica_age(stage) < 30 and (stage.replica_path("dr1") / "big-59").exists(),
        240,
        "all of it to be there",
    )
    after, lost = cluster.status(), json.loads(cluster.hasys("events", "--reason", "NodeLost", "-o", "json"))
    assert after["cluster"]["term"] == before["cluster"]["term"]
    assert leases(after) == leases(before)
    assert lost == []
