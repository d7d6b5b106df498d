"""Tests that a member that lost its disk rejoins under the same name with a token. The stores are real."""

import shutil
from pathlib import Path

import pytest

from hasys.config.node_yaml_parser import load
from hasys.node.membership import invitations
from tests.support.cli.fixtures import Run
from tests.support.cli.join_servers import join_server_pids
from tests.support.cli.real_cluster import RealCluster
from tests.support.messages import has_message
from tests.support.ports import free_port

__all__ = ["join_server_pids"]

pytestmark = [pytest.mark.slow, pytest.mark.usefixtures("join_server_pids")]


def test_machine_with_empty_disk_rejoins_as_same_member_with_new_keys(hasys: Run, tmp_path: Path) -> None:
    cluster = RealCluster(hasys, tmp_path / "c")
    try:
        cluster.init()
        node_dir = cluster.directory / "n2"
        old_key = (node_dir / "node.key").read_bytes()
        shutil.move(node_dir, cluster.directory.parent / "elsewhere")
        assert has_message(cluster.run_refused("node", "invite", "n2"), "cli_member.already_running", node="n2")
        cluster.kill("n2")
        cluster.wait_until(lambda: cluster.states().get("n2") == "Silent", "n2 is missed")
        output = cluster.run_ok("node", "invite", "n2", "--join-port", free_port())
        token = output.split()[-1]
        assert hasys("join", token, "--base-dir", tmp_path / "new").exit_code == 0
        assert not node_dir.exists()
        shutil.move(tmp_path / "new" / "n2", node_dir)
        assert (node_dir / "node.key").read_bytes() != old_key
        cluster.start(["n2"])
        cluster.wait_until_voter("n2")
        assert "'n9'" in cluster.run_refused("node", "invite", "n9") or has_message(
            cluster.run_refused("node", "invite", "n9"), "cli_member.not_a_member", node="n9"
        )
    finally:
        cluster.close()


def test_lost_member_directory_is_recreated_before_first_election(hasys: Run, tmp_path: Path) -> None:
    """The cluster cannot start without this member, so no server can be queried for its settings."""
    base_dir = tmp_path / "first"
    nodes = ("--node=n1=127.0.0.1:21411", "--node=n2=127.0.0.2:21411")
    assert hasys("init", "--cluster", "demo", *nodes, "--profile", "fast", "--save-to", base_dir).exit_code == 0
    shutil.rmtree(base_dir / "n2")
    result = hasys("--context", base_dir / "client", "node", "invite", "n2", "--join-port", free_port())
    assert result.exit_code == 0, result.output
    assert hasys("join", result.stdout.split()[-1], "--base-dir", tmp_path / "second").exit_code == 0
    first, second = load(base_dir / "n1"), load(tmp_path / "second" / "n2")
    assert (second.name, second.cluster_id, second.policy, second.timing) == (
        "n2",
        first.cluster_id,
        "safe",
        first.timing,
    )
    assert second.members == first.members


def test_member_add_prints_join_command(hasys: Run, tmp_path: Path) -> None:
    cluster = RealCluster(hasys, tmp_path / "c")
    try:
        cluster.init()
        invitations.write(cluster.directory, invitations.InvitationList(free_port()))
        output = cluster.run_ok("node", "add", "n4", "--address", cluster.address("n4"))
        [line] = [line for line in output.splitlines() if line.startswith("  on n4:")]
        assert hasys(*line.split()[3:], "--base-dir", tmp_path / "new").exit_code == 0
        shutil.move(tmp_path / "new" / "n4", cluster.directory / "n4")
        cluster.start(["n4"])
        cluster.wait_until_voter("n4")
        shutil.rmtree(cluster.directory / "ca")
        assert has_message(cluster.run_refused("node", "add", "n5", "--address", "127.0.0.9"), "cli_member.no_ca")
    finally:
        cluster.close()
