"""Search this machine for the files of an application's users, with a bounded effort."""

import os
import pwd
import re
import stat
from collections import deque
from collections.abc import Collection, Iterator
from contextlib import suppress
from itertools import islice

from hasys.comparison import processes
from hasys.comparison.data_paths import DataScope
from hasys.comparison.machine import read_virtual_file

MAX_ENTRIES, MAX_DIRECTORY_ENTRIES = 10_000, 500
"""The number of entries that one search examines in all, and in each directory."""
MAX_SWEPT_DIRECTORY_ENTRIES = 20_000
_LISTED_BYTES_PER_ENTRY = 4096
"""Listing this much of a directory counts like examining one entry."""
_CLOCK_TICK_SECONDS = 1.0
_SOFTWARE = re.compile(r"/etc|/root|/usr/(?!local$)[^/]+|.*/(node_modules|(site|dist)-packages|vendor)")
_GENERIC_USERS = ("root", "nobody", "daemon")
_SESSION_OR_JOB = re.compile(r"/(user\.slice|(crond?|anacron|atd|sshd?)\.service)(/|$)", re.MULTILINE)
_SERVICE = re.compile(r"/([^/\n]+)\.service$", re.MULTILINE)


def search(scope: DataScope, uids: Collection[int]) -> Iterator[tuple[str, os.stat_result]]:
    """Yield the data files and the directories that these users own, those near the top of the tree first."""
    return (entry for entry in (walk(scope, "/") if uids else ()) if entry[1].st_uid in uids)


def walk(scope: DataScope, root: str) -> Iterator[tuple[str, os.stat_result]]:
    """Yield the data files and the directories below ``root``, until ``MAX_ENTRIES`` are reached."""
    pending, remaining = deque([root]), MAX_ENTRIES
    while pending and remaining > 0:
        for path, info in scope.list_entries(pending.popleft(), MAX_DIRECTORY_ENTRIES):
            remaining -= 1
            if stat.S_ISDIR(info.st_mode):
                if _SOFTWARE.fullmatch(path):
                    continue
                pending.append(path)
            yield path, info


class Sweep:
    """Visits every directory in the course of many searches, to find the new files that ``walk`` does not reach."""

    def __init__(self) -> None:
        self._pending: list[str] = []
        self._started_at = self._previous_start = 0.0

    def advance(self, scope: DataScope, since: float, now: float) -> Iterator[tuple[str, os.stat_result]]:
        """Yield the files of the next directories that have changed after ``since`` and since the previous round."""
        if not self._pending:
            self._pending, self._previous_start, self._started_at = ["/"], min(self._started_at, now), now
        remaining = MAX_ENTRIES
        while self._pending and remaining > 0:
            directory, remaining = self._pending.pop(), remaining - 1
            if not (own := scope.stat_directory(directory)):
                continue
            has_changed = own.st_ctime >= max(since, self._previous_start - _CLOCK_TICK_SECONDS)
            if not has_changed:
                remaining -= own.st_size // _LISTED_BYTES_PER_ENTRY
            for path, info in scope.list_entries(directory, MAX_SWEPT_DIRECTORY_ENTRIES, with_files=has_changed):
                if not stat.S_ISDIR(info.st_mode):
                    remaining -= 1
                    yield path, info
                elif not _SOFTWARE.fullmatch(path):
                    self._pending.append(path)


def find_example(scope: DataScope, path: str) -> tuple[str, os.stat_result] | None:
    """Return the data file at a path that the watch has reported, or one of those in a reported directory."""
    if not path.endswith("/"):
        return (path, info) if (info := scope.stat_data(path)) else None
    if not scope.stat_directory(directory := path.rstrip("/")):
        return None
    entries = islice(walk(scope, directory), MAX_DIRECTORY_ENTRIES)
    return next((entry for entry in entries if stat.S_ISREG(entry[1].st_mode)), None)


def select_exclusive_users(uids: Collection[int], cgroups: Collection[str]) -> list[pwd.struct_passwd]:
    """Return those of the users who run no service outside the cgroups, so that their files are the application's."""
    remaining, pattern = set(uids) - {0}, processes.compile_cgroups(cgroups)
    for pid in filter(str.isdecimal, os.listdir("/proc") if remaining else ()):
        if (uid := processes.read_uid(f"/proc/{pid}")) in remaining:
            membership = read_virtual_file(f"/proc/{pid}/cgroup")
            if membership and not pattern.search(membership) and not _is_session_or_job(membership):
                remaining.remove(uid)
    users = []
    for uid in sorted(remaining):
        with suppress(KeyError):
            users.append(pwd.getpwuid(uid))
    return [user for user in users if user.pw_name not in _GENERIC_USERS]


def has_shell(user: pwd.struct_passwd) -> bool:
    """Return whether a person may work as this user, and create files that are not the application's."""
    return os.path.basename(user.pw_shell) not in ("nologin", "false")


def _is_session_or_job(membership: str) -> bool:
    timers = (f"/etc/systemd/system/timers.target.wants/{name}.timer" for name in _SERVICE.findall(membership))
    return bool(_SESSION_OR_JOB.search(membership)) or any(map(os.path.lexists, timers))
