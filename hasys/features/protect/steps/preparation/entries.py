"""Describe a file in the same way on both nodes, and decide which paths a preparation may touch."""

import os
import re
import socket
import stat
import sys
from collections.abc import Collection, Iterable
from contextlib import suppress
from functools import cache
from pathlib import Path

import hasys
from hasys.comparison.config_text import Digester
from hasys.comparison.examination import Examiner
from hasys.comparison.machine import Accounts, Machine, is_remote
from hasys.comparison.packages import hash_file, open_database
from hasys.comparison.software.listing import ProgramFile, describe_script, is_in_library
from hasys.config import NodeConfig
from hasys.features.protect.steps.preparation.blueprint import ABSENT, DIRECTORY, FILE, LINK, Entry
from hasys.model.difference_rules import is_other_script
from hasys.model.protected_paths import check_replicable_file
from hasys.util.installation import find_home

MAX_HASHED_BYTES = 256 << 20
"""A larger file is compared by its size and its modification time."""
CONFIG_TREES = ("/etc/", "/usr/local/etc/")
_LOCAL_PATH = re.compile(
    r"/(proc|sys|dev|run|var/(run|lock|cache/debconf|spool/cron|lib/(systemd|dbus|cloud|apt|dnf|ucf)))(/.*)?"
    r"|/etc/((passwd|g?shadow|group|sub[ug]id)-?|hosts(\.allow|\.deny)?|resolv\.conf|nsswitch\.conf|mtab|localtime|adjtime"
    r"|timezone|(\w+-)?release|debian_version|ld\.so\.cache|sudoers|krb5\.keytab|nftables\.conf|iptables|ufw|firewalld"
    r"|ssh|sssd|cloud|udev|lvm|mdadm|drbd\.d|apt|dpkg|dnf|yum\.repos\.d|systemd/network|sysconfig/network|environment"
    r"|default/(grub|locale)|locale\.(conf|gen)|security/opasswd|pam\.d/(common-.*|.*-auth|sshd|login|su|sudo)"
    r"|ssl/certs/ca-certificates\.crt|pki/ca-trust/extracted|systemd/system/[^/]+\.(wants|requires)|rc\w\.d|rc\.local"
    r"|(ana)?crontab|cron\.\w+|logrotate\.(d|conf)|postgresql)(/.*)?"
    r"|/(etc|usr)/(.*/)?[^/]*hasys.*|.*/(\.ssh|\.hasys[^/]*)(/.*)?",
    re.DOTALL,
)
"""The machine's identity and state, whatever would start or schedule something, and what PostgreSQL shares itself."""
_COPIED_XATTRS = ("user.", "system.posix_acl_", "security.capability")
_TYPES = {stat.S_IFREG: FILE, stat.S_IFDIR: DIRECTORY, stat.S_IFLNK: LINK}


def open_examiner(config: NodeConfig, managed_paths: Collection[str]) -> Examiner:
    """Return the comparison's view of this machine. Its digests need no key, because only the nodes see them."""
    machine, host = Machine(), socket.gethostname()
    machine.begin_pass(managed_paths)
    identities = {config.name, *config.me.addresses, host, host.partition(".")[0]} - {"", "localhost"}
    return Examiner(machine, open_database(machine), Digester(b"", tuple(sorted(identities))))


def list_own_paths(config: NodeConfig) -> list[str]:
    """Return the directories of hasys, wherever it is installed."""
    paths = [config.path.parent.parent, config.data_dir, config.run_dir, find_home() or Path(hasys.__file__).parent]
    return [*map(os.path.realpath, paths), *([sys.prefix] if sys.prefix != sys.base_prefix else [])]


class Files:
    """The files of this machine."""

    def __init__(self, examiner: Examiner, excluded: Iterable[str]) -> None:
        self._examiner = examiner
        self.mounts = examiner.machine.mounts
        remote = (point for point, mount in self.mounts.items() if is_remote(mount))
        self._excluded = tuple(f"{path}/" for path in (*excluded, *remote) if path != "/")
        self.boundaries = frozenset((*(path[:-1] for path in self._excluded), *self.mounts))
        """The paths that a walk through a tree does not enter."""
        self._user_name, self._group_name = cache(Accounts().user_name), cache(Accounts().group_name)

    def is_off_limits(self, path: str) -> bool:
        """Return whether a real path must be neither copied nor replaced."""
        return bool(f"{path}/".startswith(self._excluded) or _LOCAL_PATH.fullmatch(path) or check_replicable_file(path))

    def has_foreign_content(self, directory: str) -> bool:
        """Return whether a mount or an excluded path lies at or below a directory."""
        return any(f"{path}/".startswith(f"{directory}/") for path in (*self._excluded, *self.mounts))

    def describe(self, path: str) -> Entry:
        """Return the entry at a path. The type of a socket or a device is empty."""
        try:
            info = os.lstat(path)
        except FileNotFoundError, NotADirectoryError:
            return Entry(path, ABSENT)
        kind = _TYPES.get(stat.S_IFMT(info.st_mode), "")
        user, group = self._user_name(info.st_uid), self._group_name(info.st_gid)
        entry = Entry(path, kind, mode=stat.S_IMODE(info.st_mode), user=user, group=group)
        if kind == LINK:
            return entry._replace(content=os.readlink(path))
        entry = entry._replace(xattrs=read_xattrs(path))
        if kind != FILE:
            return entry
        is_hashed = info.st_size <= MAX_HASHED_BYTES
        content = hash_file(path, "sha256") if is_hashed else f"{info.st_size}@{int(info.st_mtime)}"
        is_setting = path.startswith(CONFIG_TREES) or path.endswith((".conf", ".env", ".ini", ".properties", ".yml"))
        is_setting &= path.startswith(CONFIG_TREES) or not is_in_library(path)  # There, every byte is compared.
        fact = self._examiner.examine(f"file:{path}", is_running=False) if is_setting else None
        attributes = (
            dict(fact.attributes) if fact else describe_script(ProgramFile(path, info), self._examiner.digester)
        )
        return entry._replace(size=info.st_size, modified_ns=info.st_mtime_ns, content=content, fact=attributes)


def sign_tree(path: str) -> frozenset[tuple[int, int, int]]:
    """Return a value that changes when a file at or below a path is written. It is empty if there is no file.

    The time of the last status change is of no use, because the replacement of another hard link changes it too.
    """
    inner = os.walk(path) if not os.path.islink(path) else ()
    found = set()
    for name in (path, *(f"{parent}/{name}" for parent, _, names in inner for name in names)):
        with suppress(FileNotFoundError, NotADirectoryError):
            if not stat.S_ISDIR((info := os.lstat(name)).st_mode):
                found.add((info.st_ino, info.st_size, info.st_mtime_ns))
    return frozenset(found)


def read_xattrs(path: str) -> dict[str, str]:
    """Return the extended attributes that are copied. The Standby's own policy assigns the SELinux label."""
    with suppress(OSError):
        return {name: os.getxattr(path, name).hex() for name in os.listxattr(path) if name.startswith(_COPIED_XATTRS)}
    return {}


def has_same_content(ours: Entry, theirs: Entry) -> bool:
    """Return whether two entries are equal, or differ only as the comparison expects of two nodes."""
    if ours.type != theirs.type:
        return False
    if ours.content == theirs.content:
        return True
    first, second = ours.fact, theirs.fact
    is_per_host = "secret" in first and "content" not in first
    is_adapted = first.get("content") != second.get("content") and first.get("portable", "") == second.get("portable")
    is_adapted &= not is_other_script(first, second)
    return is_per_host or is_adapted or ("packaged" in first and "packaged" in second)
