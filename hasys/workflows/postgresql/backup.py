"""Turn the pgBackRest backups of a database on and off, and request a backup."""

from collections.abc import Callable
from dataclasses import dataclass
from typing import TYPE_CHECKING

from hasys.api.schema.field_rules import fill_defaults
from hasys.api.schema.kinds.postgresql import stanza_key
from hasys.api.schema.node_steps import postgresql_steps
from hasys.model import postgresql_backup_actions as actions
from hasys.model.coded_messages import msg
from hasys.model.errors import NotFound, Refused, TimedOut
from hasys.v1 import api_pb2 as api
from hasys.v1 import objects_pb2 as pb
from hasys.workflows.node_calls import CallFailed, call_step
from hasys.workflows.postgresql.lookup import Database, find_database

if TYPE_CHECKING:
    from hasys.api.client import Client

DEFAULT_KEEP_FULL = 2
"""The number of full backups to keep in a new repository that has no configuration file."""


@dataclass(frozen=True, slots=True)
class SetupResult:
    """The outcome of :func:`set_up_backups`."""

    spec: pb.PostgreSQLBackup
    needs_restart: bool
    """Whether ``archive_mode`` is off on the running primary."""
    is_foreign: bool
    """Whether the stanza holds the backups of another database cluster."""


async def set_up_backups(
    cluster: Client,
    name: str,
    change: Callable[[pb.PostgreSQLBackup], None],
    warn: Callable[[str], None],
    *,
    replace_archiving: bool = False,
    force: bool = False,
    read_only: bool | None = None,
    requires_encryption: bool = False,
) -> SetupResult:
    """Set ``spec.backup`` of a database once its nodes have confirmed that they can use the repository.

    ``change`` modifies the present settings. With ``force``, a standby that cannot use the repository causes only a
    warning. If ``read_only`` is None, the group only reads a stanza that belongs to another one. With
    ``requires_encryption``, another directory needs a configuration file, unless it already has the stanza. Raise
    ``HasysError`` on failure, in which case the spec is unchanged.
    """
    database = await find_database(cluster, name)
    previous, spec = database.resource.spec.backup, pb.PostgreSQLBackup(stanza=database.group.metadata.name)
    spec.MergeFrom(previous)
    change(spec)
    fill_defaults(spec)
    await cluster.apply([_with_backup(database, spec)], dry_run=True)
    view, location = await fetch_database_view(cluster, database), _location(spec)
    primary = _running_primary(name, view)
    is_new_directory = spec.repository not in ("", previous.repository)
    if requires_encryption and is_new_directory and not spec.config and not await has_stanza(cluster, name, spec):
        raise Refused(
            msg(
                "postgresql_backup.unencrypted",
                "{path} has no readable stanza {stanza}, and a new one would not be encrypted; use 'hasys data backup "
                "{group} --repository DIRECTORY', add --config with a file that sets a cipher, or add --no-encryption",
                path=spec.repository,
                stanza=spec.stanza,
                group=database.group.metadata.name,
            )
        )
    prepare = postgresql_steps.backup_prepare(*database.key, location, replace_archiving, take_over=False)
    found = await call_step(cluster, primary, prepare)
    is_remembered = stanza_key(spec) in database.resource.spec.read_only_stanzas
    if read_only is None and location != _location(previous):
        read_only = is_remembered or _must_only_read(spec, found)
    elif read_only is None and found.get("is_copy") and not spec.read_only:
        raise Refused(actions.copy_message(name, spec.stanza))
    if read_only is not None and (is_remembered or read_only != spec.read_only):
        spec.read_only = read_only
    for replica in (replica for replica in view.replicas if replica.node != primary):
        if replica.state == "Unknown":
            warn(msg("postgresql_backup.node_not_checked", t"{replica.node} is down and was not checked"))
            continue
        try:
            await call_step(cluster, replica.node, postgresql_steps.backup_check(*database.key, location))
        except (Refused, TimedOut) as e:
            if not force and location != _location(previous):
                raise Refused(
                    msg(
                        "postgresql_backup.standby_check_failed",
                        "{error}; --force continues although {node} cannot archive",
                        error=e,
                        node=replica.node,
                    )
                ) from None
            warn(str(e))
    # Backups that hasys has not taken are deleted only at the administrator's request.
    is_new = not (previous.stanza or is_remembered or found["backups"] or found["is_foreign"])
    if is_new and spec.repository and not spec.config:
        spec.keep_full = DEFAULT_KEEP_FULL
        change(spec)  # The administrator's value takes precedence.
    if found.get("is_copy") and read_only is False:
        prepare = postgresql_steps.backup_prepare(*database.key, location, replace_archiving, take_over=True)
        await call_step(cluster, primary, prepare)
    await cluster.apply([_with_backup(await find_database(cluster, name), spec)])
    return SetupResult(spec, found["needs_restart"], found["is_foreign"])


