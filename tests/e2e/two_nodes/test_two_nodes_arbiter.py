"""Test two nodes without a third voter under the policy ``arbiter``, on real kernels.

The tests cover the rows of docs/guides/two-servers.md. The shared disk is an image with one loop device per machine, so
that each machine can lose the disk separately. Both devices work on the same pages of the image and bypass their own
page caches.
"""

import time
from collections.abc import Iterator

import pytest

from hasys.lab.cluster import group_of
from hasys.lab.feed import Status
from hasys.lab.lab import missing
from tests.proofs import proves
from tests.support.lab.arbiter_disk import ArbiterDisk, shared_disk
from tests.support.lab.environment import GROUP, VIP, lab_or_skip, pause
from tests.support.lab.two_nodes import LEASE_EXPIRY_SECONDS, SOLO_START_SECONDS, TwoNodeEnv

pytestmark = [pytest.mark.lab, proves("S1a", "A26")]

LOCK_EXPIRY_SECONDS = 5.0
"""The time after which an unrenewed lock has expired (five TTLs of 0.5 s), including the fence and a late round."""


@pytest.fixture(scope="module")
def disk(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ArbiterDisk]:
    if reason := missing():
        pytest.skip(reason)
    with shared_disk(tmp_path_factory.mktemp("arbiter") / "image") as arbiter_disk:
        yield arbiter_disk


@pytest.fixture(scope="module")
def shared_pair(disk: ArbiterDisk) -> Iterator[TwoNodeEnv]:
    with lab_or_skip() as lab:
        yield TwoNodeEnv(lab, "--policy", "arbiter", "--arbiter", disk.device["n1"], before_start=disk.configure_nodes)


@pytest.fixture
def pair(shared_pair: TwoNodeEnv, disk: ArbiterDisk) -> Iterator[TwoNodeEnv]:
    disk.reconnect()
    yield from shared_pair.checked()


@pytest.mark.deep
@proves("arbiter-1")
def test_cut_link_causes_no_failover_because_lock_holder_continues(pair: TwoNodeEnv) -> None:
    assert pair.cluster.status()["cluster"]["policy"] == "arbiter"
    server_pids, fault_time = pair.server_pids("n1"), time.monotonic()
    pair.lab.partition(["n1"], ["n2"])
    pause(3 * LEASE_EXPIRY_SECONDS)
    assert pair.watch.holders(VIP) == ["n1"]
    pair.lab.heal()
    pair.cluster.wait_running(GROUP, active="n1")
    assert pair.server_pids("n1") == server_pids
    assert not pair.server_pids("n2")
    assert pair.web.outage(fault_time).longest < LEASE_EXPIRY_SECONDS, "no lease ended, nothing was started again"


@proves("arbiter-2")
def test_lost_active_is_taken_over_and_returns_as_standby(pair: TwoNodeEnv) -> None:
    pair.assert_failover_and_return_as_standby("arbiter")


@proves("arbiter-3")
@pytest.mark.long
def test_lost_standby_causes_no_failover(pair: TwoNodeEnv) -> None:
    server_pids = pair.server_pids("n1")
    pair.power_off("n2")
    pause(SOLO_START_SECONDS)
    assert pair.watch.holders(VIP) == ["n1"]
    assert pair.server_pids("n1") == server_pids


@proves("arbiter-5")
@pytest.mark.long
def test_only_last_active_starts_alone_after_cold_start(pair: TwoNodeEnv) -> None:
    pair.assert_only_last_active_starts_alone()


@proves("arbiter-5")
@pytest.mark.long
def test_replaced_node_does_not_start_alone_but_its_successor_does(pair: TwoNodeEnv) -> None:
    """The policy ``safe`` can only warn in this case, whereas the disk records which node was Active last."""
    pair.power_off("n1")
    pair.wait_holder(["n2"], SOLO_START_SECONDS)
    pause(2)
    pair.power_off("n2")
    pair.lab.power_on("n1")
    pause(SOLO_START_SECONDS)
    assert pair.watch.holders(VIP) == []
    pair.power_off("n1")
    pair.lab.power_on("n2")
    pair.wait_holder(["n2"], SOLO_START_SECONDS)
    pair.lab.power_on("n1")
    pair.cluster.wait_running(GROUP, active="n2")


