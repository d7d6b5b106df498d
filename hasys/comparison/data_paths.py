"""Decide which files are lasting data of an application, and which directory would replicate them."""

import os
import re
import stat
from collections.abc import Collection, Iterable, Iterator
from contextlib import suppress
from itertools import islice

from hasys.comparison.machine import is_below, read_virtual_file
from hasys.model.mount_table import MOUNTINFO_PATH, Mount, parse_mountinfo
from hasys.model.protected_paths import check_replicable_file, check_replicable_path, is_in_protected_tree

_DISK_TYPES = frozenset(("ext2", "ext3", "ext4", "xfs", "btrfs", "zfs", "f2fs", "bcachefs", "jfs", "reiserfs"))
_TRANSIENT_DIRECTORY = re.compile(
    r"/(([^/]*[-_.])?(logs?|caches?|te?mp)|run|locks?|pids|__pycache__|templates_c|work/Catalina|lost\+found|"
    r"[^/]*\.quarantine|\.(hasys[^/]*|git|ssh|gnupg|pki|npm|java|m2|gradle|composer|bundle|passenger|wp-cli|ansible|"
    r"fontconfig|oracle_jre_usage|snapshots|zfs|config/libreoffice)|"
    # The layers of containers, wherever their engine keeps them.
    r"(overlay2?|vfs/dir|btrfs/subvolumes)/[0-9a-z]{25,}(-init)?|io\.containerd\.snapshotter\.[^/]+)/",
    re.IGNORECASE,
)
_TRANSIENT_FILE = re.compile(
    # A log with only digits in its name is a segment of a database or a message queue.
    r"\.[^.]*|.*~|(?!\d+\.log$)(.*[-_.])?(log|out|err)([-_.][\d._-][\d._:TZ-]*)?(\.(txt|gz|xz|bz2|zst|zip|old))?|"
    r"core(\.\d+)?|(.*[-_.])?(pid|lock|lck|te?mp|swp|part|pyc|cache|stamp|hprof)|dead\.letter|random_seed",
    re.IGNORECASE,
)
_MACHINE_STATE = re.compile(
    r"/var/lib/(logrotate[^/]*|sudo|sss|nginx|apache2|httpd|varnish|php/(modules|opcache|wsdlcache)|letsencrypt|snmp|"
    r"net-snmp|selinux|containerd|docker/(?!volumes/)[^/]+|containers/storage/(?!volumes/)[^/]+|lxcfs|snapd|pacemaker|"
    r"heartbeat)/|/var/(crash|db/sudo|spool/(cron|anacron|abrt))/|/var/(spool/)?mail/(root|mail|nobody)/|/snap/"
)
"""The state of tools that applications and jobs run, and the buffers of web servers."""
_CACHE_PARENT = re.compile(r"/var/cache(/[^/]+)?")
_CACHED_SESSIONS = re.compile(r"/var/cache/[^/]+/sessions?([-_]data)?/")
"""Some packages keep sessions among their caches. Without them, every user must log in again."""
_MAIL_DIRECTORIES = (
    "/var/mail", "/var/spool/mail", "/var/spool/postfix", "/var/spool/exim", "/var/spool/exim4", "/var/spool/mqueue",
    "/var/spool/mqueue-client", "/var/spool/clientmqueue", "/var/spool/nullmailer", "/var/spool/dma",
)  # fmt: skip
_MAIL_SERVERS = ("postfix", "exim", "sendmail", "opensmtpd", "dovecot", "courier")
_BACKUP = re.compile(
    r"[/._-](backups?|dumps?)(/|[._-][^/]*/)|[._-](bak|old|orig)[\d._-]*(/|$)|"
    r"\.(sql|dump)(\.(gz|xz|bz2|zst))?$",
    re.IGNORECASE,
)
_SHARED_DIRECTORY = re.compile(
    r"/(etc|home(/[^/]+)?|media|mnt|opt|root|srv|usr(/local)?(/(share|etc|s?bin|lib|var))?|"
    r"var(/(cache/[^/]+|lib(/private)?|local|opt|spool))?)?"
)
_SERVICE_DIRECTORY = re.compile(r"/(etc|var/(lib(/private)?|local|opt|spool))/[^/]+")
_CONTAINER_VOLUME = re.compile(r".*/volumes/[^/]+/_data(?=/)")
_GENERATED_NAME = re.compile(r"[\d_.-]+|[0-9a-f]{1,2}|[0-9a-f-]{16,}")
"""The names of the subdirectories that a program creates for each day, record or digest."""


