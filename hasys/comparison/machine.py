"""A view of this machine that records everything that was read, so that a later change is cheap to detect."""

import contextlib
import fnmatch
import grp
import os
import pwd
import stat
import time
from collections.abc import Callable, Collection, Hashable, Iterator
from pathlib import Path
from typing import Any, NamedTuple

from hasys.model.mount_table import MOUNTINFO_PATH, Mount, parse_mountinfo
from hasys.util.files import open_without_blocking

MAX_TEXT_BYTES = 1024 * 1024
"""The size up to which a file is read as text."""
_MAX_SYMLINKS = 40
_SETTLE_NANOSECONDS = 100_000_000
"""A file that changed more recently than this can change again without getting another timestamp."""
_REMOTE_TYPES = ("nfs", "cifs", "smb3", "ceph", "glusterfs", "fuse.", "autofs", "gfs2", "ocfs2", "lustre", "afs")


class Entry(NamedTuple):
    """The metadata of a file that does not change when the file is written."""

    mode: int
    uid: int
    gid: int
    target: str
    """The target of a symbolic link."""


class Location(NamedTuple):
    """The result of following a path."""

    path: str
    """The path without symbolic links, as far as it was followed."""
    entry: Entry | None
    """None if the path does not exist or is off limits."""
    is_off_limits: bool = False

    @property
    def is_file(self) -> bool:
        return self.entry is not None and stat.S_ISREG(self.entry.mode)

    @property
    def is_directory(self) -> bool:
        return self.entry is not None and stat.S_ISDIR(self.entry.mode)


class Account(NamedTuple):
    """A user with the names of all of its groups, beginning with the primary one."""

    uid: int
    groups: tuple[str, ...]


class Accounts:
    """The users and groups of this machine, from all sources that nsswitch.conf names."""

    def user(self, name: str) -> Account | None:
        try:
            user = pwd.getpwnam(name)
        except KeyError, ValueError:
            return None
        others = sorted(self.group_name(gid) for gid in os.getgrouplist(name, user.pw_gid) if gid != user.pw_gid)
        return Account(user.pw_uid, (self.group_name(user.pw_gid), *others))

    def home_of(self, name: str) -> str:
        return os.path.expanduser(f"~{name}")

    def group_id(self, name: str) -> int | None:
        try:
            return grp.getgrnam(name).gr_gid
        except KeyError, ValueError:
            return None

    def user_name(self, uid: int) -> str:
        try:
            return pwd.getpwuid(uid).pw_name
        except KeyError:
            return str(uid)

    def group_name(self, gid: int) -> str:
        try:
            return grp.getgrgid(gid).gr_name
        except KeyError:
            return str(gid)


