"""Turn a node's request to change the major version of a database into mutations.

The replica record, ``spec.cluster`` and the parameter of the module change in one transaction. This is the only way to
change ``spec.cluster``, which is immutable for users.
"""

from dataclasses import replace

from hasys.api.schema import field_rules
from hasys.api.schema.kinds import Ref, copy_object
from hasys.api.schema.protobuf_time_conversion import now
from hasys.api.server.replica_record_updates import database_not_found
from hasys.conversion.records import group_record, write_record
from hasys.model import major_version_change
from hasys.model.coded_messages import msg
from hasys.model.database_replica_record import ReplicaRecord
from hasys.model.errors import Refused
from hasys.model.major_version_change import Rollback, Upgrade
from hasys.store.state_machine import ClusterStateMachine
from hasys.v1 import api_pb2, store_pb2
from hasys.v1 import objects_pb2 as pb

MODULE_PARAMETER = "cluster"
"""The parameter of the module ``postgresql`` from which it renders ``spec.cluster``."""


def is_version_change(request: api_pb2.ChangeCopiesRequest) -> bool:
    return request.WhichOneof("change") in ("upgrade", "rollback", "finish")


def plan_version_change(
    request: api_pb2.ChangeCopiesRequest, machine: ClusterStateMachine
) -> tuple[list[store_pb2.Mutation], pb.Copies]:
    """Return the mutations and the resulting record. Raise ``Refused`` if the change is not allowed."""
    group = machine.get(Ref("Group", "", request.group))
    database = machine.get(Ref("PostgreSQL", request.group, request.name))
    if group is None or database is None:
        raise database_not_found(request)
    record, old_cluster = group_record(group.group.status), database.postgresql.spec.cluster
    updated = _apply(request, group.group, record.copies.get(request.name, ReplicaRecord()), old_cluster)
    new_group = copy_object(group)
    write_record(replace(record, copies={**record.copies, request.name: updated}), new_group, now())
    mutations = [store_pb2.Mutation(put_status=new_group, expect_version=group.group.metadata.resource_version)]
    if updated.version_change is not None and (cluster := updated.version_change.cluster) != old_cluster:
        new_database = copy_object(database)
        new_database.postgresql.spec.cluster = cluster
        for path, problem in field_rules.check(new_database.postgresql.spec, "spec"):
            raise Refused(path + ": " + problem)
        version = database.postgresql.metadata.resource_version
        mutations.append(store_pb2.Mutation(put_spec=new_database, expect_version=version))
        if (answers := new_group.group.spec.module.answers).get(MODULE_PARAMETER) == old_cluster:
            answers[MODULE_PARAMETER] = cluster
            mutations.append(store_pb2.Mutation(put_spec=new_group))
    return mutations, new_group.group.status.copies[request.name]


def _apply(request: api_pb2.ChangeCopiesRequest, group: pb.Group, record: ReplicaRecord, cluster: str) -> ReplicaRecord:
    if request.generation != record.generation:
        raise Refused(
            msg(
                "replica_record.changed",
                "the replica record has changed: its generation is {generation}, not {expected}",
                generation=record.generation,
                expected=request.generation,
            )
        )
    assignment = group.status.assignment
    if request.HasField("rollback"):
        if assignment.node or not assignment.stopped:
            raise Refused(msg("major_upgrade.not_stopped", t"{request.group} must be stopped for a rollback"))
        return major_version_change.apply_rollback(record, Rollback(request.rollback.system), request.node)
    if (assignment.node, assignment.epoch) != (request.node, request.epoch):
        raise Refused(msg("major_upgrade.group_moved", t"{request.node} no longer runs {request.group}"))
    if request.HasField("finish"):
        return major_version_change.apply_finish(record)
    fields = request.upgrade
    upgrade = Upgrade(fields.cluster, fields.system, tuple(fields.holders), fields.floor)
    return major_version_change.apply_upgrade(record, upgrade, request.node, cluster)
