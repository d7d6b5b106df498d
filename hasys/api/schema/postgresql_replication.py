"""The defaults and the rules of the replication settings of a PostgreSQL resource."""

from collections.abc import Iterable, Iterator
from typing import TYPE_CHECKING

from hasys.api.schema.protobuf_time_conversion import seconds
from hasys.model.coded_messages import msg
from hasys.v1 import objects_pb2 as pb

if TYPE_CHECKING:
    from hasys.api.schema.field_rules import Problem

DEFAULT_MAX_LAG_SECONDS = 10.0
"""The maximum lag of an asynchronous standby if the spec has none."""


def max_lag_seconds(spec: pb.PostgreSQLSpec) -> float:
    """Return how far an asynchronous standby may be behind and still take over."""
    return seconds(spec.max_lag) if spec.HasField("max_lag") else DEFAULT_MAX_LAG_SECONDS


def check_replication(spec: pb.PostgreSQLSpec) -> Iterator[Problem]:
    """Yield the contradictions between the replication settings."""
    is_asynchronous = spec.replication == pb.PostgreSQLSpec.Asynchronous
    if is_asynchronous and spec.alone == pb.PostgreSQLSpec.Wait:
        yield (
            "spec.alone",
            msg(
                "validation.asynchronous_cannot_wait",
                "must be Continue, because asynchronous commits wait for no standby",
            ),
        )
    if spec.HasField("max_lag") and not is_asynchronous:
        yield "spec.maxLag", msg("validation.max_lag_needs_asynchronous", "applies only to replication: Asynchronous")


def complete_replication(database: pb.PostgreSQL, stored: pb.PostgreSQL | None) -> None:
    """Make the remote replicas of a new database asynchronous, and keep the setting of an existing one.

    A database from an earlier version has no value, which means Fallback. Its guarantee must not weaken unasked.
    """
    if database.spec.HasField("remote_synchronous"):
        return
    if stored is None:
        database.spec.remote_synchronous = pb.PostgreSQLSpec.Never
    elif stored.spec.HasField("remote_synchronous"):
        database.spec.remote_synchronous = stored.spec.remote_synchronous


def keep_replication_settings(spec: pb.PostgreSQLSpec, stored: pb.PostgreSQLSpec) -> None:
    """Copy the replication settings that ``spec`` does not define from the stored spec."""
    spec.replication = spec.replication or stored.replication
    if stored.HasField("max_lag") and not spec.HasField("max_lag"):
        spec.max_lag.CopyFrom(stored.max_lag)
    if stored.HasField("remote_synchronous") and not spec.HasField("remote_synchronous"):
        spec.remote_synchronous = stored.remote_synchronous


def list_backup_settings(resources: Iterable[object]) -> list[pb.PostgreSQLBackup]:
    """Return the backup settings of the databases among resources of any kind."""
    return [resource.spec.backup for resource in resources if isinstance(resource, pb.PostgreSQL)]
