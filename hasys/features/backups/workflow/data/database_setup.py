"""Let the pgBackRest backups of a group's databases follow the group's backup settings."""

import math
from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING

from hasys.api.schema.field_rules import fill_defaults
from hasys.api.schema.node_steps import backup_setup_steps as steps
from hasys.features.backups.database_location import locate, uses_group_repository
from hasys.features.backups.workflow.data.access import Dialog
from hasys.features.backups.workflow.data.group_data import GroupData
from hasys.model.coded_messages import msg
from hasys.util.waiting import Attempts
from hasys.v1 import objects_pb2 as pb
from hasys.workflows.node_calls import call_step
from hasys.workflows.postgresql.backup import has_stanza, set_up_backups
from hasys.workflows.postgresql.restart import restart_pending
from hasys.workflows.postgresql.settings import Servers

if TYPE_CHECKING:
    from hasys.api.client import Client

_MAX_FULL_BACKUPS = 9999
_SETTINGS_TIMEOUT_SECONDS = 20.0


def select_databases(data: GroupData, repository: str) -> dict[str, pb.PostgreSQL]:
    """Return the databases that will use the repository. One that was set up separately keeps its own settings."""
    if locate(repository, data.name) is None:
        return {}
    return {
        name: item
        for name, item in data.databases.items()
        if not item.spec.HasField("backup")
        or any(uses_group_repository(item.spec.backup, own, data.name) for own in (repository, data.spec.repository))
    }


def count_full_backups(spec: pb.GroupBackup, database: pb.PostgreSQLBackup) -> int:
    """Return the ``keepFull`` with which every moment of the group's retention time can be restored."""
    if spec.append_only or not database.full_every.seconds:
        return 0
    return min(math.ceil(spec.keep.seconds / database.full_every.seconds) + 1, _MAX_FULL_BACKUPS)


async def set_up_databases(
    cluster: Client,
    data: GroupData,
    spec: pb.GroupBackup,
    databases: Mapping[str, pb.PostgreSQL],
    nodes: Sequence[str],
    dialog: Dialog,
) -> None:
    """``nodes`` are those that can use the repository. The user has been warned about the group's others."""
    has_new_retention = (spec.keep, spec.append_only) != (data.spec.keep, data.spec.append_only)
    for name, database in databases.items():
        wanted = pb.PostgreSQLBackup(stanza=name.replace("/", "."))
        wanted.MergeFrom(database.spec.backup)
        if not uses_group_repository(wanted, spec.repository, data.name):
            wanted.repository, wanted.config = locate(spec.repository, data.name) or ("", "")
        fill_defaults(wanted)
        if not database.spec.HasField("backup") or (data.spec.repository and has_new_retention):
            wanted.keep_full = count_full_backups(spec, wanted)
        if wanted.repository:
            await call_step(cluster, nodes[0], steps.prepare_database(spec.secrets, database.spec.cluster, ""))
            plain = pb.PostgreSQLBackup(stanza=wanted.stanza, repository=wanted.repository)
            # pgBackRest cannot add encrypted files to a stanza that is not encrypted.
            if wanted.repository != database.spec.backup.repository and await has_stanza(cluster, name, plain):
                wanted.config = ""
        for node in nodes if wanted.config else ():
            write = steps.write_cipher if wanted.repository else steps.prepare_database
            await call_step(cluster, node, write(spec.secrets, database.spec.cluster, wanted.config))
        if not wanted.config:
            dialog.warn(
                msg(
                    "data_backup.stanza_unencrypted",
                    "the backups of PostgreSQL {name} in {path} were begun without encryption, and stay so; to encrypt "
                    "them, choose a new directory with --repository",
                    name=name,
                    path=wanted.repository,
                )
            )

        def change(settings: pb.PostgreSQLBackup, wanted: pb.PostgreSQLBackup = wanted) -> None:
            settings.CopyFrom(wanted)

        force = len(nodes) < len(data.list_reachable_nodes())
        result = await set_up_backups(cluster, name, change, dialog.warn, force=force)
        question = msg(
            "data_backup.confirm_restart",
            t"Backups of {name} need one restart of PostgreSQL, which closes all connections. Restart it now?",
        )
        if result.needs_restart and not result.spec.read_only and dialog.confirm(question):
            await _restart(cluster, name, dialog)


async def _restart(cluster: Client, name: str, dialog: Dialog) -> None:
    async for _ in Attempts(_SETTINGS_TIMEOUT_SECONDS, 0.5):  # Each agent first has to write the new settings.
        servers = await Servers.find(cluster, name)
        if all(
            item.details.config.pending_restart for item in servers.view.replicas if item.node in servers.select("")
        ):
            break
    await restart_pending(cluster, name, dialog.report)
