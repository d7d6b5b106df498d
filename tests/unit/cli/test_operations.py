"""Tests for the commands that request operations: the spec that each one sends, and its output and exit status."""

import re

import pytest

from hasys.api.schema.kinds import Ref
from hasys.api.schema.protobuf_time_conversion import duration, format_elapsed
from hasys.model.errors import HasysError, NoMajority, TimedOut, Unavailable, Unknown, Unreached
from hasys.reconciler.cluster.batched_report_sender import build_event
from hasys.v1 import api_pb2 as api
from hasys.v1 import objects_pb2 as pb
from tests.support.cli.fixtures import Run
from tests.support.cli.samples import WEB_MANIFEST, group_manifest, manifest_of
from tests.support.cli.simulated_cluster import SimulatedCluster
from tests.support.messages import english, has_message, pattern

Spec = pb.OperationSpec


@pytest.fixture(autouse=True)
def web(simulated: SimulatedCluster) -> None:
    """Run the group web on n1."""
    simulated.apply(WEB_MANIFEST, manifest_of("Application", "web-app", "run: {command: [/bin/app]}", "web"))


def stored_specs(cluster: SimulatedCluster) -> list[Spec]:
    """Return the specs of the stored operations, without the actor that the server adds."""
    specs = [Spec.FromString(operation.spec.SerializeToString()) for operation in cluster.operations()]
    for spec in specs:
        spec.ClearField("actor")
    return specs


def last_name(cluster: SimulatedCluster) -> str:
    return cluster.operations()[-1].metadata.name


@pytest.mark.parametrize(
    ("command", "spec"),
    [
        ("switchover web", Spec(type=Spec.Switchover, group="web", job_wait=duration(600))),
        ("switchover web --timeout 1m", Spec(type=Spec.Switchover, group="web", job_wait=duration(30))),
        (
            "maintenance on --evacuate n1 --timeout 1m --job-wait 2h",
            Spec(type=Spec.Drain, node="n1", job_wait=duration(7200)),
        ),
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
        ("maintenance on --failover-only web", Spec(type=Spec.Pause, group="web")),
        ("maintenance off --failover-only web", Spec(type=Spec.Resume, group="web")),
        ("retry web", Spec(type=Spec.Retry, group="web")),
        ("retry web web-app", Spec(type=Spec.Retry, group="web", step="web-app")),
        ("maintenance on --evacuate n1", Spec(type=Spec.Drain, node="n1", job_wait=duration(600))),
        ("node restart-process n1 guard", Spec(type=Spec.RestartProcess, node="n1", role="guard")),
        ("maintenance off --evacuate n1", Spec(type=Spec.Undrain, node="n1")),
    ],
)
def test_each_command_requests_its_operation(hasys: Run, simulated: SimulatedCluster, command: str, spec: Spec) -> None:
    if spec.type == Spec.FenceConfirm:
        simulated.nodes.cut_power("n1", boots=False)
        simulated.sleep(10)
    elif spec.type == Spec.Start:
        assert hasys("stop", "web").exit_code == 0
    if command.startswith("maintenance on"):
        spec.reason = "hasys maintenance on"
    earlier = stored_specs(simulated)
    result = hasys(*command.split())
    assert result.exit_code == 0, result.output
    assert stored_specs(simulated) == [*earlier, spec]
    if elapsed := format_elapsed(simulated.operations()[-1].status.duration):
        assert has_message(result.stdout, "cli_operation.done_in", duration=elapsed)
    else:
        assert has_message(result.stdout, "cli_operation.done")


@pytest.mark.parametrize(("options", "answer"), [((), "y\n"), (("--accept-inconsistent",), None)])
def test_failover_to_inconsistent_replica_needs_second_confirmation(
    hasys: Run,
    simulated: SimulatedCluster,
    monkeypatch: pytest.MonkeyPatch,
    options: tuple[str, ...],
    answer: str | None,
) -> None:
    monkeypatch.setattr("hasys.cli.commands.operations._is_interactive", lambda: True)
    simulated.apply(manifest_of("ReplicatedDirectory", "files", "path: /var/www", "web"))
    simulated.nodes.hang()
    with simulated.nodes.editing(Ref("Group", "", "web")) as status:
        del status.directories.members["n2"]
    with simulated.nodes.editing(Ref("ReplicatedDirectory", "web", "files")) as status:
        status.copies["n2"].directory.notes.joining = True
    forced = ("failover", "web", "--force", "--accept-loss", "--to", "n2")
    assert hasys(*forced, text="n\n").exit_code == 1
    assert not simulated.operations()
    simulated.before_request = lambda request: simulated.nodes.resume() if simulated.operations() else None
    result = hasys(*forced, *options, text=answer)
    assert result.exit_code == 0, result.output
    assert has_message(result.stderr, "cli_failover.confirm_inconsistent", node="n2") == (not options)
    expected = Spec(type=Spec.Failover, group="web", node="n2", force=True, accept_loss=True, accept_mixture=True)
    assert stored_specs(simulated) == [expected]


