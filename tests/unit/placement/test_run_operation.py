"""Test ``hasys node exec`` as an operation, which starts on a live node and ends with its report or at a deadline."""

from dataclasses import replace

from hasys.model.cluster_view import ClusterView, Operation, OperationType
from hasys.model.placement_records import OperationRecord, OperationState
from hasys.placement import operations
from hasys.placement.decision_builder import DecisionBuilder
from tests.support.messages import english, has_message
from tests.support.placement.decisions import DecisionSummary, summarize
from tests.support.placement.views import NOW, make_node, make_view

RUN = Operation("run-x", OperationType.RUN, node="n1", command="uptime", timeout=10.0, since=NOW)
RUNNING = OperationRecord(OperationState.RUNNING)


def begin_operation(op: Operation, view: ClusterView) -> DecisionSummary:
    builder = DecisionBuilder(replace(view, now=NOW))
    operations.begin(builder, op)
    return summarize(builder.build())


def check_operation(op: Operation, now: float) -> DecisionSummary:
    builder = DecisionBuilder(replace(make_view(make_node("n1", last_heard=now, confirmed=now)), now=now))
    operations.check_progress(builder, replace(op, record=RUNNING))
    return summarize(builder.build())


def test_run_starts_on_live_node() -> None:
    assert begin_operation(RUN, make_view(make_node("n1"))).operations == {"run-x": RUNNING}


def test_run_is_refused_on_lost_unknown_or_agentless_node() -> None:
    for view in (
        make_view(make_node("n2")),
        make_view(make_node("n1", last_heard=None)),
        make_view(make_node("n1", agent_alive=False)),
    ):
        finished = begin_operation(RUN, view).operations["run-x"]
        assert finished.state is OperationState.FAILED
        assert "n1" in finished.message


def test_node_report_ends_run_and_event_names_command_and_actor() -> None:
    decision = check_operation(replace(RUN, outcome="exit status 3", actor="kim"), NOW + 1)
    finished, (event,) = decision.operations["run-x"], decision.events
    assert (finished.state, finished.message) == (
        OperationState.FAILED,
        english("placement.command_result", command="uptime", node="n1", message="exit status 3"),
    )
    assert event.actor == "kim"
    assert has_message(event.message, "placement.command_result", command="uptime", node="n1", message="exit status 3")


def test_process_restart_starts_and_ends_like_a_command() -> None:
    restart = replace(RUN, type=OperationType.RESTART_PROCESS, role="guard", command="restart of the guard")
    assert begin_operation(restart, make_view(make_node("n1"))).operations == {"run-x": RUNNING}
    finished = check_operation(
        replace(restart, outcome="pid 1 ended, pid 2 took over", succeeded=True), NOW + 1
    ).operations["run-x"]
    assert (finished.state, finished.message) == (
        OperationState.SUCCEEDED,
        english(
            "placement.command_result",
            command="restart of the guard",
            node="n1",
            message="pid 1 ended, pid 2 took over",
        ),
    )


def test_run_without_report_times_out_and_warns_that_it_may_have_run() -> None:
    assert check_operation(RUN, NOW + 10.0 + operations.REPORT_GRACE_SECONDS - 0.1).steps == []
    finished = check_operation(RUN, NOW + 10.0 + operations.REPORT_GRACE_SECONDS).operations["run-x"]
    assert has_message(finished.message, "placement.command_no_result")


def test_node_loss_ends_drill_but_not_other_commands() -> None:
    builder = DecisionBuilder(replace(make_view(make_node("n1", last_heard=None)), now=NOW + 5))
    for op in (RUN, replace(RUN, name="run-y", command="hasys drill shop")):
        operations.check_progress(builder, replace(op, record=RUNNING))
    (ended,) = summarize(builder.build()).operations.items()
    assert (ended[0], ended[1].message) == ("run-y", english("placement.drill_interrupted", node="n1"))


def test_event_of_an_internal_request_is_marked() -> None:
    for is_internal in (False, True):
        (event,) = begin_operation(replace(RUN, is_internal=is_internal), make_view(make_node("n2"))).events
        assert event.is_internal == is_internal
