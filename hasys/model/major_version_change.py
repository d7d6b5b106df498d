"""The rules by which an upgrade or a rollback changes the replica record of a database.

Each major version has its own instance on every node. The change of the record is the only step that decides which of
them holds the database, so an upgrade that is interrupted before that step has changed nothing.

The field names, and the class names of the changes, match the protobuf schema and must not change.
"""

from dataclasses import dataclass, replace

from hasys.model.coded_messages import msg
from hasys.model.database_replica_record import MajorVersionChange, ReplicaRecord
from hasys.model.errors import Refused


@dataclass(frozen=True, slots=True)
class Upgrade:
    """A request to switch to the instance that ``pg_upgrade`` has filled from the stopped primary."""

    cluster: str
    system: str
    holders: tuple[str, ...]
    """The nodes whose old instance is intact and has all WAL up to the shutdown."""
    floor: int
    """The position of the old instance's shutdown checkpoint."""


@dataclass(frozen=True, slots=True)
class Rollback:
    """A request to switch back to the requesting node's instance of the previous version."""

    system: str
    """The system identifier that the node has read from that instance."""


@dataclass(frozen=True, slots=True)
class Finish:
    """A request to record that the instances of the previous version are deleted."""


VersionChangeRequest = Upgrade | Rollback | Finish


def apply_upgrade(record: ReplicaRecord, request: Upgrade, node: str, old_cluster: str) -> ReplicaRecord:
    """Return the record in which the new instance on ``node`` is the only authoritative replica. Raises ``Refused``."""
    if record.system == request.system:
        return record  # The response to the first request was lost.
    if record.primary != node:
        raise Refused(msg("major_upgrade.not_primary", t"the replica on {node} is not the primary"))
    if not request.holders:
        raise Refused(no_standby_message())
    generation = record.generation + 1
    change = MajorVersionChange(
        request.cluster, generation, old_cluster, record.system, record.line, request.floor, request.holders
    )
    # pg_upgrade starts again at timeline 1. The allocated numbers continue, so that the WAL archive never receives
    # two files of the same name.
    return ReplicaRecord(
        request.system, node, record.epoch, line=1, number=record.number, generation=generation, version_change=change
    )


def apply_rollback(record: ReplicaRecord, request: Rollback, node: str) -> ReplicaRecord:
    """Return the record in which the old instance on ``node`` is the only authoritative replica. Raises ``Refused``."""
    if (record.system, record.primary) == (request.system, node):
        return record  # The response to the first request was lost.
    change = record.version_change
    if change is None or node not in change.previous_nodes or request.system != change.previous_system:
        raise Refused(no_previous_data_message(node))
    generation = record.generation + 1
    return ReplicaRecord(
        change.previous_system,
        node,
        record.epoch,
        line=change.previous_timeline,
        number=record.number,
        floor=change.previous_floor,
        generation=generation,
        version_change=MajorVersionChange(change.previous_cluster, generation),
    )


def apply_finish(record: ReplicaRecord) -> ReplicaRecord:
    """Return the record that allows no rollback."""
    change = record.version_change
    if change is None or not change.previous_cluster:
        return record
    finished = MajorVersionChange(change.cluster, change.generation)
    return replace(record, version_change=finished, generation=record.generation + 1)


def no_standby_message() -> str:
    """Return the reason for refusing an upgrade with hard links that would leave no way to roll back."""
    return msg(
        "major_upgrade.no_standby",
        "no standby has all data for a rollback; wait until the group is redundant, or use --copy",
    )


def no_previous_data_message(node: str) -> str:
    """Return the reason for refusing a rollback on a node."""
    return msg("major_upgrade.no_previous_data", t"{node} has no complete data of the previous version")