def test_failed_operation_exits_with_1_and_reason(hasys: Run, simulated: SimulatedCluster) -> None:
    result = hasys("switchover", "web", "--to", "n1")
    assert result.exit_code == 1
    failure = english("cli_operation.failed", operation="switchover of web to n1", message="web is already on n1")
    assert result.stderr == f"hasys: {failure}\n"


def test_timeout_exits_with_4_and_reports_progress(hasys: Run, simulated: SimulatedCluster) -> None:
    simulated.apply(
        group_manifest("shop", "mode: Farm"), manifest_of("Application", "app", "run: {command: [/bin/app]}", "shop")
    )
    simulated.nodes.hang()
    result = hasys("restart", "shop", "--timeout", "5s")
    assert result.exit_code == 4
    assert has_message(
        result.stderr,
        "operation_wait.still_pending",
        description="restart of shop",
        state="Running (0 of 2 nodes restarted)",
        name=last_name(simulated),
    )


def test_refused_operation_reports_reason(hasys: Run, simulated: SimulatedCluster) -> None:
    assert (
        hasys("maintenance", "on", "--evacuate", "n9").stderr
        == "hasys: "
        + english("cli_operation.refused", operation="drain of n9", reason="node 'n9' does not exist")
        + "\n"
    )


def test_refusal_without_quorum_mentions_majority(hasys: Run, simulated: SimulatedCluster) -> None:
    simulated.fail_requests(Unavailable("n1 and n2 do not answer"))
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


def test_failover_requires_force_flag(hasys: Run, simulated: SimulatedCluster) -> None:
    result = hasys("failover", "web", "--to", "n2")
    assert result.exit_code == 2
    assert has_message(result.stderr, "cli_failover.force_required", group="web", node="n2")
    assert simulated.operations() == []


def test_fence_confirm_prompts_and_does_nothing_when_declined(hasys: Run, simulated: SimulatedCluster) -> None:
    result = hasys("fence-confirm", "n1", text="n\n")
    assert result.exit_code == 1
    assert simulated.operations() == []
    assert has_message(result.stderr, "cli_fence_confirm.confirm")
    assert result.stderr.endswith("hasys: " + english("cli.not_confirmed") + "\n")


@pytest.mark.parametrize("timeout", ["10", "soon", "-1s"])
def test_invalid_duration_is_a_usage_error(hasys: Run, simulated: SimulatedCluster, timeout: str) -> None:
    assert hasys("maintenance", "on", "--failover-only", "web", "--timeout", timeout).exit_code == 2


def test_timeout_reports_blocking_resource(hasys: Run, simulated: SimulatedCluster) -> None:
    def report_stopping() -> None:
        with simulated.nodes.editing(Ref("Application", "web", "web-app")) as status:
            status.state, status.message = "Stopping", "ignores SIGTERM"

    simulated.nodes.hang()
    simulated.after(1, report_stopping)
    result = hasys("switchover", "web", "--timeout", "5s")
    assert result.exit_code == 4
    assert result.stderr.count("ignores SIGTERM") == 1
    blocker = "Application/web-app is Stopping on n1: ignores SIGTERM"
    assert has_message(
        result.stderr,
        "operation_wait.still_pending",
        description="switchover of web",
        state=f"Running ({blocker})",
        name=last_name(simulated),
    )


def test_timeout_reports_reason_of_group_while_no_resource_is_stopping(hasys: Run, simulated: SimulatedCluster) -> None:
    simulated.nodes.hang()
    result = hasys("switchover", "web", "--timeout", "5s")
    assert result.exit_code == 4
    assert has_message(
        result.stderr, "operation_wait.still_pending", state="Running (stopping on n1, then starting on n2)"
    )


def test_resolve_reports_role_of_node(hasys: Run, simulated: SimulatedCluster) -> None:
    result = hasys("resolve", "web", "--node", "n1", "--role", "standby")
    assert (
        result.stdout
        == english(
            "cli_operation.done_in",
            operation="resolve of web with n1 as standby",
            duration=format_elapsed(simulated.operations()[0].status.duration),
        )
        + ": web is Running on n2\n"
    )


def test_fence_confirm_prints_error_on_new_line_at_end_of_input(hasys: Run, simulated: SimulatedCluster) -> None:
    result = hasys("fence-confirm", "n1", text="")
    assert result.exit_code == 1
    assert result.stderr.splitlines()[-1] == "hasys: " + english("cli.not_confirmed")
    assert simulated.operations() == []


WATCH_ERRORS = [
    NoMajority("no majority: 1 of 3 voters"),
    Unreached("no server reached"),
    Unavailable("there is no leader"),
    Unknown("connection reset"),
    TimedOut("no answer within 5 s"),
]


@pytest.mark.parametrize("error", WATCH_ERRORS)
def test_stored_operation_with_unknown_outcome_exits_with_4_and_its_name(
    hasys: Run, simulated: SimulatedCluster, error: HasysError
) -> None:
    simulated.fail_requests(error, api.WatchRequest)
    result = hasys("switchover", "web", "--to", "n2")
    assert len(simulated.operations()) == 1
    assert result.exit_code == 4
    stored = english(
        "operation_wait.stored", description="switchover of web to n2", name=last_name(simulated), state="Pending"
    )
    assert (
        result.stderr
        == "hasys: "
        + english("operation_wait.result_unknown", stored=stored, error=error, name=last_name(simulated))
        + "\n"
    )


