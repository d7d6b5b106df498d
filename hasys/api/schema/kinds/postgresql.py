"""The PostgreSQL kind: a database with a streaming replica on each node of its group."""

from __future__ import annotations

from collections.abc import Iterator
from typing import TYPE_CHECKING

from hasys.api.schema.kinds.base import Column, Ref, ResourceKind
from hasys.api.schema.postgresql_backup_validation import check_backup_spec
from hasys.api.schema.postgresql_replication import check_replication, complete_replication, has_replication_settings
from hasys.api.schema.postgresql_stanzas import complete_read_only
from hasys.model import cluster_level
from hasys.model.coded_messages import msg
from hasys.v1 import objects_pb2 as pb

if TYPE_CHECKING:
    from hasys.api.schema.field_rules import Problem
    from hasys.api.schema.post_apply_state_checks import PendingState


def _check_against_state(ref: Ref, database: pb.PostgreSQL, state: PendingState) -> Iterator[Problem]:
    """Check that only one group opens a node's replica of the database for writing."""
    yield from state.check_node_in_group(ref, database.spec.first_copy, "spec.firstCopy")
    yield from state.check_no_conflicting_claims(ref, database)


def _check_spec(database: pb.PostgreSQL) -> Iterator[Problem]:
    yield from check_backup_spec(database.spec)
    yield from check_replication(database.spec)
    checks = database.spec.patroni_checks
    if (checks.key_file or checks.client_ca_file) and not checks.certificate_file:
        yield (
            "spec.patroniChecks.certificateFile",
            msg("validation.patroni_checks_certificate", "is required with keyFile and clientCaFile"),
        )


def _complete_spec(database: pb.PostgreSQL, stored: pb.PostgreSQL | None, level: int) -> None:
    complete_replication(database, stored, level)
    complete_read_only(database.spec, pb.PostgreSQLSpec() if stored is None else stored.spec)


def _required_cluster_level(database: pb.PostgreSQL) -> tuple[str, int] | None:
    if database.spec.backup.HasField("read_only"):
        feature = msg("feature.postgresql_read_only_backup", "using the backups of another group")
        return feature, cluster_level.POSTGRESQL_COPIES
    if database.spec.HasField("patroni_checks"):
        return msg("feature.patroni_checks", "the health checks of Patroni"), cluster_level.MIGRATION_LEVEL
    if database.spec.shared_config:
        feature = msg("feature.postgresql_shared_config", "a shared PostgreSQL configuration")
        return feature, cluster_level.POSTGRESQL_OPERATIONS
    if database.spec.HasField("backup"):
        return msg("feature.postgresql_backup", "a PostgreSQL backup"), cluster_level.POSTGRESQL_OPERATIONS
    if has_replication_settings(database.spec):
        return msg(
            "feature.postgresql_replication", "a PostgreSQL replication mode"
        ), cluster_level.POSTGRESQL_OPERATIONS
    return None


def _format_replicas(database: pb.PostgreSQL) -> str:
    return " ".join(f"{node}:{replica.state}" for node, replica in sorted(database.status.copies.items()))


KIND = ResourceKind[pb.PostgreSQL](
    name="PostgreSQL",
    field="postgresql",
    plural="postgresqls",
    aliases=("pg", "postgres"),
    message=pb.PostgreSQL,
    level=4,
    feature_level=_required_cluster_level,
    complete_spec=_complete_spec,
    check_spec=_check_spec,
    check_in_state=_check_against_state,
    farm_obstacle=msg("validation.farm_postgresql", "a database has only one primary"),
    claims=lambda database: {"cluster": database.spec.cluster},
    has_replicas=True,
    editable=("alone", "restart"),
    columns=(Column("CLUSTER", lambda database: database.spec.cluster),),
    status_columns=(Column("COPIES", _format_replicas),),
)
