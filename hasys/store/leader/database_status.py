"""Build the status of a PostgreSQL database from its replica record and the reports of its nodes."""

from hasys.api.schema.postgresql_replication import max_lag_seconds
from hasys.api.schema.prose_fields import get_prose, set_prose
from hasys.api.schema.protobuf_time_conversion import duration
from hasys.conversion.records import replica_record_of
from hasys.model.cluster_view import ClusterView
from hasys.placement import database_eligibility
from hasys.placement.node_conditions import condition_of
from hasys.v1 import api_pb2 as api
from hasys.v1 import objects_pb2 as pb


def database_view(group: pb.Group, database: pb.PostgreSQL, view: ClusterView | None) -> api.DatabaseView:
    """Return the status of a database. The report of a node that may be down is replaced by the state ``Unknown``."""
    record = replica_record_of(group.status.copies.get(database.metadata.name, pb.Copies()))
    reports = {node: report for node, report in database.status.copies.items() if _is_reachable(node, view)}
    primary = reports.get(record.primary, pb.CopyStatus())
    result = api.DatabaseView(
        primary=record.primary,
        timeline=record.line,
        previous_cluster=record.version_change.previous_cluster if record.version_change else "",
        replication=pb.PostgreSQLSpec.Replication.Name(database.spec.replication),
        synchronous_standbys=record.standby_set.names if record.standby_set.is_synchronous else (),
        acknowledgements=record.standby_set.acknowledgements,
    )
    if database.spec.replication == pb.PostgreSQLSpec.Asynchronous:
        result.max_lag.CopyFrom(duration(max_lag_seconds(database.spec)))
    for node in sorted(candidate.name for candidate in group.spec.nodes):
        replica = result.replicas.add(node=node, state="Unknown")
        if (report := reports.get(node)) is not None:
            replica.state = report.state
            replica.can_take_over = (
                node in record.standby_set.names
                and report.state != "Broken"
                and view is not None
                and group.metadata.name in view.groups
                and not database_eligibility.find_obstacle(node, view.groups[group.metadata.name], view)
            )
            # A standby cannot know that its primary was stopped on purpose, and reports that it does not respond.
            if not (group.status.assignment.stopped and report.state in ("InStep", "Following")):
                set_prose(replica, message=get_prose(report, "message"))
            replica.details.CopyFrom(report.postgresql)
        if node in primary.postgresql.standbys:
            replica.lag.CopyFrom(primary.postgresql.standbys[node])
    return result


def add_local_database_view(row: api.ResourceView, group: pb.Group, obj: pb.Object, node: str) -> None:
    """If ``obj`` is a database, add its status as ``node`` knows it without a leader."""
    if not obj.HasField("postgresql"):
        return
    database = obj.postgresql
    view, report = database_view(group, database, None), database.status.copies.get(node)
    for replica in view.replicas:
        if report is not None and replica.node == node:
            replica.state = report.state
            replica.details.CopyFrom(report.postgresql)
            set_prose(replica, message=get_prose(report, "message"))
            if report.state == "Primary":  # The stored record dates from the last contact.
                view.primary, view.timeline, view.acknowledgements = node, report.postgresql.timeline, 0
                view.ClearField("synchronous_standbys")
    row.database.CopyFrom(view)


def _is_reachable(node: str, view: ClusterView | None) -> bool:
    return view is not None and node in view.nodes and not condition_of(view.nodes[node], view).is_lost
