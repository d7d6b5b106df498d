"""The work inside the sandbox, in which the restored trees have the paths of the real directories."""

import os
import sys
from collections.abc import Collection, Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import BinaryIO

from hasys.features.backups.mariadb import server
from hasys.features.backups.mariadb.instances import LOGS_OFF, Instance, read_instance
from hasys.features.backups.mariadb.log_chain import LogChain, LogDirectory, format_second, unsuitable_backup
from hasys.features.backups.mariadb.log_file import LogName
from hasys.features.backups.mariadb.messages import (
    FETCHED_SUBDIR,
    WORK_SUBDIR,
    FetchFile,
    ListFiles,
    Note,
    Reply,
    Request,
)
from hasys.features.drills.sandbox.supervisor import fork
from hasys.linux import namespaces
from hasys.model.coded_messages import concat, msg
from hasys.model.errors import Refused
from hasys.util import dataclass_json

LIVE_ROOT = "/run/hasys-live"
"""The directory below which the sandbox shows this node's replicas, read-only."""
MAX_LOG_LAG_SECONDS = 2
"""A snapshot whose log lacks a commit that is older than this may have that commit in its data."""


class _SnapshotLogs(LogDirectory):
    """The logs in a later snapshot, which are fetched one at a time."""

    def __init__(self, path: Path, time: float, number: int, root: str) -> None:
        super().__init__(path, time)
        self._number, self._root = number, root
        self._names: Collection[str] | None = None

    def list_files(self) -> Collection[str]:
        if self._names is None:
            self._names = _ask(ListFiles(self._number, str(self.path))).names
        return self._names

    def open(self, name: str) -> BinaryIO:
        fetched = Path(self._root, FETCHED_SUBDIR, self.path.relative_to(self._root), name)
        try:
            _ask(FetchFile(self._number, self._root, str(self.path / name)))
            return fetched.open("rb")
        finally:
            fetched.unlink(missing_ok=True)


class _Replay:
    """The replay of one database. Creating it collects the transactions."""

    def __init__(self, request: Request, target: int, instance: Instance, name: LogName, number: int) -> None:
        self._instance, self._target, self._number = instance, target, number
        path = instance.log_directory
        base, root = LogDirectory(path, request.snapshot_time), next(filter(path.is_relative_to, request.trees))
        self._name, self._work = name, Path(root, WORK_SUBDIR, str(number))
        self._owner = (instance.data / "ibdata1").stat()
        self._transactions = self._work / "transactions"
        Path(root, FETCHED_SUBDIR).mkdir(0o700, parents=True, exist_ok=True)
        self._work.mkdir(0o700)
        copies: list[LogDirectory] = [_SnapshotLogs(path, time, i, root) for i, time in enumerate(request.later_times)]
        if request.live_until is not None:
            copies.append(LogDirectory(Path(f"{LIVE_ROOT}{path}"), request.live_until))
        with self._transactions.open("xb") as output:
            is_durable = instance.syncs_log and instance.syncs_commits
            self._chain = LogChain(base, self._name, target, output, is_durable=is_durable)
            self._chain.follow(copies)
        if not instance.syncs_log and 0 < self._chain.first_replayed < base.time - MAX_LOG_LAG_SECONDS:
            raise unsuitable_backup(server.POSITION_DIFFERS)
        os.chown(self._work, self._owner.st_uid, self._owner.st_gid)

    def apply(self) -> bool:
        """Replay the transactions as the owner of the database. Return False after reporting an error.

        An intruder may have written the settings and the logs, and the tree goes into production afterwards.
        """
        link = Path(f"/run/hasys-replay-{self._number}")  # The path of a socket must be short.

        def run_as_owner() -> int:
            namespaces.become_user(self._owner.st_uid, self._owner.st_gid)
            with _naming(self._instance):
                notes = server.replay(
                    self._instance, self._name, self._chain.start, self._transactions, link, self._chain.errors
                )
            for text in notes:
                _send(Note(text))
            return 0

        link.symlink_to(self._work)
        return not (self._chain.transactions and os.waitpid(fork(run_as_owner), 0)[1])

    def describe(self) -> Iterator[str]:
        chain = self._chain
        yield msg(
            "mariadb_replay.done",
            "the database in {path} returns to {time} (replayed transactions: {count}, last commit: {last})",
            path=self._instance.data,
            time=format_second(self._target),
            count=chain.transactions,
            last=format_second(chain.last_commit) if chain.last_commit else "-",
        )
        if chain.changes_non_transactional_tables:
            yield msg(
                "mariadb_replay.non_transactional",
                "check its MyISAM and Aria tables, in which a statement that ran during the backup may have been "
                "applied twice",
            )
        if chain.changes_current_user:
            yield msg(
                "mariadb_replay.current_user",
                "check its passwords and privileges, because a change to the account CURRENT_USER() had no effect in "
                "the replay",
            )
        if chain.false_time:
            yield msg(
                "mariadb_replay.false_time",
                "the replay may have ended too early, at a transaction with the false time {time}",
                time=format_second(chain.false_time),
            )
        if chain.stopped_at:
            yield msg(
                "mariadb_replay.ends_with_shutdown",
                "its binary logs end with a shutdown at {time}, so the changes of a later start without them are "
                "missing",
                time=format_second(chain.stopped_at),
            )


