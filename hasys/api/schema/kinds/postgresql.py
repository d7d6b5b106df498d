"""The PostgreSQL kind: a database with a streaming replica on each node of its group."""

import re
from collections.abc import Iterator
from typing import TYPE_CHECKING

from hasys.api.schema.kinds.base import Column, Ref, ResourceKind, RestartRole
from hasys.api.schema.postgresql_replication import check_replication, complete_replication
from hasys.model.coded_messages import msg
from hasys.model.data_holders import DataHolders, of_replica_record
from hasys.v1 import objects_pb2 as pb

if TYPE_CHECKING:
    from hasys.api.schema.field_rules import Problem
    from hasys.api.schema.post_apply_state_checks import PendingState

_STANZA = re.compile(r"[A-Za-z0-9][A-Za-z0-9_.-]*")
_TIME_OF_DAY = re.compile(r"([01][0-9]|2[0-3]):[0-5][0-9]")
_PLAIN_PATH = re.compile(r"(/[^/\x00-\x1f\x7f]+)+")
"""A path that pgBackRest accepts, and that fits on one line of PostgreSQL's configuration."""
_MIN_BACKUP_INTERVAL_SECONDS = 60


def _check_backup_spec(spec: pb.PostgreSQLSpec) -> Iterator[tuple[str, str]]:
    """Yield the path of each invalid field of ``spec.backup``, and what is wrong with it."""
    backup = spec.backup
    if backup.stanza and not _STANZA.fullmatch(backup.stanza):
        yield (
            "spec.backup.stanza",
            msg("postgresql_backup.invalid_stanza", "is not a valid stanza: use letters, digits, '.', '_' and '-'"),
        )
    if backup.start_at and not _TIME_OF_DAY.fullmatch(backup.start_at):
        yield (
            "spec.backup.startAt",
            msg("postgresql_backup.invalid_time", "is not a time of day: use HH:MM in quotes, such as '02:00'"),
        )
    for name, path in (("repository", backup.repository), ("config", backup.config)):
        if path.startswith("/") and not _PLAIN_PATH.fullmatch(path):
            yield (
                f"spec.backup.{name}",
                msg("postgresql_backup.invalid_path", "must not end with '/' or contain '//' or control characters"),
            )
    for name, interval in (("fullEvery", backup.full_every), ("differentialEvery", backup.differential_every)):
        if interval.ToNanoseconds() > 0 and interval.seconds < _MIN_BACKUP_INTERVAL_SECONDS:
            yield f"spec.backup.{name}", msg("postgresql_backup.interval_too_short", "must be 0s or at least 1m")


def _check_against_state(ref: Ref, database: pb.PostgreSQL, state: PendingState) -> Iterator[Problem]:
    """Check that only one group opens a node's replica of the database for writing."""
    yield from state.check_node_in_group(ref, database.spec.first_copy, "spec.firstCopy")
    yield from state.check_no_conflicting_claims(ref, database)


def _check_spec(database: pb.PostgreSQL) -> Iterator[Problem]:
    yield from _check_backup_spec(database.spec)
    yield from check_replication(database.spec)
    checks = database.spec.patroni_checks
    if (checks.key_file or checks.client_ca_file) and not checks.certificate_file:
        yield (
            "spec.patroniChecks.certificateFile",
            msg("validation.patroni_checks_certificate", "is required with keyFile and clientCaFile"),
        )


def stanza_key(backup: pb.PostgreSQLBackup) -> str:
    """Return the entry of ``spec.readOnlyStanzas`` for these settings. It is stored, so its form must not change."""
    place = backup.repository or backup.config
    return f"{place}:{backup.stanza}" if place else backup.stanza


def _complete_read_only(spec: pb.PostgreSQLSpec, stored: pb.PostgreSQLSpec) -> None:
    """Fill in ``backup.readOnly`` and ``readOnlyStanzas`` of an applied spec.

    Stanzas that it only reads are remembered, so that production's manifest cannot make a copy write to one.
    """
    # The applied list may come from another cluster, and must never stop the backups of this one.
    stanzas = set(stored.read_only_stanzas)
    if spec.HasField("backup"):
        backup, key = spec.backup, stanza_key(spec.backup)
        if not backup.HasField("read_only"):
            backup.read_only = stored.backup.read_only or key in stanzas
        if backup.read_only:
            stanzas.add(key)
        else:
            stanzas.discard(key)
            backup.ClearField("read_only")  # In an exported manifest, false would make a copy take the stanza over.
    spec.read_only_stanzas[:] = sorted(stanzas)


def _complete_spec(database: pb.PostgreSQL, stored: pb.PostgreSQL | None) -> None:
    complete_replication(database, stored)
    _complete_read_only(database.spec, pb.PostgreSQLSpec() if stored is None else stored.spec)


def _format_replicas(database: pb.PostgreSQL) -> str:
    return " ".join(f"{node}:{replica.state}" for node, replica in sorted(database.status.copies.items()))


def _read_holders(group: pb.Group, database: pb.PostgreSQL) -> DataHolders:
    return of_replica_record(group.status.copies.get(database.metadata.name, pb.Copies()))


REPLICA_STATES = (
    "Stopped", "Crashed", "Copying", "Rewinding", "Starting", "Following", "InStep", "Promoting", "Primary", "Broken",
)  # fmt: skip

KIND = ResourceKind[pb.PostgreSQL](
    name="PostgreSQL",
    field="postgresql",
    plural="postgresqls",
    aliases=("pg", "postgres"),
    message=pb.PostgreSQL,
    complete_spec=_complete_spec,
    is_backed_up=lambda database: database.spec.HasField("backup") and not database.spec.backup.read_only,
    credential_files=lambda database: (
        database.spec.patroni_checks.certificate_file,
        database.spec.patroni_checks.key_file,
        database.spec.patroni_checks.client_ca_file,
    ),
    check_spec=_check_spec,
    check_in_state=_check_against_state,
    farm_obstacle=msg("validation.farm_postgresql", "a database has only one primary"),
    claims=lambda database: {"cluster": database.spec.cluster},
    has_replicas=True,
    replica_states=REPLICA_STATES,
    has_owned_record=True,
    read_holders=_read_holders,
    can_freeze=lambda resource: True,
    editable=("alone", "restart"),
    restart_role=lambda resource: RestartRole.PROGRAM,
    columns=(Column("CLUSTER", lambda database: database.spec.cluster),),
    status_columns=(Column("COPIES", _format_replicas),),
    needs_software=True,
)
