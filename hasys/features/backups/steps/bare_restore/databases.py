"""Restore the PostgreSQL databases of a lost group with pgBackRest, and resume their backups."""

import re
import secrets
from collections.abc import Iterable
from datetime import UTC, datetime

from hasys.api.client import Client
from hasys.features.backups.steps.kit.layout import SettingsFile
from hasys.model.coded_messages import concat, msg
from hasys.model.errors import HasysError
from hasys.model.message_codes import Code
from hasys.model.postgresql_backup_actions import read_only_message
from hasys.model.postgresql_restore import RecoveryTarget
from hasys.v1 import objects_pb2 as pb
from hasys.workflows.node_calls import CallFailed
from hasys.workflows.postgresql.backup import set_up_backups
from hasys.workflows.postgresql.lookup import find_database
from hasys.workflows.postgresql.restore import Restore, choose_node, list_reachable_nodes
from hasys.workflows.progress import ProgressCallback

_MAX_STANZA_LENGTH = 63
_STANZA_SUFFIX = re.compile(r"-restored-[0-9a-f]{6}$")


async def restore_database(cluster: Client, name: str, time: float | None, on_progress: ProgressCallback) -> None:
    """Replace the empty database with the last archived state up to ``time``. Raises ``HasysError``."""
    database = await find_database(cluster, name)
    node = choose_node(database, await list_reachable_nodes(cluster), "", accept_loss=False)
    job = Restore(database, node, RecoveryTarget(datetime.fromtimestamp(time, UTC).isoformat() if time else ""))
    on_progress(msg("bare_restore.restoring_database", t"restoring the database {name}"))
    try:
        prepared = await job.prepare(cluster)
    except CallFailed as error:
        if error.code != Code.TARGET_NOT_REACHED:
            raise
        job = Restore(database, node, RecoveryTarget())  # The whole archive is older than the target.
        prepared = await job.prepare(cluster)
    result = await job.install(cluster, prepared)
    last = result.last_commit or msg("cli_restore_database.no_commit", "before the backup")
    on_progress(msg("bare_restore.database_restored", "{name} is restored; last commit: {time}", name=name, time=last))


def _derive_stanza(old: str) -> str:
    suffix = f"-restored-{secrets.token_hex(3)}"
    return _STANZA_SUFFIX.sub("", old)[: _MAX_STANZA_LENGTH - len(suffix)] + suffix


async def resume_backups(
    cluster: Client, name: str, settings: Iterable[SettingsFile], on_progress: ProgressCallback, warn: ProgressCallback
) -> None:
    """Archive into a new stanza. Nothing proves that the old servers are gone, and two writers would damage theirs."""
    resource = (await find_database(cluster, name)).resource
    old = resource.spec.backup.stanza
    if not resource.spec.backup.read_only:  # An earlier run has done this.
        return
    if any(re.search(rf"^[ \t]*\[{re.escape(old)}[]:]", file.text, re.MULTILINE) for file in settings):
        warn(read_only_message(name, old))  # A new stanza would lack the settings of that section, such as its cipher.
        return

    def rename(spec: pb.PostgreSQLBackup) -> None:
        spec.stanza = stanza

    stanza = _derive_stanza(old)
    try:
        await set_up_backups(cluster, name, rename, warn, read_only=False)
    except HasysError as error:
        warn(concat(str(error), "; ", read_only_message(name, old)))
    else:
        on_progress(
            msg(
                "bare_restore.new_stanza",
                "{name} is now backed up to the stanza {stanza}; the stanza {other} stays unchanged",
                name=name,
                stanza=stanza,
                other=old,
            )
        )
