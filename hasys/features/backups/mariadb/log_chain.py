"""Collect the transactions between a snapshot and a point in time from later copies of its binary logs.

File names and GTIDs repeat after a restore, so neither identifies a history. A later copy counts only if it has the
snapshot's history mark, and if its log begins with the very bytes that have been read so far.
"""

import os
from collections.abc import Collection, Iterable, Iterator
from contextlib import AbstractContextManager, contextmanager
from datetime import UTC, datetime
from pathlib import Path
from typing import BinaryIO

from hasys.features.backups.mariadb.log_file import MAGIC, Entry, EventType, LogDamaged, LogFile, LogName
from hasys.model.coded_messages import msg
from hasys.model.errors import Refused

MAX_CLOCK_SKEW_SECONDS = 60
HISTORY_MARK = "hasys-history"
"""A file beside the logs, to which each restore writes a new random value."""


class LogDirectory:
    """A copy of the directory of the logs, which has every commit up to ``time``."""

    def __init__(self, path: Path, time: float) -> None:
        self.path, self.time = path, time

    def list_files(self) -> Collection[str]:
        if not self.path.is_dir() or self.path.resolve() != self.path:
            return ()
        with os.scandir(self.path) as entries:
            return {entry.name for entry in entries if entry.is_file(follow_symlinks=False)}

    def open(self, name: str) -> AbstractContextManager[BinaryIO]:
        return (self.path / name).open("rb")

    def list_logs(self) -> set[LogName]:
        return set(filter(None, map(LogName.parse, self.list_files())))

    @contextmanager
    def open_log(self, name: LogName) -> Iterator[LogFile]:
        with self.open(str(name)) as file:
            yield LogFile(file, name)

    def read_or_empty(self, name: str) -> bytes:
        if name not in self.list_files():
            return b""
        with self.open(name) as file:
            return file.read()


