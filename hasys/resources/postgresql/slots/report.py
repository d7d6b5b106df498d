"""Report the replication slots of a server to the store."""

from collections.abc import Sequence

from hasys.resources.postgresql.replica_context import ReplicaContext
from hasys.v1 import objects_pb2 as pb

REPORT_PART = "slots"
MAX_REPORTED = 64
"""The number of slots that a report lists, which keeps the stored status small."""


def publish(context: ReplicaContext, slots: Sequence[pb.PostgreSQLSlot]) -> None:
    """Report ``slots``. If there are too many, those with a problem take precedence."""
    ordered = sorted(slots, key=lambda slot: (not slot.problem, slot.name))
    context.details.set(REPORT_PART, pb.PostgreSQLReplica(slots=ordered[:MAX_REPORTED]))