class Machine:
    """Reads this machine for one pass of the comparison, and detects whether another pass would read anything else.

    Managed paths and network file systems are off limits. Access to them can hang, and an open file would keep a
    group's disk from being unmounted. ``root`` is the directory that stands for ``/``.
    """

    def __init__(self, root: str = "", accounts: Accounts | None = None) -> None:
        self.root = root
        self._accounts = accounts or Accounts()
        self._observations: dict[tuple[Callable[[str], Any], str], Any] = {}
        self._memo: dict[Hashable, Any] = {}
        self._derived: dict[Hashable, tuple[object, Any]] = {}
        self._previous_derived: dict[Hashable, tuple[object, Any]] = {}
        self._off_limits: set[str] = set()
        self._managed: set[str] = set()
        self._spec_paths: dict[str, str] = {}
        """The path in the spec for each managed path, with and without the symbolic links above it."""
        self.mounts: dict[str, Mount] = {}
        """The mounts by mount point."""
        self.truncated: set[str] = set()
        """The text files of which this pass has read only the beginning."""

    def begin_pass(self, managed_paths: Collection[str]) -> None:
        """Forget what was read. Results that were derived from files are reused if the files are unchanged."""
        self._observations, self._memo, self.truncated = {}, {}, set()
        self._previous_derived, self._derived = self._derived, {}
        self.mounts = {mount.point: mount for mount in parse_mountinfo(self.read_volatile(MOUNTINFO_PATH))}
        self._off_limits = {point for point, mount in self.mounts.items() if is_remote(mount) and point != "/"}
        self._off_limits.update(path for path in managed_paths if path in self.mounts)
        self._managed = {*managed_paths, *(self.locate(path).path for path in managed_paths)}
        # A managed path that is itself a link exists only where its group runs, so its target does not count.
        parents = {path: self.locate(os.path.dirname(path)).path for path in sorted(managed_paths)}
        self._spec_paths = {os.path.join(parent, os.path.basename(path)): path for path, parent in parents.items()}
        self._spec_paths |= {path: path for path in managed_paths}
        self._off_limits |= self._managed
        self._memo = {}
        for path in ("/etc/passwd", "/etc/group"):
            self.signature(path)

    def has_changed(self) -> bool:
        """Return whether anything that was read during the pass is different now."""
        return any(read(argument) != result for (read, argument), result in self._observations.items())

    def observe[Result](self, read: Callable[[str], Result], path: str) -> Result:
        """Return ``read`` of a path, and have :meth:`has_changed` repeat the call."""
        key = read, self.root + path
        if key not in self._observations:
            self._observations[key] = read(key[1])
        result: Result = self._observations[key]
        return result

    def memoize[Result](self, key: Hashable, compute: Callable[[], Result]) -> Result:
        """Return the result of ``compute``, which is called at most once in each pass."""
        if key not in self._memo:
            self._memo[key] = compute()
        result: Result = self._memo[key]
        return result

    def derive[Result](self, purpose: Hashable, path: str, compute: Callable[[], Result]) -> Result:
        """Return the result of ``compute``, which is called again only after the file at ``path`` has changed."""
        key, signature = (purpose, path), self.signature(path)
        cached = self._derived.get(key) or self._previous_derived.get(key)
        if cached is None or cached[0] != signature:
            cached = signature if signature is None or is_settled(signature[-1]) else object(), compute()
        self._derived[key] = cached
        result: Result = cached[1]
        return result

    # ------------------------------------------------------------ files
    def locate(self, path: str) -> Location:
        """Follow an absolute path and its symbolic links, without entering anything that is off limits."""
        return self.memoize(path, lambda: self._follow(path))

    def _follow(self, path: str) -> Location:
        pending, current, links = path.split("/")[::-1], "", 0
        while pending:
            name = pending.pop()
            if name in ("", ".", ".."):
                current = current.rpartition("/")[0] if name == ".." else current
                continue
            candidate = f"{current}/{name}"
            if candidate in self._off_limits:
                return Location("/".join([candidate, *pending[::-1]]), None, is_off_limits=True)
            entry = self.observe(_read_entry, candidate)
            if entry is None or links > _MAX_SYMLINKS:
                return Location("/".join([candidate, *pending[::-1]]), None)
            if entry.target:
                pending += entry.target.split("/")[::-1]
                current, links = "" if entry.target.startswith("/") else current, links + 1
            else:
                current = candidate
        return Location(current or "/", self.observe(_read_entry, current or "/"))

    @property
    def managed_paths(self) -> frozenset[str]:
        """The paths that hasys mounts or writes, as they were given and without symbolic links."""
        return frozenset(self._managed)

    def is_managed(self, path: str) -> bool:
        """Return whether hasys mounts or writes a path, or a directory above it."""
        return is_below(path, *self._managed)

    def find_managed(self, path: str) -> str:
        """Return the place in a managed path to which a path leads, as the specs name it on every node, or ""."""
        real = self.locate(path).path
        root = min((root for root in self._spec_paths if is_below(real, root)), key=len, default="")
        return root and os.path.normpath(self._spec_paths[root] + real.removeprefix(root))

    def signature(self, path: str) -> tuple[int, ...] | None:
        """Return a value that changes with the content of a file or directory, or None if it does not exist."""
        return self.observe(_read_signature, path)

    def list_directory(self, path: str) -> list[str]:
        """Return the sorted names in a directory, or nothing if it cannot be read."""
        location = self.locate(path)
        if not location.is_directory:
            return []
        return self.derive("names", location.path, lambda: _list_names(self.root + location.path))

    def list_links(self, path: str) -> list[str]:
        """Return the sorted names of the symbolic links in a directory."""
        location = self.locate(path)
        if not location.is_directory:
            return []
        return self.derive("links", location.path, lambda: _list_links(self.root + location.path))

    def expand(self, pattern: str) -> Iterator[str]:
        """Yield the paths that match a pattern, which may have wildcards in its last component."""
        directory, _, name = pattern.rpartition("/")
        if "*" not in name:
            yield pattern
        else:
            yield from (f"{directory}/{match}" for match in fnmatch.filter(self.list_directory(directory), name))

    def read_text(self, path: str) -> str:
        """Return the text of a regular file up to the limit, or "" if there is none."""
        location = self.locate(path)
        if not location.is_file:
            return ""
        text = self.derive("text", location.path, lambda: self.read_bytes(location.path).decode(errors="replace"))
        if (signature := self.signature(location.path)) and signature[1] > MAX_TEXT_BYTES and "\0" not in text:
            self.truncated.add(location.path)
        return text

    def read_bytes(self, path: str, limit: int = MAX_TEXT_BYTES) -> bytes:
        """Return the beginning of a file that :meth:`locate` found, or nothing if it cannot be read."""
        with contextlib.suppress(OSError), open(self.root + path, "rb", opener=open_without_blocking) as file:
            return file.read(limit) or b""
        return b""

    def read_volatile(self, path: str) -> str:
        """Return the text of a file in /proc or /sys, whose timestamps do not show changes."""
        return self.observe(read_virtual_file, path)

    def mount_of(self, path: str) -> Mount | None:
        """Return the mount that contains a path without symbolic links."""
        while path not in self.mounts and path not in ("", "/"):
            path = path.rpartition("/")[0] or "/"
        return self.mounts.get(path)

    # ------------------------------------------------------------ accounts
    def user(self, name: str) -> Account | None:
        return self.memoize(("user", name), lambda: self._accounts.user(name))

    def home_of(self, name: str) -> str:
        return self.memoize(("home", name), lambda: self._accounts.home_of(name))

    def group_id(self, name: str) -> int | None:
        return self.memoize(("group", name), lambda: self._accounts.group_id(name))

    def user_name(self, uid: int) -> str:
        return self.memoize(("uid", uid), lambda: self._accounts.user_name(uid))

    def group_name(self, gid: int) -> str:
        return self.memoize(("gid", gid), lambda: self._accounts.group_name(gid))