class LogChain:
    """Follows the logs from the end of the snapshot's newest one, and writes their transactions to ``output``.

    ``target`` is the first second to omit. ``is_durable`` says that the log and the data agree after a power loss.
    The methods raise ``Refused`` or ``OSError``.
    """

    def __init__(self, base: LogDirectory, name: LogName, target: int, output: BinaryIO, *, is_durable: bool) -> None:
        self._name, self._target, self._output, self._is_durable = name, target, output, is_durable
        self._mark, self._base_logs = base.read_or_empty(HISTORY_MARK), base.list_logs()
        self._reached = int(base.time)
        self.transactions = self.first_replayed = self.last_commit = self._last_event = self._last_time = 0
        self.changes_non_transactional_tables = self.changes_current_user = False
        self.errors: list[int] = []
        self.false_time = 0
        """The time of the entry that ended the replay, if its file was last written before that time, or 0."""
        self.stopped_at = 0
        """The time of a shutdown before the target after which nothing was logged, or 0."""
        with base.open_log(name) as log:
            self._sequences, self._position = dict(log.earlier), log.first_position
            for entry in log.entries():
                self._advance(entry)
            self._digest = log.digest(self._position)
        self.start = self._position
        """The position in the snapshot's log up to which crash recovery commits the transactions."""
        if self.last_commit > target:
            raise unsuitable_backup(
                msg("mariadb_replay.later_commit", "it has a commit of {time}", time=format_second(self.last_commit))
            )
        output.write(MAGIC)

    def follow(self, copies: Iterable[LogDirectory]) -> None:
        """Collect the transactions up to the target from the copies, which are in the order of their times."""
        problem = ""
        for copy in copies if self._reached < self._target else ():
            before = self._name, self._position
            try:
                if self._follow_copy(copy):
                    return
            except Refused as e:  # A later copy may be intact.
                problem = problem if problem and before == (self._name, self._position) else str(e)
                continue
            problem, self._reached = "", max(self._reached, int(copy.time))
            if self._reached >= self._target:
                break
        if self._reached < self._target:
            raise Refused(
                msg(
                    "mariadb_replay.target_not_reached",
                    "the binary logs lead only up to {time}: {reason}; choose that time or an earlier one",
                    time=format_second(self._reached),
                    reason=problem
                    or msg("mariadb_replay.no_later_logs", "no later backup or current replica has more of them"),
                )
            )
        self.stopped_at = self._last_time if self._last_event == EventType.STOP else 0

    def _follow_copy(self, copy: LogDirectory) -> bool:
        """Read on in one copy, and return whether it has an entry at or after the target."""
        index = copy.read_or_empty(f"{self._name.stem}.index")  # First, because a running server adds files.
        names = copy.list_logs()
        if self._name not in names:
            raise _missing(self._name)
        with copy.open_log(self._name) as log:
            if copy.read_or_empty(HISTORY_MARK) != self._mark or log.digest(self._position) != self._digest:
                raise Refused(
                    msg(
                        "mariadb_replay.other_history",
                        "the later copies of {name} were overwritten, or belong to the history after another restore",
                        name=str(self._name),
                    )
                )
            renamed, renamed_at = self._find_other_name(copy, names)
            is_done, damage = self._copy_entries(log)
        while not is_done and self._name.following in names:
            with copy.open_log(self._name.following) as log:
                if renamed and log.began >= renamed_at:
                    break
                self._check_succession(log, damage)
                self._name, self._position, self._last_event = log.name, log.first_position, 0
                is_done, damage = self._copy_entries(log)
        if is_done:
            return True
        if damage:
            raise damage
        listed = filter(None, (LogName.parse(os.path.basename(line)) for line in os.fsdecode(index).splitlines()))
        if renamed and renamed_at < self._target:
            raise Refused(
                msg(
                    "mariadb_replay.other_name",
                    "the server continued under another log name, in {name}",
                    name=str(renamed),
                )
            )
        if renamed:
            self._check_clean_end()
            return True
        if self._last_event == EventType.ROTATE or any(
            name.stem == self._name.stem and name > self._name for name in (*names, *listed)
        ):
            raise _missing(self._name.following)
        return False

    def _find_other_name(self, copy: LogDirectory, names: set[LogName]) -> tuple[LogName | None, int]:
        """Return the first new log with another name, such as that of another host, and the time at which it began."""
        new = names - self._base_logs
        found: list[tuple[LogName | None, int]] = []
        for stem in {name.stem for name in new} - {self._name.stem}:
            with copy.open_log(min(name for name in new if name.stem == stem)) as log:
                found.append((log.name, log.began))
        return min(found, key=lambda item: item[1], default=(None, 0))

    def _copy_entries(self, log: LogFile) -> tuple[bool, LogDamaged | None]:
        """Return whether the target was passed, and the damage at which the reading ended."""
        self._output.write(log.format_event())
        entries = log.entries(self._position)
        try:
            while True:
                try:
                    entry = next(entries, None)
                except LogDamaged as damage:
                    return False, damage
                if entry is None:
                    return False, None
                if entry.time >= self._target:
                    self.false_time = entry.time if entry.time > log.modified + MAX_CLOCK_SKEW_SECONDS else 0
                    return True, None
                if entry.origin:
                    self._write(log, entry)
                self._advance(entry)
        finally:
            self._digest = log.digest(self._position)

    def _write(self, log: LogFile, entry: Entry) -> None:
        size = self._output.tell()
        try:
            self._output.writelines(log.read_range(entry.start, entry.end))
        except LogDamaged:  # The live file has just been truncated.
            self._output.truncate(self._output.seek(size))
            raise
        self.transactions += 1
        self.errors += entry.errors
        self.first_replayed = self.first_replayed or entry.time
        self.changes_non_transactional_tables |= entry.changes_non_transactional_table
        self.changes_current_user |= entry.changes_current_user

    def _advance(self, entry: Entry) -> None:
        self._position, self._last_event, self._last_time = entry.end, entry.last_event, entry.time
        self._reached = max(self._reached, entry.time)
        if entry.origin:
            self._sequences[entry.origin], self.last_commit = entry.sequence, entry.time

    def _check_succession(self, log: LogFile, damage: LogDamaged | None) -> None:
        """Check that the server knew exactly the transactions read so far when it began ``log``.

        An unreadable end of the previous file then is what a crash has left, and was never committed.
        """
        if log.earlier != self._sequences:
            raise damage or Refused(
                msg("mariadb_replay.gap", "transactions are missing before binary log {name}", name=str(log.name))
            )
        self._check_clean_end()

    def _check_clean_end(self) -> None:
        if not self._is_durable and self._last_event not in (EventType.STOP, EventType.ROTATE):
            raise Refused(
                msg(
                    "mariadb_replay.unsynced_crash",
                    "{name} ends with a crash or a failover and may not match the data, because sync_binlog or "
                    "innodb_flush_log_at_trx_commit is not 1",
                    name=str(self._name),
                )
            )


def format_second(time: float) -> str:
    """Format a time with this node's UTC offset, so that it means the same as an argument on any machine."""
    return datetime.fromtimestamp(int(time), UTC).astimezone().isoformat()


def unsuitable_backup(reason: str) -> Refused:
    return Refused(
        msg(
            "mariadb_replay.unsuitable_backup",
            t"the replay cannot begin at this backup, because {reason}; name an earlier one with --backup in addition "
            t"to --time",
        )
    )


def _missing(name: LogName) -> Refused:
    return Refused(msg("mariadb_replay.log_missing", "binary log {name} is missing", name=str(name)))
