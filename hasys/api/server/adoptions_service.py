"""The Adoptions service, which keeps the record of an adoption (:mod:`hasys.model.adoption`)."""

from collections.abc import Iterable, Iterator, Sequence

from hasys.api.schema.adoption_records import (
    adoption_phase,
    groups_by_adoption,
    lost_nodes,
    progress_of,
    was_adopted_with,
    write_progress,
)
from hasys.api.schema.errors import Fault, Invalid
from hasys.api.schema.group_placement import named_groups
from hasys.api.schema.kinds import KINDS, ref_of, unwrap_resource, wrap
from hasys.api.schema.prose_fields import get_prose, set_prose
from hasys.api.schema.protobuf_time_conversion import event_time
from hasys.api.server.agent_reports import MAX_MESSAGE_CHARS
from hasys.api.server.call_context import CallContext, CommandWriter
from hasys.api.server.resources_service import ResourcesService, retry_write_on_errors
from hasys.model import event_catalog
from hasys.model.adoption import PRODUCT_NAMES, AdoptionPhase, AdoptionProgress
from hasys.model.coded_messages import concat, msg
from hasys.model.errors import Conflict, NotFound, Refused
from hasys.model.farm_names import farm_of
from hasys.model.log_format import escape_to_one_line
from hasys.model.placement_records import NodeState, Phase
from hasys.placement.decision import Event
from hasys.store.leader.decision_writer import build_event
from hasys.store.state_machine import ClusterStateMachine
from hasys.v1 import api_pb2, store_pb2
from hasys.v1 import objects_pb2 as pb

PHASE_TIMEOUT_SECONDS = 180
"""The time after which a phase is abandoned, if it can be. Neither manager fails over while a takeover is pending."""


