"""Capture the final state of stores that are on hold, for migration to another kind of store.

A held store writes nothing more, so the new store can continue from exactly this state without disturbing the running
groups. Nodes keep their groups until their leases expire. The new leader finds the groups at the same epochs and grants
them again.
"""

import time
from collections.abc import Sequence
from contextlib import closing

from google.protobuf.message import DecodeError

from hasys.api.schema.protobuf_time_conversion import now
from hasys.config import NodeConfig
from hasys.model.coded_messages import msg
from hasys.model.errors import Refused
from hasys.store.backup_restore import Backup, store_members
from hasys.store.log.file_operations import LogDirectory
from hasys.store.sites.generations import replay_log
from hasys.util.files import is_directory
from hasys.v1 import store_pb2
from hasys.v1.api_pb2 import BackupHeader

ETCD_PREFIX = "etcd:"
"""Precedes the member's name in ``BackupHeader.held`` if the member read the state from etcd."""
MAX_AGE_SECONDS = 3600.0
"""Age at which a held state is refused, because its stores may have resumed since."""


def build_backup(config: NodeConfig, held_by: str, term: int, generation: int, state: store_pb2.Snapshot) -> Backup:
    """Wrap the state of a store that is frozen for migration in the format that ``hasys cluster restore`` reads."""
    data = state.SerializeToString(deterministic=True)
    header = BackupHeader(
        cluster=config.cluster, cluster_id=config.cluster_id, time=now(), size=len(data), term=term, number=generation,
        resource_version=state.index, held=held_by,
    )  # fmt: skip
    return Backup(header, data)


def read_local_state(config: NodeConfig) -> Backup:
    """Return the state of the log in this member's data directory as a backup. Raises ``Refused`` or ``OSError``."""
    directory = LogDirectory(config.data_dir)
    try:
        if not directory.try_lock():
            raise Refused(
                msg(
                    "store_migration.store_running",
                    "{path} is in use: the store of {node} is running",
                    path=config.data_dir,
                    node=config.name,
                )
            )
        machine, journal, members = replay_log(directory, config)
    finally:
        directory.close()
    state = store_pb2.Snapshot.FromString(machine.snapshot())
    state.index = max(state.index, journal.last_index)
    return build_backup(config, config.name, journal.term, members.current.generation, state)


def back_up_running_log(config: NodeConfig) -> Backup | None:
    """Return an ordinary backup of this member's log, or None if it has none. Raises ``Refused`` or ``OSError``."""
    if config.etcd is not None or not is_directory(config.data_dir):
        return None
    with closing(LogDirectory(config.data_dir)) as directory:
        machine, journal, members = replay_log(directory, config)
    if machine.cluster() is None or not journal.voting:
        return None
    state = store_pb2.Snapshot.FromString(machine.snapshot())
    return build_backup(config, "", journal.term, members.current.generation, state)


def select_newest(backups: Sequence[Backup]) -> Backup:
    """Return the backup that contains every committed change. Raises ``Refused`` if that is not certain."""
    if len(backups) == 1 and not backups[0].header.held:
        return backups[0]
    held_by = {backup.header.held for backup in backups}
    if "" in held_by or len({backup.header.cluster_id for backup in backups}) > 1:
        raise Refused(
            msg(
                "store_migration.mixed_files",
                "multiple files must all come from 'hasys store hold' on the same cluster, one from each member",
            )
        )
    latest = max(backups, key=lambda backup: (backup.header.term, backup.header.resource_version))
    if time.time() - latest.header.time.ToSeconds() > MAX_AGE_SECONDS:
        raise Refused(
            msg(
                "store_migration.files_too_old",
                "these files are too old, and their stores may have resumed since; run 'hasys store hold' again",
            )
        )
    try:
        state = store_pb2.Snapshot.FromString(latest.data)
    except DecodeError as e:
        raise Refused(
            msg("backup_file.state_unreadable", "cannot read the state in the backup: {error}", error=e)
        ) from None
    stores = store_members(state)
    voters = {member.name for member in stores if member.is_voter}
    if all(name.startswith(ETCD_PREFIX) for name in held_by):  # the member that was held last has read everything
        missing = {member.name for member in stores} - {name.removeprefix(ETCD_PREFIX) for name in held_by}
    else:  # every committed entry is on a majority of the voters
        missing = voters - held_by if 2 * len(held_by & voters) <= len(voters) else set()
    if missing:
        raise Refused(
            msg(
                "store_migration.files_missing",
                "the latest changes may be missing; also specify the files of {names}",
                names=", ".join(sorted(missing)),
            )
        )
    return latest
