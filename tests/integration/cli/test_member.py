"""Tests for ``hasys node``, ``backup`` and ``restore`` with real stores that are killed, wiped, added and removed."""

import re
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.proofs import proves
from tests.support.cli.fixtures import Run
from tests.support.cli.groups import GROUP, apply_group, group_names
from tests.support.cli.real_cluster import RealCluster
from tests.support.messages import has_message

pytestmark = pytest.mark.slow


@pytest.fixture
def cluster(hasys: Run, tmp_path: Path) -> Iterator[RealCluster]:
    real_cluster = RealCluster(hasys, tmp_path / "c")
    real_cluster.init()
    yield real_cluster
    real_cluster.close()


def test_replace_swaps_dead_voter_and_restores_fault_tolerance(cluster: RealCluster) -> None:
    apply_group(cluster, "before")
    cluster.kill("n2")
    args = ["node", "replace", "n2", "n4", *cluster.member_options("n4"), "--timeout", "30s"]
    argv = [sys.executable, "-P", "-m", "hasys", "--context", cluster.directory / "client" / "client.yaml", *args]
    with subprocess.Popen(list(map(str, argv)), stdout=subprocess.PIPE, text=True) as replacing:
        cluster.wait_until((cluster.directory / "n4" / "node.yaml").exists, "the newcomer's folder")
        cluster.wait_until(lambda: cluster.states().get("n4") == "Joining", "n4 is expected")
        cluster.start(["n4"])
        output, _ = replacing.communicate(timeout=40)
    assert replacing.returncode == 0
    assert has_message(output, "member_workflow.replaced", old="n2", node="n4")
    assert cluster.states().keys() == {"n1", "n4", "w"}
    cluster.kill("w")  # Two of the three current voters remain, but only one of the original three.
    apply_group(cluster, "after")
    assert group_names(cluster) == {"before", "after"}


def test_replace_removes_no_member_until_replacement_votes_and_is_resumable(cluster: RealCluster) -> None:
    args = ("node", "replace", "n2", "n4", *cluster.member_options("n4"), "--timeout", "100ms")
    result = cluster.run(*args)
    assert result.exit_code == 4
    assert has_message(result.stderr, "member_workflow.not_voting", node="n4", state="Joining")
    assert cluster.states().keys() == {"n1", "n2", "n4", "w"}
    cluster.start(["n4"])
    cluster.wait_until_voter("n4")
    assert has_message(cluster.run_ok(*args), "member_workflow.replaced", old="n2", node="n4")


def test_replace_changes_nothing_if_its_arguments_are_wrong(cluster: RealCluster) -> None:
    apply_group(cluster, "web", "n2")
    n4 = cluster.member_options("n4")
    same_address = ("--address", cluster.address("n2"), *n4[2:])
    for args, code in (
        (("n22", "n4", *n4), "member_workflow.old_not_a_member"),
        (("n2", "n1", *n4), "member_workflow.name_taken"),
        (("n2", "n4", *same_address), "member_workflow.same_address"),
        (("n2", "n4", *n4, "--role", "Witness"), "member_workflow.cannot_take_groups"),
        (("n2", "n4", *n4, "--site", "busan"), "member_workflow.cannot_take_groups"),
    ):
        assert has_message(cluster.run_refused("node", "replace", *args), code)
    assert cluster.states().keys() == {"n1", "n2", "w"}
    assert not (cluster.directory / "n4").exists()


def test_replace_under_the_same_name_warns_that_the_fence_agent_is_kept(cluster: RealCluster, tmp_path: Path) -> None:
    fencing = "apiVersion: hasys/v1\nkind: Fencing\nmetadata: {name: n3}\nspec: {agent: fence_dummy}\n"
    cluster.run_ok(*cluster.add_args("n3", "--role", "Observer"))
    cluster.run_ok("apply", "-f", "-", text=fencing)
    result = cluster.run("node", "replace", "n3", "n3", *cluster.member_options("n3"), "--save-to", tmp_path / "again")
    assert has_message(result.stderr, "member_workflow.fencing_kept", node="n3")
    assert "fence_dummy" in cluster.run_ok("config", "get", "fencing", "n3", "-o", "yaml")


def test_add_names_groups_that_will_not_use_the_server(cluster: RealCluster) -> None:
    apply_group(cluster, "web")
    output = cluster.run_ok(*cluster.add_args("n4"))
    assert has_message(output, "join.groups_without_node", node="n4", groups="web")


