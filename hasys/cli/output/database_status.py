"""The summary and the table of replicas that show the status of a PostgreSQL database."""

from collections.abc import Iterator, Sequence

from rich.console import RenderableType
from rich.text import Text

from hasys.api.schema.prose_fields import get_prose
from hasys.api.schema.protobuf_time_conversion import format_duration
from hasys.cli.output.database_backups import describe_backups
from hasys.cli.output.database_config import describe_configuration
from hasys.cli.output.database_restore import describe_restores
from hasys.cli.output.database_slots import describe_slots
from hasys.cli.output.printing import make_table, make_time_formatter
from hasys.cli.output_translation import translate
from hasys.model.coded_messages import join_texts, msg
from hasys.model.data_rate_and_size_units import format_bytes
from hasys.v1 import api_pb2 as api
from hasys.v1 import objects_pb2 as pb

COLUMNS = ("NODE", "STATE", "CAN TAKE OVER", "TIMELINE", "LAG", "REPLAY LAG", "VERSION", "MESSAGE")


def render_database(group: api.GroupView, resource: api.ResourceView) -> list[RenderableType]:
    """Return the heading, the table of replicas and the summary lines of one database."""
    database, name = resource.database, database_argument(group, resource)
    heading = msg("database_status.heading", "PostgreSQL {group}/{name}", group=group.name, name=resource.name)
    lines = (
        *_describe_replication(database),
        *_describe_archive(database),
        *describe_backups(database),
        *describe_configuration(name, database),
        *describe_slots(name, database),
        *describe_restores(database),
        *_describe_upgrade(name, database),
    )
    return [
        Text(translate(heading), style="bold"),
        make_table(COLUMNS, map(_replica_row, database.replicas)),
        *(Text(translate(line)) for line in lines),
    ]


def database_argument(group: api.GroupView, resource: api.ResourceView) -> str:
    """Return the shortest name by which a ``hasys postgresql`` command finds a database."""
    is_only = sum(other.kind == resource.kind for other in group.resources) == 1
    return group.name if is_only else f"{group.name}/{resource.name}"


def summarize_database(database: api.DatabaseView) -> list[str]:
    """Return the short facts about a database that ``hasys status`` shows. There are none unless it has a primary."""
    primary = next((replica for replica in database.replicas if replica.state == "Primary"), None)
    if primary is None:
        return []
    facts = [msg("database_status.timeline", t"timeline {database.timeline}")]
    if database.replication != "Synchronous":
        facts.append(database.replication)
    if lags := [f"{r.node} {_format_lag(r.lag)}" for r in database.replicas if r.HasField("lag")]:
        facts.append(msg("database_status.lag", "lag {lags}", lags=", ".join(lags)))
    if (state := primary.details.archiver.state) not in ("", "Off"):
        facts.append(msg("database_status.archive_state", t"archive {state}"))
    return facts


def _format_lag(lag: pb.PostgreSQLLag) -> str:
    return format_bytes(lag.flush_bytes) + (f" ({format_duration(lag.time)})" if lag.time.seconds else "")


def _replica_row(replica: api.DatabaseReplicaView) -> Sequence[str]:
    has_lag = replica.HasField("lag")
    return (
        replica.node,
        replica.state,
        "-" if replica.state == "Primary" else "yes" if replica.can_take_over else "no",
        str(replica.details.timeline or "-"),
        _format_lag(replica.lag) if has_lag else "-",
        format_bytes(replica.lag.replay_bytes) if has_lag else "-",
        replica.details.version or "-",
        get_prose(replica, "message"),
    )


def _describe_replication(database: api.DatabaseView) -> Iterator[str]:
    names = ", ".join(database.synchronous_standbys)
    if not any(replica.state == "Primary" for replica in database.replicas):
        state = msg("database_status.no_primary", "no primary is running")
    elif len(database.synchronous_standbys) > 1:
        state = msg(
            "database_status.waits_for_quorum",
            "commits wait for {count} of {names}",
            count=database.acknowledgements,
            names=names,
        )
    elif names:
        state = msg("database_status.waits_for_standby", "commits wait for {node}", node=names)
    elif database.HasField("max_lag"):
        state = msg(
            "database_status.max_lag",
            "a standby may take over if it is at most {duration} behind",
            duration=format_duration(database.max_lag),
        )
    else:
        state = msg("database_status.no_standby", "there is no synchronous standby now")
    mode = translate(database.replication)
    yield msg("database_status.replication", t"Replication: {mode}; {state}")


def _describe_archive(database: api.DatabaseView) -> Iterator[str]:
    """Describe the archiver of each server that archives, or say that the primary does not."""
    for replica in database.replicas:
        archiver = replica.details.archiver
        if archiver.state == "Off" and replica.state == "Primary":
            yield msg("database_status.archive_off", "WAL archive: off")
        elif archiver.state not in ("", "Off"):
            parts = [archiver.state]
            if archiver.last_wal:
                time = make_time_formatter()(archiver.last_time)
                parts.append(
                    msg("database_status.archive_last", "last file {file} at {time}", file=archiver.last_wal, time=time)
                )
            if archiver.pending:
                parts.append(msg("database_status.archive_pending", "files waiting: {count}", count=archiver.pending))
            yield msg(
                "database_status.archive",
                "WAL archive on {node}: {state}",
                node=replica.node,
                state=join_texts(", ", [translate(part) for part in parts]),
            )


def _describe_upgrade(name: str, database: api.DatabaseView) -> Iterator[str]:
    if database.previous_cluster:
        yield msg(
            "database_status.upgrade_open",
            "Major upgrade: {old} is kept for a rollback until 'hasys postgresql upgrade {name} --finish'",
            name=name,
            old=database.previous_cluster,
        )