class AdoptionsService:
    """The handlers of the Adoptions service. They run only on the leader."""

    def __init__(self, machine: ClusterStateMachine, writer: CommandWriter, resources: ResourcesService) -> None:
        self._machine = machine
        self._writer = writer
        self._resources = resources

    async def begin(self, request: api_pb2.BeginAdoptionRequest, call: CallContext) -> api_pb2.ApplyResponse:
        """Create the groups together with their record, in one transaction."""
        call.caller.require_admin(msg("permission.adopt", "adopt services"))
        planned = request.adoption
        groups = [obj.group for obj in request.objects if obj.HasField("group")]
        participants = _participants(planned.nodes, groups)
        if self._machine.cached_outcome(call.command_id) is None:
            if planned.product not in PRODUCT_NAMES or not planned.id or planned.id in self._adoptions() or not groups:
                raise Invalid((), msg("adoption.invalid_request", "an adoption needs a product, a new ID and a group"))
            if faults := list(self._check_objects(request.objects, planned)):
                raise Invalid(faults)
            self._require_ready(participants, set(planned.holders.values()))
        record = pb.Adoption(
            product=planned.product, id=planned.id, since=event_time(), nodes=planned.nodes, settings=planned.settings,
            holders={group.metadata.name: planned.holders.get(group.metadata.name, "") for group in groups},
        )  # fmt: skip
        write_progress(AdoptionProgress(AdoptionPhase.PAUSING, dict.fromkeys(participants), frozenset()), record)
        apply_request = api_pb2.ApplyRequest(objects=request.objects, dry_run=request.dry_run)
        return await self._resources.apply(apply_request, call, record)

    def _check_objects(self, objects: Iterable[pb.Object], planned: pb.Adoption) -> Iterator[Fault]:
        for obj in filter(lambda obj: obj.WhichOneof("kind"), objects):  # Validation reports an empty object.
            ref = ref_of(obj)
            if self._machine.get(ref) is not None:
                yield Fault(ref, "", msg("adoption.object_exists", "exists already: an adoption only creates objects"))
            elif ref.kind in KINDS and KINDS[ref.kind].grouped and ref.group not in planned.holders:
                yield Fault(ref, "", msg("adoption.foreign_group", "does not belong to a group of the adoption"))
            elif obj.group.spec.mode == pb.GroupSpec.Farm:
                yield Fault(ref, "spec.mode", msg("adoption.farm", "a farm cannot be taken over in place"))
            elif ref.kind == "Group" and planned.holders.get(ref.name) not in [n.name for n in obj.group.spec.nodes]:
                yield Fault(ref, "spec.nodes", msg("adoption.no_holder", "must include the node that runs the group"))

    def _require_ready(self, names: Iterable[str], holders: set[str]) -> None:
        for name in names:
            node = self._machine.node(name)
            is_ready = node is not None and node.status.state == NodeState.READY and not node.status.maintenance
            if node is None or not is_ready or node.spec.role == pb.NodeSpec.Witness:
                raise Refused(
                    msg(
                        "adoption.node_not_ready",
                        "{node} must be a Ready member that can run groups, and not be in maintenance mode",
                        node=name,
                    )
                )
            if node.spec.drained and name in holders:
                raise Refused(
                    msg(
                        "adoption.holder_drained",
                        "{node} is drained, so hasys would move the service away at once; run 'hasys maintenance off "
                        "{node} --evacuate'",
                        node=name,
                    )
                )

    async def revert(self, request: api_pb2.RevertAdoptionRequest, call: CallContext) -> pb.Adoption:
        """Begin the reversal, and return the record. A reversal that has begun already is left as it is."""
        call.caller.require_admin(msg("permission.adopt", "adopt services"))

        async def write(part: int) -> pb.Adoption:
            groups = self._require_adoption(request.id)
            before = groups[0].status.adoption
            progress = progress_of(before)
            if progress.phase.index_in_order > AdoptionPhase.ADOPTED.index_in_order:
                return before
            for group in groups:
                if obstacle := self._find_reversal_obstacle(group):
                    raise Refused(obstacle)
            record = _copy(before)
            record.holders.clear()
            record.holders.update({group.metadata.name: group.status.assignment.node for group in groups})
            members = [node for node in _participants(record.nodes, groups) if self._machine.node(node) is not None]
            set_prose(record, failure="")
            _set_progress(record, progress.reversed(members, record.holders.values()))
            if not request.dry_run:
                await self._writer.write(call, _record_mutations(groups, record, call.caller.actor), part=part)
            return record

        return await retry_write_on_errors(write, Conflict)

    def _find_reversal_obstacle(self, group: pb.Group) -> str:
        name, record, holder = group.metadata.name, group.status.adoption, group.status.assignment.node
        if adoption_phase(group) is not AdoptionPhase.ADOPTED:
            return msg("adoption.unfinished", "the adoption of {group} has not finished yet", group=name)
        if not _is_serving(group):
            return msg("adoption.not_serving", "{group} must be running to be handed back in place", group=name)
        if holder not in record.nodes:
            return msg(
                "adoption.holder_without_product",
                "{group} runs on {node}, which {product} does not know; switch the group over to one of {names}",
                group=name,
                node=holder,
                product=record.product,
                names=", ".join(record.nodes),
            )
        return self._find_later_addition(group)

    def _find_later_addition(self, group: pb.Group) -> str:
        """Return why something that was added after the adoption would be left without a manager or a dependency."""
        name, record = group.metadata.name, group.status.adoption
        for ref, obj in sorted(self._machine.members_of(name).items()):
            if (resource := unwrap_resource(obj)) is not None and not was_adopted_with(group, resource.metadata):
                return msg(
                    "adoption.resource_added",
                    "{ref} was added to {group} after the adoption, and {product} would not manage it; delete it first",
                    ref=ref,
                    group=name,
                    product=record.product,
                )
        adopted = {other.metadata.name for other in self._adoptions()[record.id]}
        if dependents := sorted(set(self._find_dependents(name)) - adopted):
            return msg(
                "adoption.has_dependents",
                "hasys would consider {group} stopped, but the needs, placement or monitors of {names} refer to it; "
                "remove those references first",
                group=name,
                names=", ".join(dependents),
            )
        return ""

    def _find_dependents(self, name: str) -> Iterator[str]:
        for group in (obj.group for obj in self._machine.list("Group")):
            if name in (*group.spec.needs, *named_groups(group.spec).values()):
                yield farm_of(group.metadata.name)
        for monitor in (obj.monitor for obj in self._machine.list("Monitor")):
            if name in (monitor.spec.group.name, monitor.spec.copy.group):
                yield farm_of(monitor.metadata.group)

    async def report(self, request: api_pb2.ReportAdoptionRequest, call: CallContext) -> api_pb2.ReportAdoptionResponse:
        """Record a node's step, and begin the next phase if the current one is complete."""
        call.caller.require_node(request.node, msg("permission.report", "report status"))

        async def write(part: int) -> api_pb2.ReportAdoptionResponse:
            groups = self._require_adoption(request.id)
            record = self._updated_record(groups, request)
            if record != groups[0].status.adoption:
                await self._writer.write(call, _record_mutations(groups, record, "controller"), part=part)
            return api_pb2.ReportAdoptionResponse()

        return await retry_write_on_errors(write, Conflict)

    def _updated_record(self, groups: Sequence[pb.Group], report: api_pb2.ReportAdoptionRequest) -> pb.Adoption:
        record = _copy(groups[0].status.adoption)
        progress, lost = progress_of(record), lost_nodes(record, self._machine.node)
        step, failure = progress.next_step(report.node), ""
        if step is not None and (report.attempt, report.step) == (progress.attempt, step.value):
            error = escape_to_one_line(get_prose(report, "error"))[:MAX_MESSAGE_CHARS]
            if not error:
                progress = progress.with_step_completed(report.node, step)
            elif progress.can_abort:
                failure = concat(report.node, ": ", error)
            else:
                set_prose(record, obstacle=concat(report.node, ": ", error))
        if progress.phase is AdoptionPhase.STARTING:  # An apply may have been checked just before the reversal began.
            failure = failure or next(filter(None, map(self._find_later_addition, groups)), "")
        if progress.can_abort and (failure := failure or _find_reason_to_abort(groups, progress, lost)):
            set_prose(record, failure=failure)
            _set_progress(record, progress.aborted())
        else:
            _set_progress(record, progress.advanced(lost))
        return record

    def _adoptions(self) -> dict[str, list[pb.Group]]:
        return groups_by_adoption(obj.group for obj in self._machine.list("Group"))

    def _require_adoption(self, adoption_id: str) -> list[pb.Group]:
        if groups := self._adoptions().get(adoption_id):
            return groups
        raise NotFound(msg("adoption.not_found", "adoption {name!r} does not exist", name=adoption_id[:80]))


