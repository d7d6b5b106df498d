"""Add diverged writes to the status of their group, and record a user's choice. Each change carries its event."""

from collections.abc import Iterable
from datetime import UTC

from google.protobuf.timestamp_pb2 import Timestamp

from hasys.api.schema.diverged_writes import describe_writes, list_unresolved
from hasys.api.schema.kinds import wrap
from hasys.api.schema.protobuf_time_conversion import event_time
from hasys.model import event_catalog
from hasys.model.coded_messages import msg
from hasys.model.data_restore import describe_time
from hasys.model.errors import NotFound
from hasys.model.log_format import escape_to_one_line
from hasys.placement.decision import Event
from hasys.store.leader.decision_writer import build_event
from hasys.store.state_machine import ClusterStateMachine
from hasys.v1 import api_pb2 as api
from hasys.v1 import objects_pb2 as pb
from hasys.v1 import store_pb2

MAX_UNRESOLVED = 50
"""A group stores no more than this, so that a flapping link cannot fill it. The nodes keep and repeat the rest."""
_MAX_NAME_CHARS = 64
_LAST_SECOND = 1 << 36
"""A later time could not be formatted."""


def plan_addition(
    node: str, group_name: str, reported: Iterable[pb.DivergedWrites], machine: ClusterStateMachine, clock: str
) -> list[store_pb2.Mutation]:
    """Return the mutations that store what ``node`` has reported, as far as it is new."""
    stored = machine.group(group_name)
    if stored is None:
        return []
    group = _copy(stored)
    entries = group.status.diverged_writes
    for writes in (_sanitize(node, writes) for writes in reported):
        is_known = any((other.node, other.id) == (node, writes.id) for other in entries)
        if not is_known and len(list_unresolved(group.status)) < MAX_UNRESOLVED:
            entries.append(writes)
    if group == stored:
        return []
    # A node forgets the resolved ones before it reports another.
    kept = [writes for writes in entries if not (writes.resolved and writes.node == node)]
    group.status.ClearField("diverged_writes")
    group.status.diverged_writes.extend(kept)
    cause = describe_writes(list_unresolved(group.status), _format_utc)
    return _build_mutations(group, "WritesOutOfService", cause, node, f"agent/{node}", clock)


def plan_resolution(
    request: api.ResolveDivergenceRequest, actor: str, machine: ClusterStateMachine, clock: str
) -> list[store_pb2.Mutation]:
    """Return the mutations that record a user's choice. Writes that the user has not seen stay unresolved."""
    stored = machine.group(request.group)
    if stored is None:
        raise NotFound(msg("api.group_not_found", "group {group!r} does not exist", group=request.group[:80]))
    group = _copy(stored)
    if unknown := set(request.ids) - {writes.id for writes in group.status.diverged_writes}:
        raise NotFound(
            msg(
                "divergence.not_found",
                "{group} has no diverged writes with the ID {id!r}; run 'hasys data quarantine resolve {group}' again",
                group=request.group,
                id=min(unknown)[:_MAX_NAME_CHARS],
            )
        )
    chosen = [writes for writes in list_unresolved(group.status) if writes.id in request.ids]
    if not chosen:
        return []
    for writes in chosen:
        writes.resolved = True
    what = describe_writes(chosen, _format_utc)
    if request.put_back:
        cause = msg("divergence.put_back", t"these writes are back in service: {what}")
    else:
        cause = msg("divergence.given_up", t"these writes stay in the quarantine: {what}")
    reason = "DivergencePartlyResolved" if list_unresolved(group.status) else "DivergenceResolved"
    return _build_mutations(group, reason, cause, chosen[0].node, actor, clock)


def _sanitize(node: str, reported: pb.DivergedWrites) -> pb.DivergedWrites:
    def clean(text: str) -> str:
        return escape_to_one_line(text)[:_MAX_NAME_CHARS]

    return pb.DivergedWrites(
        id=clean(reported.id),
        node=node,
        kind=clean(reported.kind),
        resources=map(clean, reported.resources[:_MAX_NAME_CHARS]),
        since=Timestamp(seconds=reported.since.seconds) if 0 < reported.since.seconds < _LAST_SECOND else None,
        found=Timestamp(seconds=min(max(reported.found.seconds, 0), _LAST_SECOND)),
        commits=reported.commits,
    )


def _build_mutations(
    group: pb.Group, reason: str, cause: str, node: str, actor: str, clock: str
) -> list[store_pb2.Mutation]:
    name = group.metadata.name
    message = event_catalog.format_message(reason, group=name, cause=cause, actor=actor)
    event = Event(reason, message, name, node, group.status.assignment.epoch, cause=cause, actor=actor)
    return [
        store_pb2.Mutation(put_status=wrap(group), expect_version=group.metadata.resource_version),
        store_pb2.Mutation(record=build_event(event, event_time(), clock)),
    ]


def _format_utc(time: Timestamp) -> str:
    return describe_time(time.seconds, UTC)


def _copy(group: pb.Group) -> pb.Group:
    copy = pb.Group()
    copy.CopyFrom(group)
    return copy
