"""Tests for the commands that request operations: the spec that each one sends, and its output and exit status."""

from __future__ import annotations

import re

import pytest

from hasys.api.schema.errors import Fault, Invalid
from hasys.api.schema.kinds import Ref
from hasys.api.schema.protobuf_time_conversion import duration
from hasys.model.errors import HasysError, NoMajority, TimedOut, Unavailable, Unknown, Unreached
from hasys.v1 import api_pb2 as api
from hasys.v1 import objects_pb2 as pb
from tests.support.cli.fake_cluster import FakeCluster, operation_ends
from tests.support.cli.fixtures import Run
from tests.support.messages import english, has_message, pattern

Spec = pb.OperationSpec


@pytest.mark.parametrize(
    ("command", "spec"),
    [
        ("switchover web", Spec(type=Spec.Switchover, group="web", job_wait=duration(600))),
        ("switchover web --timeout 1m", Spec(type=Spec.Switchover, group="web", job_wait=duration(30))),
        ("drain n1 --timeout 1m --job-wait 2h", Spec(type=Spec.Drain, node="n1", job_wait=duration(7200))),
        (
            "switchover web --to n2 --reason patch --job-wait 0s",
            Spec(type=Spec.Switchover, group="web", node="n2", reason="patch"),
        ),
        ("failover web --force --to n2", Spec(type=Spec.Failover, group="web", node="n2", force=True)),
        ("resolve web --node n1 --role active", Spec(type=Spec.Resolve, group="web", node="n1", role="active")),
        ("fence-confirm n1 --yes", Spec(type=Spec.FenceConfirm, node="n1")),
        ("stop web --reason patch", Spec(type=Spec.Stop, group="web", reason="patch")),
        ("start web", Spec(type=Spec.Start, group="web")),
        ("start web --to n2", Spec(type=Spec.Start, group="web", node="n2")),
        ("pause web", Spec(type=Spec.Pause, group="web")),
        ("resume web", Spec(type=Spec.Resume, group="web")),
        ("retry web", Spec(type=Spec.Retry, group="web")),
        ("retry web web-app", Spec(type=Spec.Retry, group="web", step="web-app")),
        ("drain n1", Spec(type=Spec.Drain, node="n1", job_wait=duration(600))),
        ("node restart-process n1 guard", Spec(type=Spec.RestartProcess, node="n1", role="guard")),
        ("undrain n1", Spec(type=Spec.Undrain, node="n1")),
    ],
)
def test_each_command_requests_its_operation(hasys: Run, cluster: FakeCluster, command: str, spec: Spec) -> None:
    cluster.changes = [operation_ends("Running"), operation_ends("Succeeded", milliseconds=140)]
    result = hasys(*command.split())
    assert result.exit_code == 0, result.output
    assert cluster.operations == [spec]
    assert has_message(result.stdout, "cli_operation.done_in", duration="140ms")