def test_stored_operation_with_unknown_outcome_reports_last_state(hasys: Run, simulated: SimulatedCluster) -> None:
    simulated.nodes.hang()

    def lose_connection() -> None:
        simulated.stream_error = Unknown("connection reset")
        simulated.nodes.resume()

    simulated.after(1, lose_connection)
    assert has_message(
        hasys("maintenance", "on", "--evacuate", "n1").stderr,
        "operation_wait.result_unknown",
        stored=re.compile(pattern("operation_wait.stored", name=last_name(simulated), state="Running")),
    )


def test_command_suggested_for_stored_operation_works(hasys: Run, simulated: SimulatedCluster) -> None:
    assert hasys("maintenance", "on", "--evacuate", "n1").exit_code == 0
    result = hasys("config", "get", "operation", last_name(simulated))
    assert result.exit_code == 0, result.output
    assert last_name(simulated) in result.stdout


def test_stored_run_with_unknown_outcome_exits_with_4_and_its_name(hasys: Run, simulated: SimulatedCluster) -> None:
    simulated.fail_requests(Unreached("no server reached"), api.WatchRequest)
    result = hasys("node", "exec", "n1", "--", "true")
    assert result.exit_code == 4
    assert has_message(
        result.stderr,
        "operation_wait.result_unknown",
        stored=english("operation_wait.stored", description="run of n1", name=last_name(simulated), state="Pending"),
        error="no server reached",
    )


def test_pause_accepts_duration_or_end_time(hasys: Run, simulated: SimulatedCluster) -> None:
    assert hasys("maintenance", "on", "--failover-only", "web", "--for", "2h").exit_code == 0
    assert hasys("maintenance", "on", "--failover-only", "web", "--until", "2030-04-01 06:00Z").exit_code == 0
    first, second = simulated.operations()
    assert first.spec.until.seconds - first.status.started.seconds == 7200
    assert second.spec.until.ToJsonString() == "2030-04-01T06:00:00Z"
    assert hasys("maintenance", "on", "--failover-only", "web", "--for", "2h", "--until", "06:00").exit_code == 2


def test_scheduled_switchover_is_stored_and_prints_how_to_cancel(hasys: Run, simulated: SimulatedCluster) -> None:
    result = hasys("switchover", "web", "n2", "--at", "2030-04-01 02:00Z")
    assert result.exit_code == 0, result.output
    assert simulated.operations()[0].spec.at.ToJsonString() == "2030-04-01T02:00:00Z"
    assert has_message(
        result.stdout,
        "cli_switchover.scheduled",
        operation="switchover of web to n2",
        time="2030-04-01 02:00:00",
        name=last_name(simulated),
    )


def test_pending_operation_is_canceled_by_name(hasys: Run, simulated: SimulatedCluster) -> None:
    assert hasys("switchover", "web", "--at", "2030-04-01 02:00Z").exit_code == 0
    name = last_name(simulated)
    result = hasys("cancel", name)
    assert result.exit_code == 0, result.output
    assert stored_specs(simulated)[1:] == [Spec(type=Spec.Cancel, group="web", cancels=name)]
    assert simulated.get("Operation", name).status.state == "Failed"


def test_interactive_stop_prompts_when_other_groups_depend_on_group(
    hasys: Run, simulated: SimulatedCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("hasys.cli.commands.operations._is_interactive", lambda: True)
    simulated.apply(group_manifest("db"))
    assert hasys("stop", "db").exit_code == 0
    assert hasys("start", "db").exit_code == 0
    simulated.apply(group_manifest("web", "needs: [db]"))
    refused = hasys("stop", "db", text="n\n")
    assert refused.exit_code == 1
    assert refused.stdout == "these groups keep running, but cannot restart without db: web\n"
    assert has_message(refused.stderr, "cli_stop.confirm", group="db")
    assert len(simulated.operations()) == 2
    assert hasys("stop", "db", text="y\n").exit_code == 0
    assert hasys("start", "db").exit_code == 0
    assert hasys("stop", "db", "--yes").exit_code == 0


@pytest.mark.parametrize("command", ["switchover web", "maintenance on --evacuate n1", "stop web"])
def test_planned_stop_reports_a_killed_program(hasys: Run, simulated: SimulatedCluster, command: str) -> None:
    cause = english("application.killed_after_signal", seconds="90", signal="SIGTERM")

    def kill_program() -> None:
        event = build_event("StopFailed", Ref("Application", "web", "web-app"), "n1", 1, cause)
        simulated.write({"record": event})
        simulated.nodes.resume()

    simulated.nodes.hang()
    simulated.after(5, kill_program)
    result = hasys(*command.split())
    assert (result.exit_code, cause in result.stderr) == (0, True), result.output
    assert cause not in hasys("start", "web").output
