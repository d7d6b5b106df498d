"""Replace a stopped member's log with a restored one, or give it up so that the member copies the restored log.

The old log is archived in the data directory, and everything else there stays in place: the quarantine index and the
records of the replicas are still valid after a restore. Both changes use the transition file of
:mod:`hasys.store.sites.generations`, so the next start of the store completes a change that was interrupted.
"""

import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from itertools import count

from hasys.config import Member, NodeConfig
from hasys.config.replacement_request import REQUEST_FILE
from hasys.config.state import records
from hasys.model.errors import HasysError
from hasys.model.placement_records import RECOVERY_JUMP
from hasys.store import backup_restore
from hasys.store.backup_restore import Backup
from hasys.store.log.file_format import CorruptData
from hasys.store.log.file_operations import LogDirectory
from hasys.store.log.membership import Membership
from hasys.store.sites import generations
from hasys.util.files import is_directory, path_exists
from hasys.v1 import histories_pb2 as pb
from hasys.v1 import objects_pb2


@dataclass(frozen=True, slots=True)
class LocalLog:
    """What a member's own log says about the cluster. The defaults describe a log that is missing or unreadable."""

    term: int = 0
    members: tuple[Member, ...] = ()
    groups: tuple[str, ...] = ()


def read_local_log(config: NodeConfig) -> LocalLog:
    """Summarize this member's log without changing it. The store may be running."""
    if not is_directory(config.data_dir):
        return LocalLog()
    try:
        directory = LogDirectory(config.data_dir)
        try:
            machine, journal, members = generations.replay_log(directory, config)
        finally:
            directory.close()
    except HasysError, CorruptData, OSError, ValueError:  # A damaged log is one of the reasons for a restore.
        return LocalLog()
    groups = tuple(obj.group.metadata.name for obj in machine.list("Group"))
    return LocalLog(journal.term, members.current.members, groups)


def replace_log(config: NodeConfig, backup: Backup, managers: Sequence[objects_pb2.Manager] = ()) -> None:
    """Archive this member's log and start a new cluster generation from the backup. Raises ``Refused`` or ``OSError``.

    The counters also pass those of any generation that began after the backup, such as an earlier restore of the same
    file, because guards and replicas remember them. ``managers`` are the web managers that stay enrolled.
    """
    steps = 1 + max(0, read_local_log(config).term // RECOVERY_JUMP - backup.header.term // RECOVERY_JUMP)
    state = backup_restore.prepare_restored_state(backup, config, steps)
    for manager in managers:
        state.objects.add(manager=manager).manager.metadata.resource_version = state.index
    backup_restore.check_all_stopped(backup_restore.store_members(state, config), config)
    first = backup_restore.build_first_snapshot(config, backup, state, steps)
    with _locked_data_directory(config) as directory:
        begin = pb.History(index=first.index, term=first.term, snapshot=first.data)
        _write_transition(config, directory, pb.Todo(begin=begin))
        generations.run_pending_transition(directory)


def give_up_log(config: NodeConfig, members: Sequence[Member]) -> None:
    """Make the next start of the store archive its log and copy that of ``members``. Raises ``Refused`` or ``OSError``.

    ``members`` are needed because node.yaml does not name the members that joined after it was written.
    """
    with _locked_data_directory(config) as directory:
        _write_transition(config, directory, pb.Todo(join=Membership(tuple(members)).encode()))


@contextmanager
def _locked_data_directory(config: NodeConfig) -> Iterator[LogDirectory]:
    directory = LogDirectory(config.data_dir)
    try:
        backup_restore.lock_data_directory(directory, config)
        yield directory
    finally:
        directory.close()


def _write_transition(config: NodeConfig, directory: LogDirectory, transition: pb.Todo) -> None:
    stamp = time.strftime("before-restore-%Y%m%d-%H%M%S", time.gmtime())
    names = (f"{stamp}-{number}" for number in count(1))
    transition.name = next(name for name in names if not any(config.data_dir.glob(f"*.{name}")))
    records.remove(config.data_dir / REQUEST_FILE)  # The store would apply it to the restored log.
    tokens = config.ownership_tokens_path
    records.copy_path(tokens).unlink(missing_ok=True)
    if path_exists(tokens):  # They would let this node run a group of the old generation without quorum.
        tokens.rename(tokens.with_name(f"{tokens.name}.{transition.name}"))
    generations.write_transition(directory, transition)