def test_failover_to_inconsistent_replica_needs_second_confirmation(
    hasys: Run, cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("hasys.cli.commands.operations._is_interactive", lambda: True)
    cluster.forecasts[""] = api.WhatIfResponse(refused=True, needs="acceptMixture")
    cluster.changes = [operation_ends("Succeeded")]
    forced = ("failover", "web", "--force", "--accept-loss", "--to", "n2")
    assert hasys(*forced, text="n\n").exit_code == 1
    assert not cluster.operations
    confirmed = hasys(*forced, text="y\n")
    assert has_message(confirmed.stderr, "cli_failover.confirm_inconsistent", node="n2")
    assert hasys(*forced, "--accept-mixture").exit_code == 0
    expected = Spec(type=Spec.Failover, group="web", node="n2", force=True, accept_loss=True, accept_mixture=True)
    assert cluster.operations == [expected, expected]


def test_failed_operation_exits_with_1_and_reason(hasys: Run, cluster: FakeCluster) -> None:
    cluster.changes = [operation_ends("Failed", "n2 is not ready")]
    result = hasys("switchover", "web", "--to", "n2")
    assert result.exit_code == 1
    assert (
        result.stderr
        == "hasys: "
        + english("cli_operation.failed", operation="switchover of web to n2", message="n2 is not ready")
        + "\n"
    )


def test_timeout_exits_with_4_and_reports_progress(hasys: Run, cluster: FakeCluster) -> None:
    cluster.changes = [operation_ends("Running", "web-app stops on n1")]
    result = hasys("switchover", "web", "--timeout", "50ms")
    assert result.exit_code == 4
    assert has_message(
        result.stderr,
        "operation_wait.still_pending",
        description="switchover of web",
        state="Running (web-app stops on n1)",
        name="op-1",
    )


def test_refused_operation_reports_reason(hasys: Run, cluster: FakeCluster) -> None:
    cluster.connect_error = Invalid([Fault(Ref("Operation", "", "drain-1"), "spec.node", "node 'n9' does not exist")])
    assert (
        hasys("drain", "n9").stderr
        == "hasys: "
        + english("cli_operation.refused", operation="drain of n9", reason="node 'n9' does not exist")
        + "\n"
    )


def test_refusal_without_quorum_mentions_majority(hasys: Run, cluster: FakeCluster) -> None:
    cluster.connect_error = Unavailable("n1 and n2 do not answer")
    result = hasys("failover", "web", "--force", "--to", "n2")
    assert result.exit_code == 1
    assert (
        result.stderr
        == "hasys: "
        + english(
            "cli_operation.no_majority",
            en_phrase="no majority: ",
            operation="failover of web to n2",
            error="n1 and n2 do not answer",
        )
        + "\n"
    )


def test_failover_requires_force_flag(hasys: Run, cluster: FakeCluster) -> None:
    result = hasys("failover", "web", "--to", "n2")
    assert result.exit_code == 2
    assert has_message(result.stderr, "cli_failover.force_required", group="web", node="n2")
    assert cluster.operations == []


def test_fence_confirm_prompts_and_does_nothing_when_declined(hasys: Run, cluster: FakeCluster) -> None:
    result = hasys("fence-confirm", "n1", text="n\n")
    assert result.exit_code == 1
    assert cluster.operations == []
    assert has_message(result.stderr, "cli_fence_confirm.confirm")
    assert result.stderr.endswith("hasys: " + english("cli.not_confirmed") + "\n")


@pytest.mark.parametrize("timeout", ["10", "soon", "-1s"])
def test_invalid_duration_is_a_usage_error(hasys: Run, cluster: FakeCluster, timeout: str) -> None:
    assert hasys("pause", "web", "--timeout", timeout).exit_code == 2


def test_timeout_reports_blocking_resource(hasys: Run, cluster: FakeCluster) -> None:
    cluster.changes = [operation_ends("Running")]
    web = cluster.view.groups.add(name="web", phase="Stopping", reason="n1 stops it, then n2 starts it")
    web.resources.add(kind="Application", name="web-app", node="n1", state="Stopping", message="ignores SIGTERM")
    web.resources.add(kind="VirtualIP", name="web-ip", node="n1", state="Running")
    result = hasys("switchover", "web", "--timeout", "50ms")
    assert result.exit_code == 4
    blocker = "n1 stops it, then n2 starts it; Application/web-app is Stopping on n1: ignores SIGTERM"
    assert has_message(
        result.stderr,
        "operation_wait.still_pending",
        description="switchover of web",
        state=f"Running ({blocker})",
        name="op-1",
    )


def test_resolve_reports_role_of_node(hasys: Run, cluster: FakeCluster) -> None:
    cluster.changes = [operation_ends("Succeeded", "web is Running on n2", milliseconds=140)]
    result = hasys("resolve", "web", "--node", "n1", "--role", "standby")
    assert (
        result.stdout
        == english("cli_operation.done_in", operation="resolve of web with n1 as standby", duration="140ms")
        + ": web is Running on n2\n"
    )


def test_fence_confirm_prints_error_on_new_line_at_end_of_input(hasys: Run, cluster: FakeCluster) -> None:
    result = hasys("fence-confirm", "n1", text="")
    assert result.exit_code == 1
    assert result.stderr.splitlines()[-1] == "hasys: " + english("cli.not_confirmed")
    assert cluster.operations == []


WATCH_ERRORS = [
    NoMajority("no majority: 1 of 3 voters"),
    Unreached("no server reached"),
    Unavailable("there is no leader"),
    Unknown("connection reset"),
    TimedOut("no answer within 5 s"),
]


@pytest.mark.parametrize("error", WATCH_ERRORS)
def test_stored_operation_with_unknown_outcome_exits_with_4_and_its_name(
    hasys: Run, cluster: FakeCluster, error: HasysError
) -> None:
    cluster.watch_error = error
    result = hasys("switchover", "web", "--to", "n2")
    assert len(cluster.operations) == 1
    assert result.exit_code == 4
    stored = english("operation_wait.stored", description="switchover of web to n2", name="op-1", state="Pending")
    assert (
        result.stderr
        == "hasys: " + english("operation_wait.result_unknown", stored=stored, error=error, name="op-1") + "\n"
    )


def test_stored_operation_with_unknown_outcome_reports_last_state(hasys: Run, cluster: FakeCluster) -> None:
    cluster.changes, cluster.watch_error = [operation_ends("Running")], Unknown("connection reset")
    assert has_message(
        hasys("drain", "n1").stderr,
        "operation_wait.result_unknown",
        stored=re.compile(pattern("operation_wait.stored", name="op-1", state="Running")),
    )


def test_command_suggested_for_stored_operation_works(hasys: Run, cluster: FakeCluster) -> None:
    operation = pb.Operation(spec=Spec(type=Spec.Drain, node="n1"))
    operation.metadata.name = "op-1"
    cluster.put(operation)
    result = hasys("get", "operation", "op-1")
    assert result.exit_code == 0, result.output
    assert "op-1" in result.stdout


def test_stored_run_with_unknown_outcome_exits_with_4_and_its_name(hasys: Run, cluster: FakeCluster) -> None:
    cluster.watch_error = Unreached("no server reached")
    result = hasys("run", "n1", "--", "true")
    assert result.exit_code == 4
    assert has_message(
        result.stderr,
        "operation_wait.result_unknown",
        stored=english("operation_wait.stored", description="run of n1", name="op-1", state="Pending"),
        error="no server reached",
    )


def test_pause_accepts_duration_or_end_time(hasys: Run, cluster: FakeCluster) -> None:
    cluster.changes = [operation_ends("Succeeded")]
    assert hasys("pause", "web", "--for", "2h").exit_code == 0
    assert hasys("pause", "web", "--until", "2030-01-01 06:00Z").exit_code == 0
    first, second = cluster.operations
    assert (first.lasts.seconds, second.until.ToJsonString()) == (7200, "2030-01-01T06:00:00Z")
    assert hasys("pause", "web", "--for", "2h", "--until", "06:00").exit_code == 2


def test_scheduled_switchover_is_stored_and_prints_how_to_cancel(hasys: Run, cluster: FakeCluster) -> None:
    result = hasys("switchover", "web", "n2", "--at", "2030-01-01 02:00Z")
    assert result.exit_code == 0, result.output
    assert cluster.operations[0].at.ToJsonString() == "2030-01-01T02:00:00Z"
    assert has_message(
        result.stdout,
        "cli_switchover.scheduled",
        operation="switchover of web to n2",
        time="2030-01-01 02:00:00",
        name="op-1",
    )


def test_pending_operation_is_canceled_by_name(hasys: Run, cluster: FakeCluster) -> None:
    waiting = pb.Operation(metadata=pb.Metadata(name="move-1"), spec=Spec(type=Spec.Switchover, group="web"))
    cluster.put(waiting)
    cluster.changes = [operation_ends("Succeeded")]
    result = hasys("cancel", "move-1")
    assert result.exit_code == 0, result.output
    assert cluster.operations == [Spec(type=Spec.Cancel, group="web", cancels="move-1")]


def test_interactive_stop_prompts_when_other_groups_depend_on_group(
    hasys: Run, cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("hasys.cli.commands.operations._is_interactive", lambda: True)
    cluster.changes = [operation_ends("Succeeded")]
    assert hasys("stop", "db").exit_code == 0
    cluster.forecasts[""] = api.WhatIfResponse(message="web depends on db")
    refused = hasys("stop", "db", text="n\n")
    assert refused.exit_code == 1
    assert "web depends on db" in refused.stdout
    assert has_message(refused.stderr, "cli_stop.confirm", group="db")
    assert len(cluster.operations) == 1
    assert hasys("stop", "db", text="y\n").exit_code == 0
    assert hasys("stop", "db", "--yes").exit_code == 0