def test_add_changes_nothing_if_a_group_to_include_is_missing(cluster: RealCluster) -> None:
    cluster.run_refused(*cluster.add_args("n4", "--include", "missing"))
    assert "n4" not in cluster.states()


def test_remove_updates_groups_and_fence_agents_only_on_request(cluster: RealCluster) -> None:
    cluster.run_ok(*cluster.add_args("n3", "--role", "Observer"))
    manifest = """
apiVersion: hasys/v1
kind: Group
metadata: {name: web}
spec: {nodes: [{name: n1}, {name: n3}]}
---
apiVersion: hasys/v1
kind: Fencing
metadata: {name: n3}
spec: {agent: fence_dummy}
---
apiVersion: hasys/v1
kind: Fencing
metadata: {name: n1}
spec: {agent: fence_dummy, nodes: [n2, n3]}
"""
    cluster.run_ok("apply", "-f", "-", text=manifest)
    assert has_message(cluster.run_refused("node", "remove", "n3"), "api.member_in_group_spec")
    cluster.run_ok("node", "remove", "n3", "--update-groups")
    assert "n3" not in cluster.states()
    assert "n3" not in cluster.run_ok("config", "get", "groups", "-o", "yaml") + cluster.run_ok(
        "config", "get", "fencing", "-o", "yaml"
    )
    assert "n2" in cluster.run_ok("config", "get", "fencing", "n1", "-o", "yaml")
    assert has_message(
        cluster.run_refused("node", "remove", "n1", "--update-groups"), "member_workflow.only_node_of_group"
    )


def test_voters_are_added_one_at_a_time_and_removed_voter_logs_its_removal(cluster: RealCluster) -> None:
    output = cluster.run_ok(*cluster.add_args("n4"))
    assert re.search(r"hasys install --config \S+/n4/node.yaml --start", output)
    assert re.search(r"hasys node run --config \S+/n4/node.yaml", output)
    assert cluster.states()["n4"] == "Joining"
    assert has_message(cluster.run_refused(*cluster.add_args("n5")), "raft.learner_behind", names="n4")
    assert not (cluster.directory / "n5").exists(), "a refused change leaves no folder"
    cluster.start(["n4"])
    cluster.wait_until_voter("n4")
    output = cluster.run_ok("node", "remove", "n4")
    assert has_message(output, "cli_member.removed", node="n4")
    for name in ("n1", "n2", "w"):
        cluster.wait_until(
            lambda name=name: f"{name} reports that n4 is no longer a member" in cluster.log("n4"), "n4 knows"
        )  # type: ignore[misc]
    assert cluster.states().keys() == {"n1", "n2", "w"}


def test_removed_leader_transfers_leadership_first(cluster: RealCluster) -> None:
    cluster.run_ok(*cluster.add_args("n4"))
    cluster.start(["n4"])
    cluster.wait_until_voter("n4")
    leader = cluster.leader()
    cluster.run_ok("node", "remove", leader)
    assert leader not in cluster.states()
    apply_group(cluster, "after", "n1" if leader != "n1" else "n2")


def test_observers_are_added_and_removed_without_voting(cluster: RealCluster) -> None:
    cluster.run_ok(*cluster.add_args("eye", "--role", "Observer"))
    assert cluster.states()["eye"] == "Observer"
    assert not (cluster.directory / "eye" / "lease.secret").exists(), "it grants nothing"
    cluster.run_ok(*cluster.add_args("ear", "--role", "Observer"))
    cluster.run_ok("node", "remove", "eye")
    assert cluster.states().keys() == {"n1", "n2", "w", "ear"}


