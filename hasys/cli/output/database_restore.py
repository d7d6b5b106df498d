"""The lines that show an unfinished restore of a PostgreSQL database."""

from collections.abc import Iterator

from hasys.cli.output.printing import make_time_formatter
from hasys.model.coded_messages import msg
from hasys.v1 import api_pb2 as api
from hasys.v1 import objects_pb2 as pb


def describe_restores(database: api.DatabaseView) -> Iterator[str]:
    """Describe the restore on each node that has one."""
    for replica in database.replicas:
        if replica.details.HasField("restore"):
            yield describe_restore(replica.node, replica.details.restore)


def describe_restore(node: str, status: pb.PostgreSQLRestore) -> str:
    """Describe the state of the restore on one node."""
    label = status.backup
    if status.state == "Restoring":
        return msg("database_restore.restoring", t"Restore on {node}: copying backup {label}")
    if status.state == "Replaying":
        return msg(
            "database_restore.replaying",
            "Restore on {node}: replaying WAL after backup {label}; last commit: {time}",
            node=node,
            label=label,
            time=make_time_formatter()(status.replayed) if status.HasField("replayed") else "-",
        )
    if status.state == "Prepared":
        return msg(
            "database_restore.prepared",
            t"Restore on {node}: backup {label} is recovered; repeat 'hasys postgresql restore', or add --cancel",
        )
    return msg(
        "database_restore.committed",
        t"Restore on {node}: backup {label} replaces the database when the group starts there",
    )