@proves("arbiter-6")
@pytest.mark.long
def test_standby_that_can_reach_no_client_does_not_take_over(pair: TwoNodeEnv) -> None:
    pair.lab.machines["n2"].cable(plugged=False)
    pair.lab.machines["n1"].cable(plugged=False)
    pause(2 * LEASE_EXPIRY_SECONDS)
    assert not pair.server_pids("n2")
    assert pair.watch.holders(VIP) == []
    pair.lab.machines["n1"].cable(plugged=True)
    pair.wait_holder(["n1"], SOLO_START_SECONDS)


@proves("arbiter-4")
@pytest.mark.long
def test_simultaneous_boot_runs_group_on_last_active(pair: TwoNodeEnv) -> None:
    pair.assert_last_active_wins_cold_start()


def _wait_arbiter_error(two: TwoNodeEnv, nodes: set[str]) -> None:
    """Wait until the status reports an unusable arbiter disk for exactly these nodes."""

    def is_reported(status: Status) -> bool:
        return {n["name"] for n in status["nodes"] if "arbiter: " in n["message"]} == nodes

    two.cluster.wait(is_reported, 20, f"status to name {nodes or 'no node'}")


@proves("arbiter-7")
@pytest.mark.long
def test_lost_disk_is_reported_and_causes_no_failover_while_link_is_up(pair: TwoNodeEnv, disk: ArbiterDisk) -> None:
    server_pids = pair.server_pids("n1")
    for lost in ({"n1"}, {"n1", "n2"}):
        disk.disconnect(*lost)
        _wait_arbiter_error(pair, lost)
        pause(LOCK_EXPIRY_SECONDS)
        assert pair.watch.holders(VIP) == ["n1"]
        assert group_of(pair.cluster.status(), GROUP)["redundant"] is ("n2" not in lost)
    disk.reconnect()
    _wait_arbiter_error(pair, set())
    pair.cluster.wait_redundant(GROUP)
    assert pair.server_pids("n1") == server_pids
    assert not pair.server_pids("n2")


@proves("arbiter-8")
@pytest.mark.long
def test_node_without_disk_and_peer_stops_and_other_node_takes_over(pair: TwoNodeEnv, disk: ArbiterDisk) -> None:
    disk.disconnect("n1")
    pair.lab.partition(["n1"], ["n2"])
    pair.wait_holder(["n2"], SOLO_START_SECONDS)
    pair.web.wait_answer(10, since=time.monotonic())
    assert not pair.server_pids("n1")
    server_pids = pair.server_pids("n2")
    disk.reconnect()
    pause(LOCK_EXPIRY_SECONDS)
    assert pair.watch.holders(VIP) == ["n2"], "who lost its lock stays out, the link is still cut"
    pair.lab.heal()
    pair.cluster.wait_running(GROUP, active="n2")
    pair.wait_standby("n1")
    assert pair.server_pids("n2") == server_pids


@proves("arbiter-9")
@pytest.mark.long
def test_no_node_serves_without_link_and_disk_until_link_returns(pair: TwoNodeEnv, disk: ArbiterDisk) -> None:
    disk.disconnect("n1", "n2")
    pair.lab.partition(["n1"], ["n2"])
    pair.wait_holder([], SOLO_START_SECONDS)
    pause(SOLO_START_SECONDS)
    assert pair.watch.holders(VIP) == []
    assert not pair.server_pids("n1") | pair.server_pids("n2")
    pair.lab.heal()
    pair.wait_holder(["n1"], SOLO_START_SECONDS)
    pair.cluster.wait_running(GROUP, active="n1")
    pair.web.wait_answer(10, since=time.monotonic())


@proves("arbiter-10")
@pytest.mark.long
def test_standby_partitioned_while_active_continued_does_not_take_over(pair: TwoNodeEnv) -> None:
    pair.lab.partition(["n1"], ["n2"])
    pause(LOCK_EXPIRY_SECONDS)
    assert pair.watch.holders(VIP) == ["n1"]
    pair.power_off("n1")
    pause(SOLO_START_SECONDS)
    assert pair.watch.holders(VIP) == []
    pair.lab.power_on("n1")
    pair.wait_holder(["n1"], SOLO_START_SECONDS)
    pair.lab.heal()
    pair.cluster.wait_running(GROUP, active="n1")
    assert not pair.server_pids("n2")
