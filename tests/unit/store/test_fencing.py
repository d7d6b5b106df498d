"""Test how an external fence operation is stored, read back and reported."""

import pytest

from hasys.api.client.caller_certificate_identity import NODE, Caller
from hasys.api.schema.kinds import Ref
from hasys.api.server.agent_reports import plan_report_mutations
from hasys.conversion.placement_input import fencing_of, operation_of
from hasys.model.placement_records import FencingRecord, OperationState
from hasys.placement.decision import Change, FenceRequest, RecordWrite
from hasys.store.leader.decision_writer import build_command
from hasys.v1 import api_pb2
from hasys.v1 import objects_pb2 as pb
from hasys.v1.store_pb2 import Mutation
from tests.support.store.builders import CommandLog

FENCE_CHANGE = Change("Node", "n1", (FenceRequest("n1", "n2", "n2 with fence_dummy: no keep-alive"),))


@pytest.fixture
def log() -> CommandLog:
    log, node, fencing = CommandLog(), pb.Object(), pb.Object()
    node.node.metadata.name = fencing.fencing.metadata.name = "n1"
    fencing.fencing.spec.agent = "fence_dummy"
    fencing.fencing.spec.timeout.FromSeconds(7)
    log.must_put(node, fencing)
    return log


def apply(log: CommandLog, change: Change) -> bool:
    command = build_command(change, log.machine)
    return command is not None and log.apply(*command.mutations).done


def fencing(log: CommandLog) -> pb.Fencing:
    return log.stored(Ref("Fencing", "", "n1")).fencing


def operation(log: CommandLog) -> pb.Operation:
    (obj,) = log.machine.list("Operation")
    return obj.operation


def test_fence_request_creates_operation_with_fencing_spec(log: CommandLog) -> None:
    assert apply(log, FENCE_CHANGE)
    stored = operation(log)
    assert fencing(log).status.operation == stored.metadata.name
    parsed = operation_of(stored, 0.0)
    assert (parsed.type.value, parsed.node, parsed.executor, parsed.timeout) == ("Fence", "n1", "n2", 6 * 7.0)
    assert stored.spec.fencing.agent == "fence_dummy"
    assert parsed.record.state is OperationState.PENDING


def test_two_decisions_from_same_view_create_one_fence(log: CommandLog) -> None:
    first, second = build_command(FENCE_CHANGE, log.machine), build_command(FENCE_CHANGE, log.machine)
    assert first is not None
    assert second is not None
    assert log.apply(*first.mutations).done
    assert not log.apply(*second.mutations).done


def test_fence_failure_is_stored_with_its_reason(log: CommandLog) -> None:
    apply(log, FENCE_CHANGE)
    apply(log, Change("Node", "n1", (RecordWrite("Fencing", "n1", FencingRecord(failed="no route")),)))
    assert (fencing(log).status.operation, fencing(log).status.failed) == ("", "no route")
    info = fencing_of(fencing(log))
    assert (info.agent, info.delay, info.record) == ("fence_dummy", 5.0, FencingRecord(failed="no route"))


def test_only_executing_node_can_report_fence_result(log: CommandLog) -> None:
    apply(log, FENCE_CHANGE)
    running = pb.Object(operation=operation(log))
    running.operation.status.state = "Running"
    assert log.apply(Mutation(put_status=running)).done
    result = pb.RunResult(outcome="fence_dummy: reboot 0.4 s", exited=True)
    for node, accepted in (("n1", False), ("n3", False), ("n2", True)):
        report = api_pb2.ReportRequest(
            node=node, runs=[api_pb2.RunReport(operation=operation(log).metadata.name, result=result)]
        )
        refused, mutations = plan_report_mutations(report, Caller(NODE, node), log.machine)
        assert bool(mutations) is accepted
        assert bool(refused) is not accepted
