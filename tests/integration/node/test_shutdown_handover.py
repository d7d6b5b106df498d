"""Tests for the handover at shutdown. A node moves its groups away first, and stops even if that fails."""

import re
import sys
from collections.abc import Callable
from contextlib import nullcontext
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from hasys.config import BootCommand, NodeConfig
from hasys.config.node_yaml_parser import load
from hasys.model.errors import ConfigRefused, Unreached
from hasys.node.supervision import shutdown_drain
from hasys.v1 import objects_pb2 as pb
from tests.proofs import proves
from tests.support.cli.fake_systemctl import FakeSystemctl
from tests.support.cli.simulated_cluster import SimulatedCluster
from tests.support.messages import english, has_message, pattern
from tests.support.workflows.manifests import web_manifests


def hand_over(config: NodeConfig) -> None:
    shutdown_drain.hand_over(config, lambda line: print(line, file=sys.stderr))


@pytest.fixture
def local_cluster(cluster_dir: Path, simulation: SimulatedCluster, monkeypatch: pytest.MonkeyPatch) -> SimulatedCluster:
    monkeypatch.setattr(shutdown_drain, "_create_client", lambda _config: simulation.client)
    return simulation


def test_handover_drains_node_and_waits_for_completion(
    local_cluster: SimulatedCluster, cluster_dir: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    local_cluster.apply(*web_manifests())
    hand_over(load(cluster_dir / "n1"))
    (drain,) = local_cluster.operations()
    assert drain.spec == pb.OperationSpec(type=pb.OperationSpec.Drain, node="n1", reason="shutdown", actor="admin")
    assert (drain.status.state, local_cluster.group("web").status.assignment.node) == ("Succeeded", "n2")
    assert capsys.readouterr().err == english("hand_over.result", message=f"web: {drain.status.message}") + "\n"


@pytest.mark.parametrize(("policy", "unread"), [("gateway", 0), ("", 3)])
def test_node_of_a_pair_keeps_the_majority_until_its_peer_has_started_the_data(
    local_cluster: SimulatedCluster, cluster_dir: Path, monkeypatch: pytest.MonkeyPatch, policy: str, unread: int
) -> None:
    """Without it, the peer's replica could not become the primary, and the group stayed down."""
    local_cluster.apply(*web_manifests())
    phases, list_objects = ["Starting", "Starting", "Running"], type(local_cluster.client).list

    async def list_with_slow_peer(client: Any, kind: str, *arguments: Any) -> Any:
        response = await list_objects(client, kind, *arguments)
        if kind == "Group" and (status := response.objects[0].group.status).assignment.node == "n2":
            status.phase, status.directories.members["n1"] = phases.pop(0), "life"
        return response

    monkeypatch.setattr(type(local_cluster.client), "list", list_with_slow_peer)
    config = load(cluster_dir / "n1")
    monkeypatch.setattr(type(config), "policy", property(lambda _: policy), raising=False)
    hand_over(config)
    assert len(phases) == unread


def test_shutdown_job_timeout_is_extended_for_long_stop(
    local_cluster: SimulatedCluster, cluster_dir: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    systemctl = FakeSystemctl(tmp_path, monkeypatch)
    local_cluster.apply(*web_manifests(failover={"stopTimeout": "3000s"}))
    hand_over(load(cluster_dir / "n1"))
    assert "JobTimeoutSec=3310s" in (tmp_path / "reboot.target.d/zzz-hasys.conf").read_text()
    assert systemctl.calls == ["daemon-reload"]


def test_group_that_is_moving_away_counts_as_local(
    local_cluster: SimulatedCluster, cluster_dir: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    local_cluster.apply(*web_manifests())
    local_cluster.nodes.hang()
    local_cluster.complete(local_cluster.admin.create_operation(pb.OperationSpec(type="Switchover", group="web")))
    local_cluster.sleep(1)
    assignment = local_cluster.group("web").status.assignment
    assert (assignment.node, assignment.previous_node) == ("n2", "n1")
    local_cluster.loop.call_later(1, local_cluster.nodes.resume)
    hand_over(load(cluster_dir / "n1"))
    drain = local_cluster.operations()[-1]
    assert drain.status.state == "Succeeded"
    assert f"web: {drain.status.message}" in capsys.readouterr().err


def test_node_without_groups_reports_that_and_is_still_drained(
    local_cluster: SimulatedCluster, cluster_dir: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    local_cluster.apply(*web_manifests())
    hand_over(load(cluster_dir / "n2"))
    assert len(local_cluster.operations()) == 1
    assert local_cluster.machine.node("n2").status.state == "Drained"
    assert has_message(capsys.readouterr().err, "hand_over.no_groups")


@pytest.mark.parametrize("reason", ["no server reached", "there is no majority"])
def test_handover_gives_up_and_lets_node_stop_when_cluster_is_unavailable(
    local_cluster: SimulatedCluster, cluster_dir: Path, capsys: pytest.CaptureFixture[str], reason: str
) -> None:
    local_cluster.fail_requests(Unreached(reason))
    hand_over(load(cluster_dir / "n1"))
    assert has_message(capsys.readouterr().err, "hand_over.failed", error=reason)


def script_guard(monkeypatch: pytest.MonkeyPatch, is_permitted: Callable[[], bool]) -> None:
    """Replace the guard with one that has the group web."""

    async def status() -> dict[str, object]:
        return {"groups": [{"group": "web", "planned": None, "permitted": is_permitted(), "remaining_ms": 0}]}

    monkeypatch.setattr(shutdown_drain.guard, "connect", lambda *_, **__: nullcontext(SimpleNamespace(status=status)))


def test_node_without_majority_tries_to_drain_until_its_leases_have_ended(
    local_cluster: SimulatedCluster, cluster_dir: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    local_cluster.fail_requests(Unreached("no server reached"))
    answers = [True, True, False, False]
    script_guard(monkeypatch, lambda: answers.pop(0))
    hand_over(load(cluster_dir / "n1"))
    assert answers == []


def test_drain_is_repeated_if_the_majority_returns_before_the_lease_ends(
    local_cluster: SimulatedCluster, cluster_dir: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    local_cluster.apply(*web_manifests())
    local_cluster.fail_requests(Unreached("no server reached"))
    script_guard(monkeypatch, lambda: not local_cluster.stop_failing_requests())
    hand_over(load(cluster_dir / "n1"))
    assert [drain.status.state for drain in local_cluster.operations()] == ["Succeeded"]


def test_group_that_needs_no_majority_does_not_block_the_shutdown(
    local_cluster: SimulatedCluster,
    cluster_dir: Path,
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
) -> None:
    local_cluster.fail_requests(Unreached("no server reached"))
    script_guard(monkeypatch, lambda: True)
    hand_over(load(cluster_dir / "n1"))
    assert has_message(capsys.readouterr().err, "hand_over.failed")


def test_failed_drain_is_reported_with_its_reason(
    local_cluster: SimulatedCluster, cluster_dir: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    local_cluster.apply(*web_manifests())
    local_cluster.nodes.hang()
    undrain = local_cluster.admin.create_operation(pb.OperationSpec(type="Undrain", node="n1"))
    local_cluster.loop.call_later(1, local_cluster.loop.create_task, undrain)
    hand_over(load(cluster_dir / "n1"))
    assert local_cluster.operations()[0].status.state == "Failed"
    assert "web: " + english("placement.drain_cancelled", node="n1") in capsys.readouterr().err


def test_wait_is_bounded_by_stop_timeout_of_groups(
    local_cluster: SimulatedCluster,
    cluster_dir: Path,
    capsys: pytest.CaptureFixture[str],
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr("hasys.node.supervision.shutdown_drain._TIMEOUT_MARGIN_SECONDS", 0.0)
    local_cluster.apply(*web_manifests(failover={"stopTimeout": "2s"}))
    local_cluster.nodes.hang()
    hand_over(load(cluster_dir / "n1"))
    assert has_message(
        capsys.readouterr().err,
        "workflow.timed_out",
        seconds="2",
        reason=re.compile(
            pattern("operation_wait.still_pending", description="drain of n1", state=re.compile("Running.*"))
        ),
    )


def append_settings(directory: Path, text: str) -> Path:
    (directory / "node.yaml").write_text((directory / "node.yaml").read_text() + text)
    return directory


@proves("A22")
def test_a22_common_stop_runs_after_handover_and_reports_exit_status(
    local_cluster: SimulatedCluster, cluster_dir: Path, tmp_path: Path, capfd: pytest.CaptureFixture[str]
) -> None:
    marker = tmp_path / "stopped"
    hand_over(
        load(append_settings(cluster_dir / "n1", f"commonStop: {{command: [sh, -c, 'echo x >{marker}; exit 3']}}\n"))
    )
    assert marker.read_text() == "x\n"
    lines = capfd.readouterr().err.splitlines()
    assert [line.split(":")[0] for line in lines] == ["hand-over", "common stop"]
    assert lines[1] == english("hand_over.common_stop_result", message=english("hand_over.common_stop_exit", status=3))


def test_slow_or_missing_common_stop_does_not_block_shutdown(
    local_cluster: SimulatedCluster, cluster_dir: Path, capfd: pytest.CaptureFixture[str]
) -> None:
    local_cluster.fail_requests(Unreached("no server reached"))
    hand_over(load(append_settings(cluster_dir / "n1", "commonStop: {command: [sleep, '600'], timeout: 100ms}\n")))
    assert has_message(
        capfd.readouterr().err,
        "hand_over.common_stop_result",
        message=english("hand_over.common_stop_timeout", seconds="0.1"),
    )
    hand_over(load(append_settings(cluster_dir / "n2", "commonStop: {command: [/no/such]}\n")))
    assert has_message(
        capfd.readouterr().err, "hand_over.common_stop_result", message="/no/such: No such file or directory"
    )


def test_common_start_is_read_from_node_yaml_with_defaults(cluster_dir: Path) -> None:
    text = "commonStart: {command: [/opt/prepare, now], timeout: 2m, wait: 1.5s, onFailure: Continue}\n"
    assert load(append_settings(cluster_dir / "n1", text)).common_start == BootCommand(
        ("/opt/prepare", "now"), 120.0, 1.5, continue_on_failure=True
    )
    assert load(append_settings(cluster_dir / "n2", "commonStart: {command: [x]}\n")).common_start == BootCommand(
        ("x",)
    )
    assert load(cluster_dir / "w").common_start is None


@pytest.mark.parametrize(
    ("text", "field", "fault"),
    [
        (
            "commonStart: x",
            "commonStart",
            english("node_config.section_not_a_mapping", names="command, timeout, wait, onFailure"),
        ),
        ("commonStart: {}", "commonStart.command", english("node_config.invalid_command")),
        (
            "commonStart: {command: [x], timeout: soon}",
            "commonStart.timeout",
            english("node_config.invalid_duration", value="'soon'"),
        ),
        (
            "commonStart: {command: [x], wait: 25h}",
            "commonStart.wait",
            english("node_config.duration_too_long", value="25h"),
        ),
        (
            "commonStart: {command: [x], onFailure: Retry}",
            "commonStart.onFailure",
            english("node_config.invalid_choice", value="'Retry'", advice=english("node_config.use_stop_or_continue")),
        ),
        (
            "commonStop: {command: [x], wait: 1s}",
            "commonStop.wait",
            english("telemetry_config.unknown_field", names="command, timeout"),
        ),
    ],
    ids=["not a mapping", "no command", "invalid duration", "too long", "invalid choice", "unknown field"],
)
def test_invalid_common_start_or_stop_is_refused_with_field_name(
    cluster_dir: Path, text: str, field: str, fault: str
) -> None:
    with pytest.raises(ConfigRefused, match=re.escape(f"{field}: {fault}")):
        load(append_settings(cluster_dir / "n1", f"{text}\n"))