class DataScope:
    """The part of this machine in which unreplicated data can lie. No method enters any other part.

    Network file systems and the ``managed`` paths are outside it for the reasons that ``Machine`` gives.
    """

    def __init__(self, managed: Collection[str], ignored: Collection[str] = (), root: str = "") -> None:
        """``root`` is the directory that stands for ``/``."""
        self.root, self._managed = root, managed
        self._last_directory = "", False
        mounts = {
            mount.point.removeprefix(root) or "/": mount
            for mount in parse_mountinfo(read_virtual_file(MOUNTINFO_PATH))
            if is_below(mount.point, root)
        }
        # A group's disk can also be visible elsewhere, through a bind mount.
        moving = {mount.device for point, mount in mounts.items() if mount.root == "/" and point in managed}
        disks = {point: mount for point, mount in mounts.items() if is_disk(mount) and mount.device not in moving}
        self._excluded = tuple(f"{path.rstrip('/')}/" for path in (*managed, *ignored, *mounts.keys() - {*disks, "/"}))
        self.mounts = [mount for point, mount in disks.items() if self.contains_directory(point)]

    def contains_directory(self, path: str) -> bool:
        """Return whether a directory can hold lasting data, judging by its path alone."""
        prefix = f"{path.rstrip('/')}/"
        may_hold_sessions = _CACHE_PARENT.fullmatch(path) or _CACHED_SESSIONS.match(prefix)
        return not (
            prefix.startswith(self._excluded)
            or (_TRANSIENT_DIRECTORY.search(prefix) and not may_hold_sessions)
            or _MACHINE_STATE.match(prefix)
            or is_in_protected_tree(path)
        )

    def contains_file(self, path: str) -> bool:
        """Return whether a file can be lasting data, judging by its path alone."""
        directory, name = os.path.split(path)
        if directory != self._last_directory[0]:  # A search asks about many files of one directory in a row.
            self._last_directory = directory, self.contains_directory(directory)
        return self._last_directory[1] and not (
            _TRANSIENT_FILE.fullmatch(name)
            or _CACHE_PARENT.fullmatch(directory)
            or f"{path}/".startswith(self._excluded)
            or _MACHINE_STATE.match(f"{path}/")
            or (directory == "/etc" and check_replicable_file(path.rstrip("-")))
        )

    def stat_data(self, path: str) -> os.stat_result | None:
        """Return the metadata of a file, or None if it is missing, empty or not lasting data."""
        with suppress(OSError):
            if self.contains_file(path) and stat.S_ISREG((info := os.lstat(self.root + path)).st_mode) and info.st_size:
                return info
        return None

    def stat_directory(self, path: str) -> os.stat_result | None:
        """Return the metadata of a directory, or None if it is missing, a link or outside the scope."""
        with suppress(OSError):
            if self.contains_directory(path) and stat.S_ISDIR((info := os.lstat(self.root + path)).st_mode):
                return info
        return None

    def is_gone(self, path: str) -> bool:
        """Return whether a path in the scope no longer exists."""
        return not f"{path}/".startswith(self._excluded) and not os.path.lexists(self.root + path)

    def list_entries(
        self, directory: str, limit: int, *, with_files: bool = True
    ) -> Iterator[tuple[str, os.stat_result]]:
        """Yield the data files and the subdirectories in the scope, from the first ``limit`` entries of a directory."""
        entries = []
        with suppress(OSError):
            if self.contains_directory(directory):
                with os.scandir(self.root + directory) as iterator:
                    first = islice(iterator, limit)
                    entries = [entry for entry in first if with_files or entry.is_dir(follow_symlinks=False)]
        for entry in entries:
            path = f"{directory.rstrip('/')}/{entry.name}"
            if f"{path}/".startswith(self._excluded):
                continue
            with suppress(OSError):
                if not entry.is_dir(follow_symlinks=False):
                    if info := self.stat_data(path):
                        yield path, info
                elif self.contains_directory(path):
                    yield path, entry.stat(follow_symlinks=False)

    def can_replicate(self, directory: str) -> bool:
        """Return whether a directory can belong to one application, and overlaps nothing that hasys manages."""
        return not (
            _SHARED_DIRECTORY.fullmatch(directory)
            or check_replicable_path(directory)
            or any(is_below(path, directory) for path in self._managed)
        )

    def find_root(self, file: str, info: os.stat_result) -> str:
        """Return the directory that would replicate a file and those like it, or the file if there is none."""
        if volume := _CONTAINER_VOLUME.match(file):
            return volume[0]
        parts = file.split("/")
        ancestors = ("/".join(parts[:end]) for end in range(2, len(parts)))
        candidates = [path for path in ancestors if path.isprintable() and self.can_replicate(path)]
        for path in candidates if info.st_uid else ():
            with suppress(OSError):
                if _may_write(info, os.lstat(self.root + path)):
                    return path
        for path in candidates:
            if _SERVICE_DIRECTORY.fullmatch(path) or _GENERATED_NAME.fullmatch(parts[path.count("/") + 1]):
                return path
        return candidates[-1] if candidates else file


def is_disk(mount: Mount) -> bool:
    """Return whether a mount shows a local file system that survives a reboot."""
    return mount.type in _DISK_TYPES


def is_backup(file: str) -> bool:
    """Return whether the path of a file marks it as a copy, which the application does not read."""
    return bool(_BACKUP.search(file))


def list_foreign_spools(units: Iterable[str]) -> tuple[str, ...]:
    """Return the directories in which these units write only by sending mail through the machine's mail server."""
    return () if any(unit.startswith(_MAIL_SERVERS) for unit in units) else _MAIL_DIRECTORIES


def _may_write(file: os.stat_result, directory: os.stat_result) -> bool:
    """Return whether the owner of a file may create files in a directory."""
    group_permission = stat.S_IWGRP if directory.st_gid == file.st_gid else 0
    return directory.st_uid == file.st_uid or bool(directory.st_mode & (stat.S_IWOTH | group_permission))
