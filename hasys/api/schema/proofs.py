"""Read the results of the monitors that prove that a group works on a node."""

from collections.abc import Iterable
from enum import StrEnum

from hasys.api.schema.prose_fields import get_prose
from hasys.model.coded_messages import msg
from hasys.v1 import monitors_pb2 as mpb
from hasys.v1 import objects_pb2 as pb


class ProofMethod(StrEnum):
    """How a group came to run on the node."""

    DRILL = "Drill"
    MOVE = "Move"
    START = "Start"
    """The first start under hasys, which is recorded only if the request fails."""


class ProofOutcome(StrEnum):
    """What a proof has shown."""

    PASSED = "Passed"
    FAILED = "Failed"
    INCONCLUSIVE = "Inconclusive"


def proof_monitors(members: Iterable[pb.Object]) -> list[pb.Monitor]:
    return [obj.monitor for obj in members if obj.monitor.spec.HasField("proof")]


def has_request(result: mpb.Proof) -> bool:
    """Return whether the check was a real request, without which a pass shows only that the group starts."""
    return bool(result.url or result.reaches)


def is_proven(result: mpb.Proof) -> bool:
    return result.outcome == ProofOutcome.PASSED and has_request(result)


def advise_request(group: str) -> str:
    return msg(
        "proof.advise_request",
        t"to add one, run 'hasys protect --group {group} --client COMMAND' on the Active, or use --url for a web page",
    )


def list_results(group: pb.Group, monitors: Iterable[pb.Monitor]) -> list[mpb.Proof]:
    """Return the results on the current nodes of the group, newest first."""
    results = (
        monitor.status.proof.results[node.name]
        for monitor in monitors
        for node in group.spec.nodes
        if node.name in monitor.status.proof.results
    )
    return sorted(results, key=lambda result: -result.time.ToNanoseconds())


def explain_failures(group: pb.Group, members: Iterable[pb.Object]) -> dict[str, str]:
    """Return the cause for each node on which the last proof failed."""
    return {
        result.node: msg(
            "proof.failed_on",
            "the proof on {node} failed: {cause}",
            node=result.node,
            cause=get_prose(result, "trouble"),
        )
        for result in list_results(group, proof_monitors(members))
        if result.outcome == ProofOutcome.FAILED
    }


def forget_node(status: mpb.ProofStatus, node: str) -> None:
    """Remove what is known about a node, because another machine may take its name."""
    status.results.pop(node, None)
    if status.first_node == node:
        status.first_node = ""