def is_settled(changed_ns: int) -> bool:
    """Return whether the next change of a file with this ctime will give it another one."""
    return measure_age(changed_ns) > _SETTLE_NANOSECONDS


def measure_age(changed_ns: int) -> int:
    """Return the nanoseconds between a ctime and now. It lies in the future if the clock has been set back."""
    return abs(time.time_ns() - changed_ns)


def is_remote(mount: Mount) -> bool:
    """Return whether another machine or a process serves the file system."""
    return mount.type == "fuse" or mount.type.startswith(_REMOTE_TYPES)


def is_below(path: str, *directories: str) -> bool:
    """Return whether a path is one of the directories or lies in one."""
    return any(path == directory or path.startswith(directory + "/") for directory in directories)


def read_virtual_file(path: str) -> str:
    """Return the text of a file in /proc or /sys, or "" if it cannot be read."""
    try:
        return Path(path).read_bytes().decode(errors="replace").strip()
    except OSError:
        return ""


def _read_entry(path: str) -> Entry | None:
    try:
        info = os.lstat(path)
        return Entry(info.st_mode, info.st_uid, info.st_gid, os.readlink(path) if stat.S_ISLNK(info.st_mode) else "")
    except OSError, ValueError:
        return None


def _read_signature(path: str) -> tuple[int, ...] | None:
    try:
        info = os.lstat(path)
    except OSError, ValueError:
        return None
    return info.st_ino, info.st_size, info.st_mtime_ns, info.st_ctime_ns


def _list_names(path: str) -> list[str]:
    try:
        return sorted(name for name in os.listdir(path) if name.isprintable())
    except OSError:
        return []


def _list_links(path: str) -> list[str]:
    try:
        with os.scandir(path) as entries:
            return sorted(entry.name for entry in entries if entry.is_symlink())
    except OSError:
        return []
