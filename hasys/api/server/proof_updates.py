"""Derive the results of proofs from the reports of agents. Each function changes the status of the given monitor."""

from hasys.api.schema.proofs import ProofMethod, ProofOutcome
from hasys.api.schema.prose_fields import get_prose, set_prose
from hasys.api.schema.protobuf_time_conversion import event_time
from hasys.model.coded_messages import concat, msg
from hasys.v1 import monitors_pb2 as mpb
from hasys.v1 import objects_pb2 as pb


def record_check(monitor: pb.Monitor, node: str, result: mpb.MonitorResult) -> None:
    """Record a result of the monitor on the Active. The first one after a move is a proof."""
    status = monitor.status.proof
    if result.state not in ("Ok", "Failed") or result.observed_generation != monitor.metadata.generation:
        return
    has_moved, last = node != status.serving_node, status.results.get(node)
    if not status.serving_node:
        status.first_node = node
        is_request = monitor.spec.HasField("http") or bool(monitor.spec.proof.reaches)
        if result.state == "Failed" and is_request:  # The unprotected server has answered it.
            _record(monitor, node, ProofMethod.START, ProofOutcome.FAILED, get_prose(result, "message"))
    elif result.state == "Ok":
        if not has_moved and last is not None and last.method == ProofMethod.START:
            del status.results[node]
        elif has_moved or (last is not None and last.outcome != ProofOutcome.PASSED):
            _record(monitor, node, ProofMethod.MOVE, ProofOutcome.PASSED)
    elif has_moved:
        _record_failed_check(monitor, node, ProofMethod.MOVE, get_prose(result, "message"))
    status.serving_node, status.passing = node, result.state == "Ok"


def record_failed_resource(monitor: pb.Monitor, name: str, status: pb.ResourceStatus) -> None:
    """Record that a resource has failed on a new Active, where the monitor may therefore never run."""
    if monitor.status.proof.serving_node in ("", status.node):
        return
    cause = concat(name, ": ", get_prose(status, "message"))
    if status.refused:  # Nothing was tested. The comparison reports the older software for as long as it is there.
        _record(monitor, status.node, ProofMethod.MOVE, ProofOutcome.INCONCLUSIVE, cause)
    else:
        _record_failed_check(monitor, status.node, ProofMethod.MOVE, cause)


def record_drill(monitor: pb.Monitor, report: pb.DrillReport) -> None:
    """Record a drill that included the monitor's group."""
    node, trouble = report.node, get_prose(report, "trouble")
    steps = [step for step in report.steps if step.group == monitor.metadata.group]
    failed = [step for step in steps if step.outcome == "Failed"]
    if failed:
        cause = concat(failed[0].name, ": ", get_prose(failed[0], "message"))
        if failed[0].kind == "Monitor":
            _record_failed_check(monitor, node, ProofMethod.DRILL, cause)
        else:
            _record(monitor, node, ProofMethod.DRILL, ProofOutcome.FAILED, cause)
    elif trouble:  # The drill was interrupted, or another group failed in it.
        _record(monitor, node, ProofMethod.DRILL, ProofOutcome.INCONCLUSIVE, trouble)
    elif any((step.kind, step.name) == ("Monitor", monitor.metadata.name) for step in steps):
        _record(monitor, node, ProofMethod.DRILL, ProofOutcome.PASSED)


def _record_failed_check(monitor: pb.Monitor, node: str, method: ProofMethod, cause: str) -> None:
    status = monitor.status.proof
    if status.passing:
        _record(monitor, node, method, ProofOutcome.FAILED, cause)
    else:
        cause = msg("proof.fails_everywhere", t"{cause}; the check did not pass on the Active either")
        _record(monitor, node, method, ProofOutcome.INCONCLUSIVE, cause)


def _record(monitor: pb.Monitor, node: str, method: ProofMethod, outcome: ProofOutcome, trouble: str = "") -> None:
    result, generation = monitor.status.proof.results[node], monitor.metadata.generation
    has_passed = result.outcome == ProofOutcome.PASSED and result.generation == generation
    if outcome is ProofOutcome.INCONCLUSIVE and (has_passed or result.outcome == ProofOutcome.FAILED):
        return
    result.CopyFrom(
        mpb.Proof(
            node=node, time=event_time(), method=method.value, outcome=outcome.value, url=monitor.spec.http.url,
            reaches=monitor.spec.proof.reaches, generation=generation,
        )
    )  # fmt: skip
    set_prose(result, trouble=trouble)
