"""What is done to an etcd by those who look after it, and takes the services of other products down."""

from __future__ import annotations

import json
import signal
import time
from collections.abc import Iterator
from contextlib import suppress
from functools import partial

import pytest

from hasys.lab.cluster import CommandFailed, group_manifest, group_of
from hasys.lab.shell import LabError, until
from tests.lab.etcds import PEERS
from tests.lab.stage import GROUP, Act, Stage, pause, raise_stage
from tests.lab.test_etcd import LEASE_OVER, WORST
from tests.proofs import proves

pytestmark = [pytest.mark.lab, pytest.mark.long, pytest.mark.timeout(300), proves("S1a")]
MEMBERS = ("n1", "n2", "w")


@pytest.fixture(scope="module")
def stage() -> Iterator[Stage]:
    yield from raise_stage(in_etcd=True)


def etcdctl(act: Act, *words: str, at: str = "w") -> str:
    return act.stage.cluster.etcdctl(*words, at=at)


def is_healthy(act: Act, name: str) -> bool:
    try:
        etcdctl(act, "endpoint", "health", at=name)
    except LabError:
        return False
    return True


def assert_writes(act: Act, name: str) -> None:
    """A change is stored, and the nodes hear of it."""
    cluster = act.stage.cluster
    cluster.hasys("apply", "-f", "-", "--wait", feed=group_manifest(name))
    assert group_of(cluster.status(), name)["phase"] == "Running"


@pytest.mark.parametrize("name", MEMBERS)
def test_a_server_that_accepts_connections_and_answers_nothing_holds_nothing_up(act: Act, name: str) -> None:
    struck, machine = time.monotonic(), act.stage.machine(name)
    frozen = machine.freeze("etcd")
    try:
        pause(LEASE_OVER)
        assert_writes(act, f"frozen-{name}")
    finally:
        machine.thaw(frozen)
    act.assert_unmoved(struck)


@pytest.mark.parametrize("name", MEMBERS)
def test_a_server_that_has_lost_the_others_and_still_answers_keeps_nobody_in_the_past(act: Act, name: str) -> None:
    struck, machine = time.monotonic(), act.stage.machine(name)
    rules = f"tcp dport {PEERS} drop; tcp sport {PEERS} drop"
    machine.run("nft", f"table inet apart {{ chain in {{ type filter hook input priority 0; {rules}; }}; }}")
    try:
        pause(LEASE_OVER)
        assert_writes(act, f"apart-{name}")
    finally:
        machine.run("nft", "delete table inet apart")
    act.assert_unmoved(struck)


def test_servers_that_are_defragmented_and_restarted_one_after_the_other_are_not_felt(act: Act) -> None:
    struck = time.monotonic()
    for name in MEMBERS:
        machine = act.stage.machine(name)
        etcdctl(act, "defrag", at=name)
        machine.kill("etcd", signal.SIGTERM)
        until(lambda machine=machine: not machine.processes("etcd"), 30, "etcd to end")
        machine.spawn(*act.stage.lab.servers[name])  # type: ignore[attr-defined]
        assert_writes(act, f"restarted-{name}")
        until(partial(is_healthy, act, name), 30, "that server to be back")
    act.assert_unmoved(struck)


def test_a_zone_that_returns_with_its_old_active_and_its_etcd_takes_nothing_back(act: Act) -> None:
    act.stage.make_leader(act.active)
    act.stage.lab.partition([act.active], [act.standby, "w"])
    act.stage.wait_holder(act.standby, 3 * WORST)
    act.stage.probe.wait_answer(10, since=time.monotonic())
    back = time.monotonic()
    act.stage.lab.heal()
    assert act.stage.cluster.wait_redundant(GROUP, 60) == act.standby
    pause(LEASE_OVER)
    act.stage.assert_stayed(act.standby, back)


def test_a_neighbour_fills_etcd_and_everybody_is_told_while_the_group_serves_on(act: Act) -> None:
    cluster, struck = act.stage.cluster, time.monotonic()

    def is_full() -> bool:
        with suppress(LabError):
            cluster.etcdctl("put", "/neighbour", feed="x" * 1_000_000)
        return "NOSPACE" in etcdctl(act, "alarm", "list")

    until(is_full, 90, "etcd to reach its quota")
    seen = cluster.wait(lambda status: not group_of(status, GROUP)["redundant"], 10, "status to say so")
    assert "etcd is full" in group_of(seen, GROUP)["alone"]
    checked = cluster.on_node(act.active, "check")
    assert (checked.returncode, "etcd is full" in checked.stdout) == (1, True), checked.stdout
    with pytest.raises(CommandFailed, match="is full"):
        cluster.hasys("pause", GROUP)
    pause(2 * LEASE_OVER)
    revision = json.loads(etcdctl(act, "del", "/neighbour", "--write-out=json"))["header"]["revision"]
    etcdctl(act, "compact", "--physical", str(revision))
    for name in MEMBERS:
        etcdctl(act, "defrag", at=name)
    etcdctl(act, "alarm", "disarm")
    assert cluster.wait_redundant(GROUP) == act.active
    assert_writes(act, "after-full")
    act.assert_unmoved(struck)


def test_the_key_of_the_leader_is_deleted_by_hand_and_nobody_feels_it(act: Act) -> None:
    (key,) = (one for one in etcdctl(act, "get", "--prefix", "--keys-only", "/hasys/").split() if "/leader" in one)
    struck = time.monotonic()
    etcdctl(act, "del", key)
    pause(LEASE_OVER)
    assert_writes(act, "after")
    act.assert_unmoved(struck)


def test_when_everything_is_deleted_nobody_begins_an_empty_cluster_and_status_says_what_to_do(act: Act) -> None:
    """The last test: nothing of the cluster is left."""
    etcdctl(act, "del", "--prefix", "/hasys/")
    act.stage.wait_holder(None, 3 * LEASE_OVER)
    said = " ".join(act.stage.cluster.on_node(act.active, "status").stdout.split())
    assert "hasys restore" in said
    assert f"last recorded: Running on {act.active}" in said