@proves("S2")
def test_unsafe_membership_changes_are_refused_with_reason(cluster: RealCluster, hasys: Run, tmp_path: Path) -> None:
    apply_group(cluster, "web", "n2")
    assert has_message(
        cluster.run_refused("node", "remove", "n2"), "api.member_in_group_spec", group="'web'", node="n2"
    )
    assert has_message(cluster.run_refused("node", "remove", "n9"), "api.member_not_found", node="'n9'")
    assert has_message(cluster.run_refused(*cluster.add_args("N4")), "init.invalid_name", name="'N4'")
    assert has_message(
        cluster.run_refused(*cluster.add_args("n2", "--role", "Witness")),
        "node_config.role_change",
        node="n2",
        role="Voter",
        new_role="Witness",
    )
    taken = ("node", "add", "n4", "--address", cluster.address("n2"), *cluster.member_options("n4")[2:])
    assert has_message(
        cluster.run_refused(*taken), "api.member_port_conflict", node="n2", address=cluster.address("n2")
    )
    assert hasys("init", "--cluster", "other", "--node", "n1=127.0.0.1", "--save-to", tmp_path / "o").exit_code == 0
    foreign = ("node", "add", "n4", "--address", cluster.address("n4"), "--ca", tmp_path / "o" / "ca")
    assert has_message(cluster.run_refused(*foreign, "--save-to", cluster.directory), "new_member.foreign_ca")
    cluster.kill("n2")
    cluster.wait_until(lambda: cluster.states().get("n2") == "Silent", "n2 is missed")
    for survivor in ("n1", "w"):  # One of them is the leader.
        output = cluster.run_refused("node", "remove", survivor)
        assert f"cannot remove {survivor}" in output
        assert has_message(output, "raft.would_lose_quorum", count=2)
    assert cluster.states().keys() == {"n1", "n2", "w"}, "nothing of all that changed anything"


def test_last_voter_cannot_be_removed(hasys: Run, tmp_path: Path) -> None:
    cluster = RealCluster(hasys, tmp_path / "c")
    try:
        cluster.init(["n1"])
        assert has_message(cluster.run_refused("node", "remove", "n1"), "raft.only_voter", action="remove n1")
    finally:
        cluster.close()


def test_wiped_voter_rejoins_as_new_incarnation_with_all_acknowledged_writes(
    cluster: RealCluster,
) -> None:
    apply_group(cluster, "before")
    lost = next(name for name, state in cluster.states().items() if state == "Follower")
    cluster.kill(lost)
    cluster.wipe(lost)
    apply_group(cluster, "meanwhile")
    cluster.start([lost])
    cluster.wait_until_voter(lost)
    other = next(name for name in ("n1", "n2", "w") if name not in (lost, cluster.leader()))
    cluster.kill(other)
    apply_group(cluster, "with-its-vote")
    assert group_names(cluster) == {"before", "meanwhile", "with-its-vote"}


@proves("S2")
def test_wiped_voter_does_not_count_for_quorum_while_another_is_down(cluster: RealCluster) -> None:
    """Two running voters are no majority if one of them has lost all of its state."""
    apply_group(cluster, "before")
    states = cluster.states()
    lost = next(name for name, state in states.items() if state == "Follower")
    leader = next(name for name, state in states.items() if state == "Leader")
    cluster.kill(lost, leader)
    cluster.wipe(lost)
    cluster.start([lost])
    cluster.wait_until(lambda: "term" in cluster.log(lost), "it runs")
    result = cluster.run("apply", "-f", "-", text=GROUP.format(name="lost", node="n1"))
    assert result.exit_code != 0
    cluster.start([leader])
    cluster.wait_until_voter(lost)
    assert group_names(cluster) == {"before"}


def test_backup_is_restored_on_one_member_and_replicated_to_the_others(cluster: RealCluster) -> None:
    apply_group(cluster, "kept")
    file = cluster.directory / "backup"
    assert has_message(
        cluster.run_ok("cluster", "backup", file, "--no-encryption"), "cli_backup.written", cluster="real"
    )
    assert file.stat().st_mode & 0o777 == 0o600
    apply_group(cluster, "lost")
    restore = ("cluster", "restore", file, "--config", cluster.directory / "n1" / "node.yaml")
    assert has_message(cluster.run_refused(*restore), "backup_restore.member_running")
    cluster.kill("n1", "n2", "w")
    assert has_message(cluster.run_refused(*restore), "backup_restore.data_dir_not_empty")
    for name in ("n1", "n2", "w"):
        cluster.wipe(name)
    output = cluster.run_ok(*restore)
    assert has_message(output, "cli_restore.start_first", node="n1")
    assert "move the data directory away" in output, "removing it would delete the quarantine records"
    cluster.start(["n1"])
    cluster.wait_until(lambda: cluster.states().get("n1") == "Leader", "the restored one leads alone")
    assert group_names(cluster) == {"kept"}
    cluster.start(["n2", "w"])
    cluster.wait_until_voter("n2")
    cluster.wait_until_voter("w")
    cluster.kill("n1")
    cluster.wait_until(cluster.states, "a leader")
    assert group_names(cluster) == {"kept"}
