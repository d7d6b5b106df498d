"""Test reports of ``hasys node exec`` results: only for the node's own running command, once, and bounded in size."""

import pytest

from hasys.api.client.caller_certificate_identity import NODE, Caller
from hasys.api.schema.kinds import Ref
from hasys.api.schema.node_steps.replies import MAX_REPLY_BYTES, Answer, too_large
from hasys.api.server.agent_reports import MAX_OUTPUT_CHARS, plan_report_mutations
from hasys.conversion.placement_input import operation_of
from hasys.store.state_machine import LARGE_REPLY_OPERATIONS
from hasys.v1 import api_pb2
from hasys.v1 import objects_pb2 as pb
from hasys.v1.store_pb2 import Mutation
from tests.support.store.builders import CommandLog, operation


def store_with_operation(state: str, **spec: object) -> CommandLog:
    """Return a store that holds the operation ``run-x`` for n1 in the given state."""
    log, obj = CommandLog(), pb.Object()
    obj.operation.metadata.name = "run-x"
    fields = {"type": pb.OperationSpec.Run, "node": "n1", "command": ["true"], **spec}
    obj.operation.spec.CopyFrom(pb.OperationSpec(**fields))  # type: ignore[arg-type]
    log.must_put(obj)
    obj.operation.status.state = state
    assert log.apply(Mutation(put_status=obj)).done
    return log


def report(
    log: CommandLog, node: str = "n1", name: str = "run-x", output: str = "hi\n", reply: str = ""
) -> tuple[list[str], list[Mutation]]:
    result = pb.RunResult(outcome="exit status 3\nx", exited=True, exit_code=3, output=output, reply=reply)
    request = api_pb2.ReportRequest(node=node, runs=[api_pb2.RunReport(operation=name, result=result)])
    return plan_report_mutations(request, Caller(NODE, node), log.machine)


def test_run_result_is_truncated_and_does_not_change_operation_state() -> None:
    refused, (mutation,) = report(store_with_operation("Running"), output="x" * 9000)
    status = mutation.put_status.operation.status
    assert refused == []
    assert status.state == "Running"
    assert "\n" not in status.run.outcome
    assert (status.run.exit_code, status.run.exited, len(status.run.output)) == (3, True, MAX_OUTPUT_CHARS)


@pytest.mark.parametrize(
    ("log", "node", "name", "reason"),
    [
        (store_with_operation("Running"), "n2", "run-x", "is not executed by n2"),
        (store_with_operation("Running", type=pb.OperationSpec.Drain), "n1", "run-x", "is not executed by n1"),
        (store_with_operation("Pending"), "n1", "run-x", "is not running"),
        (store_with_operation("Succeeded"), "n1", "run-x", "is not running"),
        (store_with_operation("Running"), "n1", "run-y", "does not exist"),
    ],
)
def test_result_is_refused_for_foreign_or_not_running_command(
    log: CommandLog, node: str, name: str, reason: str
) -> None:
    assert report(log, node, name) == ([f"Operation/{name}: {reason}"], [])


def test_reply_is_stored_whole() -> None:
    log, largest = store_with_operation("Running"), "x" * MAX_REPLY_BYTES
    for reply, expected in ((largest, largest), (largest + "x", Answer.of_error(too_large()).encode())):
        _, (mutation,) = report(log, reply=reply)
        assert mutation.put_status.operation.status.run.reply == expected


def test_old_large_replies_are_dropped_alike_after_a_replay_and_after_a_snapshot() -> None:
    replayed, restored = CommandLog(), CommandLog()
    replies = ["small", *["x" * 5_000] * (LARGE_REPLY_OPERATIONS + 3)]
    names = [f"run-{999 - number}" for number in range(len(replies))]
    for name, reply in zip(names, replies, strict=True):
        finished = operation(name)
        finished.operation.status.state, finished.operation.status.run.reply = "Succeeded", reply
        for log in (replayed, restored):
            assert log.apply(Mutation(put_spec=operation(name)), Mutation(put_status=finished)).done
        restored.machine.restore(restored.index, restored.machine.snapshot())
    stored = [replayed.stored(Ref("Operation", "", name)).operation.status.run.reply for name in names]
    assert stored == ["small", "{}", "{}", "{}", *replies[4:]]
    assert replayed.machine.snapshot() == restored.machine.snapshot()
    assert replayed.machine._store.total_bytes == restored.machine._store.total_bytes


def test_progress_postpones_the_leaders_limit_and_is_no_result() -> None:
    log = store_with_operation("Running", timeout={"seconds": 3600})
    request = api_pb2.ReportRequest(node="n1", runs=[{"operation": "run-x", "result": {"progress_seconds": 900}}])
    _, (mutation,) = plan_report_mutations(request, Caller(NODE, "n1"), log.machine)
    seen = operation_of(mutation.put_status.operation, 0.0)
    assert (seen.timeout, seen.outcome) == (4500, "")
    assert log.apply(mutation).done
    assert report(log)[1][0].put_status.operation.status.run.exited
