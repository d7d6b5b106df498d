"""Describe when, where and how a group was proven."""

from hasys.api.schema.proofs import ProofMethod, ProofOutcome, advise_request, has_request
from hasys.api.schema.prose_fields import get_prose
from hasys.cli.output.printing import TimeFormatter
from hasys.model.coded_messages import concat, msg
from hasys.v1 import api_pb2 as api
from hasys.v1 import monitors_pb2 as mpb


def format_proof_notes(group: api.GroupView, time_formatter: TimeFormatter, *, includes_pass: bool = True) -> list[str]:
    """Return the latest pass, and every other result that is not already the reason for missing redundancy."""
    if not group.HasField("proof"):
        return []
    passed = [result for result in group.proof.results if includes_pass and result.outcome == ProofOutcome.PASSED]
    others = [result for result in group.proof.results if result.trouble and result.trouble not in group.alone]
    notes = [_format_result(group.name, result, time_formatter(result.time)) for result in (*others, *passed[:1])]
    is_decided = any(result.outcome != ProofOutcome.INCONCLUSIVE for result in group.proof.results)
    return notes if is_decided else [msg("proof.never", "never proven"), *notes]


def repeats_proof(group: api.GroupView) -> bool:
    """Return whether the last drill says nothing new, because it is a proof or a later proof has replaced it."""
    drill = group.drill
    return any(
        result.node == drill.node and result.time.seconds >= drill.began.seconds for result in group.proof.results
    )


def is_drill_refuted(group: api.GroupView) -> bool:
    """Return whether the group has really worked on the node of its last drill since that drill."""
    return repeats_proof(group) and any(
        (result.node, result.outcome) == (group.drill.node, ProofOutcome.PASSED) for result in group.proof.results
    )


def _format_result(group: str, result: mpb.Proof, time: str) -> str:
    node, cause = result.node, get_prose(result, "trouble")
    if result.outcome == ProofOutcome.FAILED:
        return msg("proof.failed_on", t"the proof on {node} failed: {cause}")
    if result.outcome == ProofOutcome.INCONCLUSIVE:
        return msg("proof.inconclusive_on", t"the proof on {node} is inconclusive: {cause}")
    if not has_request(result):
        return concat(_format_start(result, time), "; ", advise_request(group))
    check = result.url or msg("proof.client_request", "a request by its client")
    if result.method == ProofMethod.DRILL:
        return msg("proof.by_drill", t"proven on {node} at {time} by a drill ({check})")
    return msg("proof.by_move", t"proven on {node} at {time} by a move ({check})")


def _format_start(result: mpb.Proof, time: str) -> str:
    if result.method == ProofMethod.DRILL:
        return msg(
            "proof.started_in_drill", t"started on {result.node} at {time} in a drill, but no request was tested"
        )
    return msg(
        "proof.started_after_move", t"started on {result.node} at {time} after a move, but no request was tested"
    )
