"""Turn the primary's request to change the in-sync set of a group's directories into a mutation.

As in :mod:`hasys.api.server.replica_record_updates`, the record is stored in the Group object next to the assignment,
and is written only if the object is unchanged since it was read.
"""

from dataclasses import replace

from hasys.api.schema.kinds import Ref
from hasys.api.schema.prose_fields import set_prose
from hasys.api.schema.protobuf_time_conversion import now
from hasys.api.server.assignment_check import explain_not_assigned
from hasys.config import TAKEOVER_POLICIES
from hasys.conversion.records import group_record, in_sync_set_of, write_record
from hasys.lease.policy_change import PolicyRecord
from hasys.model.cluster_view import ClusterView
from hasys.model.coded_messages import msg
from hasys.model.errors import NotFound, Refused
from hasys.model.in_sync_set import Add, Begin, Change, Drop, GiveBack, Report, Settle, apply_change
from hasys.placement.directory_replica_eligibility import is_choice_pending, may_peer_have_diverged
from hasys.store.state_machine import ClusterStateMachine
from hasys.v1 import api_pb2, store_pb2
from hasys.v1 import objects_pb2 as pb


class PeerReports:
    """Holds back a new primary until the leader knows enough about the other replicas.

    One of two nodes takes over only while there is no leader, so a report that an earlier leader stored proves nothing.
    The agent of the other node repeats its report for as long as a new primary is due.
    """

    def __init__(self) -> None:
        self._leaderships: dict[str, dict[str, float]] = {}
        """For each group and node, the start of the leadership under which the node last reported its replica."""

    def record(self, request: api_pb2.ReportRequest, view: ClusterView | None) -> None:
        """Note a report that is stored. ``view`` is that of the moment at which it arrived."""
        if view is None:
            return
        for report in request.copies:
            if report.status.HasField("directory") and report.key.group in view.groups:
                self._leaderships.setdefault(report.key.group, {})[request.node] = view.leader_since

    def check(self, request: api_pb2.ChangeCopySetRequest, view: ClusterView | None) -> None:
        """Raise ``Refused`` if the node must not become the primary yet. The agent asks again."""
        if view is None or (group := view.groups.get(request.group)) is None:
            return
        # A final refusal would count as a failure of the node, although the leader has yet to decide.
        if is_choice_pending(request.node, request.begin.life, group, view):
            raise Refused(
                msg("agent_directory.waiting_for_choice", "waiting to learn which replica has the latest writes")
            )
        if not view.two_node_takeover:
            return
        record, leaderships = group.record.directories, self._leaderships.get(group.name, {})
        is_awaited = (
            record.epoch < request.epoch
            and not record.is_forced_by_user(request.node)
            and any(
                node != request.node and group.find_candidate(node) and leaderships.get(node) != view.leader_since
                for node in record.members
            )
        )
        if is_awaited or may_peer_have_diverged(request.node, group, view):
            raise Refused(
                msg("agent_directory.waiting_for_peer", "waiting to learn whether the other node wrote without quorum")
            )


def needs_permission(request: api_pb2.ChangeCopySetRequest, machine: ClusterStateMachine) -> bool:
    """Return whether the replica that asks to become the primary is neither in sync nor permitted to start."""
    group = machine.group(request.group)
    if group is None:
        return False
    return not in_sync_set_of(group.status.directories).can_serve(request.node, request.begin.life)


def plan_in_sync_set_change(
    request: api_pb2.ChangeCopySetRequest, machine: ClusterStateMachine, policy: PolicyRecord
) -> tuple[store_pb2.Mutation | None, api_pb2.ChangeCopySetResponse]:
    """Return the store mutation and the response for a request to change which directory replicas are in sync.

    The mutation is None if the change is refused.

    The response carries the new record, or the current one after a refusal.
    """
    stored = machine.get(Ref("Group", "", request.group))
    if stored is None:
        raise NotFound(msg("api.group_not_found", "group {group!r} does not exist", group=request.group[:80]))
    record = group_record(stored.group.status)
    assignment, change = record.assignment, _change_from_request(request)
    response = api_pb2.ChangeCopySetResponse(copies=stored.group.status.directories)
    if isinstance(change, Begin) and (refusal := explain_not_assigned(stored.group, request.node, request.epoch)):
        set_prose(response, refused=refusal)
        return None, response
    try:
        assigned = assignment.node if policy.mode.policy in TAKEOVER_POLICIES else None
        updated = apply_change(record.directories, change, request.node, request.epoch, request.generation, assigned)
    except Refused as e:
        set_prose(response, refused=str(e))
        return None, response
    if policy.step and isinstance(change, Begin | Report):  # The request may date from another mode.
        updated = replace(updated, kept=policy.mode.may_have_tokens and (updated.kept or isinstance(change, Begin)))
    new = pb.Object()
    new.CopyFrom(stored)
    write_record(replace(record, directories=updated), new, now())
    response.copies.CopyFrom(new.group.status.directories)
    return store_pb2.Mutation(put_status=new, expect_version=stored.group.metadata.resource_version), response


def _change_from_request(request: api_pb2.ChangeCopySetRequest) -> Change:
    match request.WhichOneof("change"):
        case "begin":
            return Begin(request.begin.life, request.begin.line, request.begin.on_oath, request.begin.keeps)
        case "add":
            return Add(request.add.node, request.add.life)
        case "drop":
            return Drop(tuple(request.drop.nodes))
        case "settle":
            return Settle(request.settle.above)
        case "report":
            return Report(in_sync_set_of(request.report.copies), request.report.since)
        case "give_back":
            return GiveBack(in_sync_set_of(request.give_back.copies))
    raise Refused(msg("api.unknown_change", "the request contains no change that this version supports"))
