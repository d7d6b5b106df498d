"""Turn a node's request to change a database's replica record into a mutation.

The record is stored in the Group object next to the assignment, and both are written only if the object is unchanged
since it was read. A group therefore never moves to a replica that is being excluded, and a node that has lost the group
cannot change the record. The one exception is the node that is still stopping a volume.
"""

from dataclasses import replace

from hasys.api.schema.kinds import Ref
from hasys.api.schema.protobuf_time_conversion import now
from hasys.api.server.assignment_check import explain_not_assigned
from hasys.conversion.records import group_record, replica_record_of, write_record
from hasys.lease.policy_change import PolicyRecord
from hasys.model.coded_messages import msg
from hasys.model.database_replica_record import (
    Begin,
    Cede,
    Change,
    Claim,
    Lead,
    Pair,
    Replace,
    ReplicaRecord,
    Seal,
    apply_change,
    check_generation,
)
from hasys.model.errors import NotFound, Refused
from hasys.store.cluster_policy import OWNED_KINDS
from hasys.store.state_machine import ClusterStateMachine
from hasys.v1 import api_pb2, store_pb2
from hasys.v1 import objects_pb2 as pb


def plan_record_change(
    request: api_pb2.ChangeCopiesRequest, machine: ClusterStateMachine
) -> tuple[store_pb2.Mutation, pb.Copies]:
    """Return the store mutation that changes which database replicas may take over, and the resulting record.

    Raise ``Refused`` if the change is not allowed.
    """
    stored = machine.get(Ref("Group", "", request.group))
    database = machine.get(Ref("PostgreSQL", request.group, request.name))
    volume = machine.get(Ref("ReplicatedVolume", request.group, request.name))
    if stored is None or (database is None and volume is None):
        raise database_not_found(request)
    record = group_record(stored.group.status)
    first = database.postgresql.spec.first_copy if database is not None else ""
    refusal = explain_not_assigned(stored.group, request.node, request.epoch)
    if refusal and not (volume is not None and _is_drop_during_stop(request, stored.group.status.assignment)):
        raise Refused(refusal)
    replica_record, change = record.copies.get(request.name, ReplicaRecord()), _change_from_request(request)
    if not replica_record.primary and first not in ("", request.node):
        raise Refused(
            msg(
                "api.wrong_first_replica",
                t"the first replica is the one on {first}, not on {request.node} (spec.initialPrimary)",
            )
        )
    if volume is not None:
        replica_record = replica_record.for_volume(volume.replicated_volume.metadata.uid)
    updated = apply_change(replica_record, change, request.node, request.epoch, request.generation)
    new = pb.Object()
    new.CopyFrom(stored)
    write_record(replace(record, copies={**record.copies, request.name: updated}), new, now())
    mutation = store_pb2.Mutation(put_status=new, expect_version=stored.group.metadata.resource_version)
    return mutation, new.group.status.copies[request.name]


def _is_drop_during_stop(request: api_pb2.ChangeCopiesRequest, assignment: pb.Assignment) -> bool:
    """Return whether the node that is stopping the group in order only drops its peer.

    The last writes to a volume wait for that. It is safe because the next node mounts the volume only after its own
    change of the record, which then fails. If that change comes first, the record refuses this one.
    """
    is_stopping = (assignment.previous_node, assignment.previous_epoch) == (request.node, request.epoch)
    is_drop = request.HasField("pair") and not request.pair.partner and not request.pair.standbys
    return is_stopping and not assignment.revoked and is_drop


def plan_record_replacement(
    request: api_pb2.ChangeCopiesRequest, machine: ClusterStateMachine, policy: PolicyRecord
) -> tuple[store_pb2.Mutation, pb.Copies]:
    """Return the mutation that stores a record on which the agents of a two-node cluster have decided, and that record.

    Raise ``Refused`` if the stored record has changed since it was read.
    """
    has_own_copy = policy.mode.may_have_tokens and not policy.excludes(request.node)
    if not has_own_copy:
        raise Refused(msg("api.unknown_change", "the request contains no change that this version supports"))
    stored = machine.get(Ref("Group", "", request.group))
    if stored is None or all(machine.get(Ref(kind, request.group, request.name)) is None for kind in OWNED_KINDS):
        raise database_not_found(request)
    record = group_record(stored.group.status)
    generation = record.copies.get(request.name, ReplicaRecord()).generation
    check_generation(generation, request.generation)
    updated = replace(replica_record_of(request.put), generation=max(request.put.generation, generation + 1))
    new = pb.Object()
    new.CopyFrom(stored)
    write_record(replace(record, copies={**record.copies, request.name: updated}), new, now())
    mutation = store_pb2.Mutation(put_status=new, expect_version=stored.group.metadata.resource_version)
    return mutation, new.group.status.copies[request.name]


def database_not_found(request: api_pb2.ChangeCopiesRequest) -> NotFound:
    """Return the error for a request that names a database which does not exist."""
    return NotFound(
        msg(
            "api.member_object_not_found",
            "{kind} {name!r} does not exist in group {group!r}",
            kind="PostgreSQL",
            name=request.name[:80],
            group=request.group[:80],
        )
    )


def _change_from_request(request: api_pb2.ChangeCopiesRequest) -> Change:
    match request.WhichOneof("change"):
        case "begin":
            return Begin(request.begin.known)
        case "lead":
            return Lead(request.lead.number, request.lead.system, request.lead.floor)
        case "replace":
            return Replace(request.replace.system, request.replace.known)
        case "pair":
            return Pair(
                request.pair.partner, request.pair.floor, tuple(request.pair.standbys), request.pair.acknowledgements
            )
        case "cede":
            return Cede(request.cede.successor)
        case "seal":
            return Seal()
        case "claim":
            return Claim()
    raise Refused(msg("api.unknown_change", "the request contains no change that this version supports"))
