"""Check the databases and volumes of a group before an operator overrides the quorum."""

from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path

from hasys.config import NodeConfig
from hasys.conversion.records import replica_record_of
from hasys.model.coded_messages import msg
from hasys.model.database_replica_record import ReplicaRecord
from hasys.model.errors import HasysError, Refused
from hasys.reconciler.cluster import persistent_object_cache
from hasys.reconciler.replicas import two_node_record_file
from hasys.resources.postgresql.control_data import is_data_incomplete
from hasys.resources.postgresql.local_instance_discovery import find_cluster
from hasys.v1 import objects_pb2 as pb


def check_can_be_promoted(config: NodeConfig, group: str) -> None:
    """Raise ``Refused`` if the group has a database that cannot become the primary without a majority.

    A promotion changes the replica record. Only under a two-node policy can a node do that without the store.
    """
    objects = [] if config.policy else persistent_object_cache.read_objects(config)
    if any(obj.postgresql.metadata.group == group for obj in objects):
        raise Refused(
            msg(
                "local_override.database_needs_majority",
                t"{group} has a replicated PostgreSQL database, which cannot be promoted without a majority; "
                t"start another member, or run 'hasys recover'",
            )
        )


def check_in_sync(config: NodeConfig, group: str) -> None:
    """Raise ``Refused`` if this node knows that its replica of one of the group's databases or volumes lacks writes."""
    for record in _read_records(config, group).values():
        if not record.can_serve(config.name):
            raise Refused(
                msg(
                    "local_override.database_outdated",
                    "the replica on {node} is not in sync; start {primary}, or give up the writes that only "
                    "{primary} has with 'hasys failover {group} --force --accept-loss --to {node}'",
                    node=config.name,
                    primary=record.primary,
                    group=group,
                )
            )


def has_incomplete_data(config: NodeConfig, group: pb.Group, objects: Sequence[pb.Object]) -> bool:
    """Return whether an interrupted clone or rewind keeps one of the group's databases from starting here."""
    for database in (obj.postgresql for obj in objects if obj.postgresql.metadata.group == group.metadata.name):
        record = replica_record_of(group.status.copies.get(database.metadata.name, pb.Copies()))
        with suppress(HasysError, OSError):  # A failed inspection must not block the recovery.
            if is_data_incomplete(find_cluster(database.spec.cluster), record, config.name):
                return True
    return False


def end_wait_for_handover(config: NodeConfig, group: str) -> bool:
    """Let the databases and volumes of a group that this node already holds start without their handover.

    Return whether one was waiting, which happens if the other node failed in the middle of a move.
    """
    waiting = [path for path, record in _read_records(config, group).items() if record.owner != config.name]
    for path in waiting:
        two_node_record_file.override_marker(path).touch(mode=0o600)
    return bool(waiting)


def _read_records(config: NodeConfig, group: str) -> dict[Path, ReplicaRecord]:
    """Return this node's copies of the group's replica records, by their files."""
    objects = persistent_object_cache.read_objects(config) if config.policy else []
    records = {}
    for resource in two_node_record_file.list_resources(objects):
        path = two_node_record_file.record_path(config.data_dir, resource)
        # The record of a volume is not always owned, and then nothing waits for a handover.
        if resource.metadata.group == group and (isinstance(resource, pb.PostgreSQL) or path.exists()):
            records[path] = two_node_record_file.read(path).record
    return records