def recover_databases(request: Request, target: int, databases: Sequence[Path]) -> int:
    """Bring the databases to the beginning of the second ``target``. Raises ``Refused`` or ``OSError``."""
    replays = []
    for number, instance in enumerate(map(read_instance, databases)):
        if obstacle := instance.find_obstacle(request.trees):
            note_no_replay(request, instance.data, obstacle)
        elif (name := _find_newest_log(instance)) is None:
            note_no_replay(request, instance.data, LOGS_OFF)
        else:
            with _naming(instance):
                replays.append(_Replay(request, target, instance, name, number))
    for replay in replays:  # Only now, because a server could redirect the files that the parent fetches as root.
        if not replay.apply():
            return 1
        for text in replay.describe():
            _send(Note(text))
    if replays:
        time = format_second(request.snapshot_time)
        text = msg("mariadb_replay.other_files", t"all other files return to {time}, the time of the backup")
        _send(Note(text))
    return 0


def note_no_replay(request: Request, data: Path, reason: str) -> None:
    text = msg(
        "mariadb_replay.skipped",
        "the database in {path} returns to {time}, the time of the backup, because {reason}",
        path=data,
        time=format_second(request.snapshot_time),
        reason=reason,
    )
    _send(Note(text))


@contextmanager
def _naming(instance: Instance) -> Iterator[None]:
    try:
        yield
    except Refused as e:
        raise Refused(concat(instance.data, ": ", str(e))) from None


def _find_newest_log(instance: Instance) -> LogName | None:
    """Return the log that the server wrote last. Logs that are named after hosts form one series for each.

    The owner of a database must not get to read the logs of another user by naming them in its settings.
    """
    logs, owner = LogDirectory(instance.log_directory, 0), (instance.data / "ibdata1").stat().st_uid

    def read_beginning(name: LogName) -> int:
        with logs.open_log(name) as log:
            return log.began

    newest = {name.stem: name for name in sorted(logs.list_logs())}.values()
    own = (name for name in newest if (logs.path / str(name)).stat().st_uid == owner)
    return max(own, key=read_beginning, default=None)


def _ask(question: ListFiles | FetchFile) -> Reply:
    _send(question)
    reply: Reply = dataclass_json.decode(Reply, sys.stdin.buffer.readline())
    if reply.error:
        raise Refused(reply.error)
    return reply


def _send(message: ListFiles | FetchFile | Note) -> None:
    sys.stdout.buffer.write(dataclass_json.encode(message) + b"\n")
    sys.stdout.buffer.flush()