def _participants(nodes: Iterable[str], groups: Iterable[pb.Group]) -> list[str]:
    return sorted({*nodes, *(node.name for group in groups for node in group.spec.nodes)})


def _is_serving(group: pb.Group) -> bool:
    return group.status.phase in (Phase.RUNNING, Phase.DEGRADED) and not group.metadata.HasField("deleting")


def _find_reason_to_abort(groups: Sequence[pb.Group], progress: AdoptionProgress, lost: set[str]) -> str:
    """Return why a phase that can be abandoned must be, or ""."""
    record = groups[0].status.adoption
    if progress.phase is AdoptionPhase.STARTING:
        for group in groups:
            name = group.metadata.name
            if group.status.assignment.node != record.holders[name] or not _is_serving(group):
                return msg("adoption.group_moved", "{group} moved or failed in the meantime", group=name)
        lost = lost & progress.holders
    if lost:
        return msg("adoption.node_lost", "{node} is lost", node=min(lost))
    if event_time().seconds > record.since.seconds + PHASE_TIMEOUT_SECONDS and (pending := progress.pending_nodes()):
        return msg(
            "adoption.phase_timeout",
            "{names} did not complete the phase {phase} in {seconds} s",
            names=", ".join(pending),
            phase=record.phase,
            seconds=PHASE_TIMEOUT_SECONDS,
        )
    return ""


def _copy(record: pb.Adoption) -> pb.Adoption:
    copy = pb.Adoption()
    copy.CopyFrom(record)
    return copy


def _set_progress(record: pb.Adoption, progress: AdoptionProgress) -> None:
    if progress.phase != record.phase:
        record.since.CopyFrom(event_time())
    if progress != progress_of(record):
        set_prose(record, obstacle="")
    write_progress(progress, record)


def _record_mutations(groups: Sequence[pb.Group], record: pb.Adoption, actor: str) -> list[store_pb2.Mutation]:
    """Return the mutations that store the record in every group, with the events that its change calls for."""
    before, phase = groups[0].status.adoption, AdoptionPhase(record.phase)
    reason = ""
    if record.failure and not before.failure:
        reason = "AdoptionAbandoned"
    elif record.obstacle and not before.obstacle:
        reason = "AdoptionBlocked"
    elif record.phase != before.phase:
        reason = _PHASE_EVENTS.get(phase, "")
    cause = get_prose(record, "obstacle" if reason == "AdoptionBlocked" else "failure")
    mutations = []
    for group in groups:
        name, updated = group.metadata.name, wrap(group)
        updated.group.status.adoption.CopyFrom(record)
        mutations.append(store_pb2.Mutation(put_status=updated, expect_version=group.metadata.resource_version))
        if reason:
            text = event_catalog.format_message(reason, group=name, product=record.product, cause=cause)
            event = Event(reason, text, group=name, node=record.holders.get(name, ""), actor=actor, cause=cause)
            mutations.append(store_pb2.Mutation(record=build_event(event, event_time())))
    return mutations


_PHASE_EVENTS = {
    AdoptionPhase.ADOPTED: "GroupAdopted",
    AdoptionPhase.STARTING: "ReversalStarted",
    AdoptionPhase.REVERTED: "GroupHandedBack",
}
