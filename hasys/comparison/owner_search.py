"""Search this machine for the files of an application's users, with a bounded effort."""

from __future__ import annotations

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


def find_example(scope: DataScope, path: str) -> tuple[str, os.stat_result] | None:
    """Return the data file at a path that the watch has reported, or one of those in a reported directory."""
    if not path.endswith("/"):
        return (path, info) if (info := scope.stat_data(path)) else None
    if not scope.contains_directory(directory := path.rstrip("/")) or os.path.islink(scope.root + directory):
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
