"""Turn the files that a group writes into a short list of paths with lasting data."""

import math
import os
import stat
import time
from collections import Counter
from collections.abc import Collection, Iterator, Mapping
from itertools import chain

from hasys.comparison import owner_search
from hasys.comparison.data_paths import DataScope, is_backup
from hasys.comparison.group_records import GroupRecord, WrittenData
from hasys.comparison.machine import is_below
from hasys.linux import page_cache

SETTLE_SECONDS = 20.0
"""A file that disappears within this time was temporary."""
SEARCH_SECONDS, EARLY_SEARCH_SECONDS = 300.0, 120.0
"""The interval between searches by owner, and the interval after the watch has lost events."""
SEARCH_CPU_SHARE = 0.0005
"""The share of a core for the searches of one group. A slow search is repeated less often."""
CACHE_EVIDENCE_SECONDS = 3600.0
"""The age up to which the page cache tells who wrote a file. A read through a read-only mount leaves no trace."""
MAX_PROBES_PER_DIRECTORY = 5
MAX_PATHS, MAX_PENDING = 30, 2000
_TIMESTAMP_TOLERANCE_SECONDS = 2.0


class WrittenDataTracker:
    """Maintains ``written`` in the record of one group. All times are in seconds since 1970, like those of files."""

    def __init__(self, record: GroupRecord) -> None:
        self.exclusive_uids: Collection[int] = ()
        """The users whose files only the group writes."""
        self.shared_uids: Collection[int] = ()
        """The group's other users, such as root. A file of theirs counts if one of ``memory_cgroups`` created it."""
        self.memory_cgroups: Collection[int] = ()
        self.ignored_uids: Collection[int] = ()
        """The users whose files are replicated by other means."""
        self.has_lost_events = False
        self._record = record
        self._pending: dict[str, float] = {}
        self._searched_at, self._search_cost = -math.inf, 0.0
        self._sweep = owner_search.Sweep()

    def note_writes(self, scope: DataScope, files: Mapping[str, float]) -> None:
        """Note when the group wrote these files."""
        known = [path for path, data in self._record.written.items() if not is_backup(data.file)]
        for file, written_at in files.items():
            if len(self._pending) >= MAX_PENDING:
                self.has_lost_events = True
            elif not is_below(file, *known) and scope.contains_directory(os.path.dirname(file)):
                self._pending.setdefault(file, written_at)

    def note_open_files(self, scope: DataScope, files: Collection[str], now: float) -> None:
        """Note those of the files that have changed since the group started."""
        since = self._record.running_since
        changed = (file for file in files if (info := scope.stat_data(file)) and info.st_mtime >= since)
        self.note_writes(scope, dict.fromkeys(changed, now))

    def note_unknown_writes(self, scope: DataScope, files: Collection[str], now: float) -> None:
        """Note the files of unknown writers that belong to the group's own users."""
        described = ((file, scope.stat_data(file)) for file in (files if self.exclusive_uids else ()))
        owned = ((file, info) for file, info in described if info and info.st_uid in self.exclusive_uids)
        self._note_owned(scope, owned, now)

    def is_search_due(self, now: float) -> bool:
        interval = EARLY_SEARCH_SECONDS if self.has_lost_events else SEARCH_SECONDS
        return abs(now - self._searched_at) >= max(interval, self._search_cost / SEARCH_CPU_SHARE)

    def search(self, scope: DataScope, now: float) -> None:
        """Note the files of the group's users that have changed since the group started."""
        self._searched_at, self.has_lost_events = now, False
        since, shared = self._record.running_since, self.shared_uids if self.memory_cgroups else ()
        uids = {*self.exclusive_uids, *shared}
        if not uids or now == since:  # If the group has just started, no file is new.
            return
        started = time.thread_time()
        entries = chain(owner_search.walk(scope, "/"), self._sweep.advance(scope, since, now))
        files = {path: info for path, info in entries if info.st_uid in uids and info.st_ctime >= since}
        self._note_owned(scope, (item for item in files.items() if item[1].st_uid not in shared), now)
        if shared:
            self._note_created(scope, (item for item in files.items() if item[1].st_uid in shared), now)
        self._search_cost = time.thread_time() - started

    def _note_created(self, scope: DataScope, files: Iterator[tuple[str, os.stat_result]], now: float) -> None:
        """Note the files that the page cache attributes to the group."""
        since = max(self._record.running_since, now - CACHE_EVIDENCE_SECONDS)
        leased, probes = page_cache.list_leased_inodes(), Counter[str]()
        for file, info in files:
            if stat.S_ISREG(info.st_mode) and since <= info.st_atime <= info.st_mtime and info.st_ino not in leased:
                probes[directory := os.path.dirname(file)] += 1
                is_probed = probes[directory] <= MAX_PROBES_PER_DIRECTORY
                if is_probed and page_cache.find_creator(scope.root + file, since) in self.memory_cgroups:
                    self.note_writes(scope, {file: now})

    def _note_owned(self, scope: DataScope, files: Iterator[tuple[str, os.stat_result]], now: float) -> None:
        """Note files unless they look like the result of ``cp -a`` or ``chown``, which keep old modification times."""
        votes, examples, roots = Counter[str](), dict[str, str](), dict[str, str]()
        for file, info in files:
            if stat.S_ISREG(info.st_mode) and info.st_ctime >= self._record.running_since and not is_backup(file):
                if (directory := os.path.dirname(file)) not in roots:
                    roots[directory] = scope.find_root(file, info)
                is_fresh = abs(info.st_ctime - info.st_mtime) < SETTLE_SECONDS
                votes[roots[directory]] += 1 if is_fresh else -1
                if is_fresh:
                    examples[roots[directory]] = file
        self.note_writes(scope, {file: now for root, file in examples.items() if votes[root] > 0})

    @property
    def has_pending_files(self) -> bool:
        return bool(self._pending)

    def settle(self, scope: DataScope, now: float) -> bool:
        """Record the paths of the files that have lasted, and return whether that changed the record."""
        written, listed = dict(self._record.written), set[str]()
        for file in [file for file, written_at in self._pending.items() if abs(now - written_at) >= SETTLE_SECONDS]:
            written_at, directory = self._pending.pop(file), os.path.dirname(file)
            if example := owner_search.find_example(scope, file):
                self._add(scope, written, *example)
            elif directory not in listed and scope.is_gone(file) and scope.can_replicate(directory):
                listed.add(directory)  # The file may have been renamed.
                for other, info in _list_files(scope, directory, written_at - _TIMESTAMP_TOLERANCE_SECONDS):
                    if info.st_mtime <= written_at + _TIMESTAMP_TOLERANCE_SECONDS or _stem(other) in file:
                        self._add(scope, written, other, info)
                        break
        has_changed, self._record.written = written != self._record.written, written
        return has_changed

    def _add(self, scope: DataScope, written: dict[str, WrittenData], file: str, info: os.stat_result) -> None:
        root = next((path for path in written if is_below(file, path)), "") or scope.find_root(file, info)
        is_better = root not in written or (is_backup(written[root].file) and not is_backup(file))
        if is_better and info.st_uid not in self.ignored_uids and root.isprintable():
            for nested in [path for path in written if is_below(path, root)]:
                del written[nested]
            if sum(is_backup(data.file) == is_backup(file) for data in written.values()) < MAX_PATHS:
                written[root] = WrittenData(file, info.st_mtime)

    def forget_resolved(self, scope: DataScope) -> None:
        """Drop the paths that are now replicated or ignored, or whose data is gone."""
        written = {}
        for root, data in self._record.written.items():
            if scope.stat_data(data.file):
                written[root] = data
            elif root != data.file:
                entries = owner_search.walk(scope, root)
                newer = (file for file, info in entries if stat.S_ISREG(info.st_mode) and info.st_mtime >= data.since)
                if file := next(newer, ""):
                    written[root] = WrittenData(file, data.since)
        self._record.written = written


def _list_files(scope: DataScope, directory: str, since: float) -> Iterator[tuple[str, os.stat_result]]:
    for file, info in scope.list_entries(directory, owner_search.MAX_DIRECTORY_ENTRIES):
        if stat.S_ISREG(info.st_mode) and info.st_mtime >= since:
            yield file, info


def _stem(file: str) -> str:
    return os.path.splitext(file)[0]