async def has_stanza(cluster: Client, name: str, spec: pb.PostgreSQLBackup) -> bool:
    """Return whether the primary of a database can read an existing stanza with these settings."""
    database = await find_database(cluster, name)
    primary = _running_primary(name, await fetch_database_view(cluster, database))
    try:
        await call_step(cluster, primary, postgresql_steps.backup_check(*database.key, _location(spec)))
    except CallFailed as error:
        if not error.has_ended:
            raise
        return False
    return True


def _must_only_read(spec: pb.PostgreSQLBackup, found: actions.StanzaFacts) -> bool:
    """Return ``readOnly`` for a newly chosen stanza. Raise ``Refused`` if only the administrator can know."""
    if found["is_foreign"]:  # pgBackRest rejects this database's WAL until a restore.
        return True
    if found.get("has_other_writer") or found.get("is_copy"):
        raise Refused(
            msg(
                "postgresql_backup.other_writer",
                "another copy of this database has written to stanza {stanza}, and two writers would damage it; choose "
                "another --stanza, add --read-only, or add --take-over if that copy is gone for good",
                stanza=spec.stanza,
            )
        )
    return spec.read_only and bool(found["backups"])


async def make_read_only(cluster: Client, database: Database) -> None:
    """Set ``spec.backup.readOnly`` of a database. Raise ``HasysError`` on failure."""
    changed = _with_backup(database, database.resource.spec.backup)
    changed.postgresql.spec.backup.read_only = True
    await cluster.apply([changed])


async def turn_off_backups(cluster: Client, name: str) -> None:
    """Remove ``spec.backup`` of a database, if it is set. The repository stays as it is."""
    await cluster.apply([_with_backup(await find_database(cluster, name), None)])


async def run_backup(cluster: Client, name: str, backup_type: str, timeout: float) -> str:
    """Take a backup and return its label. Raise ``HasysError`` on failure."""
    database = await _find_database_with_backups(cluster, name)
    primary = _running_primary(name, await fetch_database_view(cluster, database))
    try:
        return await call_step(
            cluster, primary, postgresql_steps.backup_run(*database.key, backup_type), timeout=timeout
        )
    except TimedOut:
        raise TimedOut(
            msg(
                "postgresql_backup.continues",
                t"the backup has not finished yet; 'hasys postgresql backup list {name}' shows whether it is running",
            )
        ) from None


async def fetch_backup_status(cluster: Client, name: str) -> pb.PostgreSQLBackupStatus:
    """Return what the primary of a database reports about its backups. Raise ``HasysError`` on failure."""
    view = await fetch_database_view(cluster, await _find_database_with_backups(cluster, name))
    primary = _running_primary(name, view)
    return next(replica.details.backup for replica in view.replicas if replica.node == primary)


async def fetch_database_view(cluster: Client, database: Database) -> api.DatabaseView:
    """Return the status of a database."""
    metadata = database.resource.metadata
    for group in (await cluster.status()).groups:
        for resource in group.resources:
            if (group.name, resource.kind, resource.name) == (metadata.group, "PostgreSQL", metadata.name):
                return resource.database
    return api.DatabaseView()


async def _find_database_with_backups(cluster: Client, name: str) -> Database:
    database = await find_database(cluster, name)
    if not database.resource.spec.HasField("backup"):
        raise NotFound(
            msg(
                "postgresql_backup.not_set_up",
                t"{name} has no backups; turn them on with 'hasys postgresql backup setup {name}'",
            )
        )
    return database


def _running_primary(name: str, view: api.DatabaseView) -> str:
    if not any(r.node == view.primary and r.state in ("Primary", "Promoting") for r in view.replicas):
        raise Refused(msg("postgresql_backup.no_primary", t"{name} has no running primary; check 'hasys status'"))
    return view.primary


def _location(spec: pb.PostgreSQLBackup) -> actions.StanzaLocation:
    return {"stanza": spec.stanza, "repository": spec.repository, "config": spec.config}


def _with_backup(database: Database, spec: pb.PostgreSQLBackup | None) -> pb.Object:
    """Return the resource with other backup settings. It has no version, because its status keeps changing."""
    resource = pb.PostgreSQL(metadata=database.resource.metadata, spec=database.resource.spec)
    resource.metadata.resource_version = 0
    resource.spec.ClearField("backup")
    if spec is not None:
        resource.spec.backup.CopyFrom(spec)
    return pb.Object(postgresql=resource)
