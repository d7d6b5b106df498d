"""Test a replicated directory on a complete cluster, with a program that writes to it continuously."""

import subprocess
from collections.abc import Iterator

import pytest

from hasys.lab.cluster import application_manifest, group_manifest, group_of
from hasys.lab.shell import LabError, until
from tests.proofs import proves
from tests.support.lab.replicated_directory import DirectoryWorkload, directory_workload
from tests.support.messages import english

pytestmark = [pytest.mark.lab, pytest.mark.timeout(300)]


@pytest.fixture(scope="module")
def env() -> Iterator[DirectoryWorkload]:
    with directory_workload() as environment:
        yield environment


def other_node(stage: DirectoryWorkload, node: str) -> str:
    return next(name for name in stage.cluster.nodes if name != node)


def assert_replicas_consistent(stage: DirectoryWorkload, *, since: int) -> None:
    """Assert that the client is served, no replica lacks an acknowledged write, and all replicas are identical."""
    until(lambda: len(stage.acknowledged()) > since + 20, 20, "the client to be answered")
    active = stage.wait_in_sync()
    standby = other_node(stage, active)
    until(lambda: not stage.missing(standby), 10, "the other copy to have everything")
    assert not stage.missing(active)
    stage.cluster.hasys("stop", "shop", timeout=60)
    diff_command = [
        "diff",
        "-r",
        "-x",
        ".hasys",
        "-x",
        "local",
        str(stage.replica_path(active)),
        str(stage.replica_path(standby)),
    ]
    assert subprocess.run(diff_command, capture_output=True, text=True, check=False).stdout == ""
    stage.cluster.hasys("start", "shop", timeout=60)


@proves("D2", "D4", "D5")
def test_d2_power_loss_loses_no_acknowledged_write_and_replica_catches_up(env: DirectoryWorkload) -> None:
    active, before = env.wait_in_sync(), len(env.acknowledged())
    env.cluster.lab.power_off(active)
    new_active = env.cluster.wait_running("shop", other_node(env, active), 20)
    assert not env.missing(new_active)
    until(lambda: len(env.acknowledged()) > before + 50, 20, "the client to continue")
    env.cluster.restore()
    assert_replicas_consistent(env, since=before)
    assert "divergedWrites" not in env.cluster.group("shop")


@pytest.mark.deep
@proves("D2")
def test_d2_isolated_node_acknowledges_nothing_that_its_successor_lacks(env: DirectoryWorkload) -> None:
    active, before = env.wait_in_sync(), len(env.acknowledged())
    env.machine(active).drop()
    env.cluster.wait_running("shop", other_node(env, active), 20)
    until(lambda: len(env.acknowledged()) > before + 50, 20, "the client to continue")
    env.cluster.restore()
    assert_replicas_consistent(env, since=before)
    assert "divergedWrites" not in env.cluster.group("shop")


@pytest.mark.deep
@proves("D2")
def test_d2_restarted_agent_adopts_worker_and_switchover_loses_nothing(env: DirectoryWorkload) -> None:
    active, before = env.wait_in_sync(), len(env.acknowledged())
    workers = env.machine(active).processes("hasys.directories")
    env.machine(active).kill("agent")
    until(lambda: len(env.acknowledged()) > before + 100, 20, "the client to continue")
    assert env.wait_in_sync() == active
    assert env.machine(active).processes("hasys.directories") == workers
    env.cluster.hasys("switchover", "shop", timeout=60)
    assert env.wait_in_sync() == other_node(env, active)
    assert_replicas_consistent(env, since=before)


@pytest.mark.deep
@proves("K4")
def test_follower_with_a_directory_loses_nothing_when_its_anchor_moves(env: DirectoryWorkload) -> None:
    active, before = env.wait_in_sync(), len(env.acknowledged())
    other = other_node(env, active)
    env.cluster.apply(
        group_manifest("anchor", {active: 100, other: 50})
        + application_manifest(["sleep", "1d"], "idle", "anchor", {"after": []})
    )
    try:
        env.cluster.wait_running("anchor", active)
        env.cluster.apply(group_manifest("shop").replace("spec: {", "spec: {placement: {with: anchor}, "))
        env.cluster.hasys("switchover", "anchor", timeout=60)
        env.cluster.wait_running("shop", other, 40)
        env.wait_in_sync()
        env.cluster.lab.power_off(other)
        env.cluster.wait_running("shop", active, 40)
        assert not env.missing(active)
        env.cluster.restore()
        assert_replicas_consistent(env, since=before)
    finally:
        env.cluster.apply(group_manifest("shop"))
        env.cluster.hasys("config", "delete", "group", "anchor", timeout=100)


@proves("D3", "D7")
def test_d7_standby_shows_files_read_only_and_excluded_files_stay_local(env: DirectoryWorkload) -> None:
    active = env.wait_in_sync()
    standby = other_node(env, active)
    env.machine(active).run("sh", "-c", "echo here > /srv/local/own; echo both > /srv/report")
    assert env.machine(standby).run("cat", "/srv/report") == "both\n"
    assert not (env.replica_path(standby) / "local/own").exists()
    with pytest.raises(LabError, match="Read-only file system"):
        env.machine(standby).run("touch", "/srv/report")


@pytest.mark.deep
@proves("D6")
def test_d6_stale_replica_never_serves(env: DirectoryWorkload) -> None:
    active, before = env.wait_in_sync(), len(env.acknowledged())
    stale, lab = other_node(env, active), env.cluster.lab
    lab.power_off(stale)
    until(lambda: len(env.acknowledged()) > before + 200, 30, "the client to continue without the other replica")
    lab.power_off(active)
    lab.power_on(stale)
    reason = english("placement.directories_in_sync_only_on", names=active)
    env.cluster.wait_now(lambda s: reason in group_of(s, "shop")["reason"], 30, "the group to say what it waits for")
    assert env.missing(stale)
    lab.power_on(active)
    assert env.cluster.wait_running("shop", timeout=30) == active
    assert_replicas_consistent(env, since=before)
