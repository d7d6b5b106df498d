"""Give existing accounts other IDs, together with their files."""

import os
import re
import shutil
import stat
import struct
from collections.abc import Collection, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

from hasys.comparison.machine import Accounts, is_remote
from hasys.features.protect.steps.preparation.accounts import label
from hasys.features.protect.steps.preparation.blueprint import GROUP, USER
from hasys.features.protect.steps.preparation.entries import read_xattrs
from hasys.features.protect.steps.preparation.journal import Journal, Move
from hasys.model.coded_messages import msg
from hasys.model.mount_table import MOUNTINFO_PATH, parse_mountinfo
from hasys.node.programs import systemctl
from hasys.util import commands

_VITAL_UNIT = re.compile(r"(hasys|dbus|sshd?[.@]|systemd-(?!timesyncd|resolved)|network|Network|user@|crond?\.).*")
"""The services whose restart would end sessions, jobs or the network."""
_FOREIGN_TREES = (
    "/proc", "/sys", "/snap", "/.snapshots", "/var/snap/lxd",
    *(f"/var/lib/{name}" for name in ("docker", "containerd", "containers", "lxc", "lxd", "incus", "machines")),
)  # fmt: skip
"""The directories in which an ID does not refer to this machine's accounts."""
_ACL_TAGS = {2: USER, 8: GROUP}

_Changes = Mapping[tuple[str, int], int]
"""The new ID for each kind and old ID."""


def list_processes() -> Iterator[tuple[Path, str]]:
    """Yield the directory of each process outside containers, and its system service or ""."""
    namespace = os.readlink("/proc/self/ns/pid")
    for directory in Path("/proc").glob("[0-9]*"):
        with suppress(OSError):
            if os.readlink(directory / "ns/pid") == namespace:
                pattern = r"^\d+:(?:name=systemd)?:.*/system\.slice/(?:[^/\n]+\.slice/)*([^/\n]+\.service)"
                match = re.search(pattern, (directory / "cgroup").read_text(), re.MULTILINE)
                yield directory, match[1] if match else ""


def list_processes_with(move: Move) -> Iterator[tuple[Path, str, str]]:
    """Yield the directory, the system service and the name of each process outside containers that has the old ID."""
    for directory, unit in list_processes():
        with suppress(OSError):
            lines = (directory / "status").read_text(errors="replace").splitlines()
            status = {name: value.split() for name, _, value in (line.partition(":") for line in lines)}
            ids = {USER: status["Uid"], GROUP: status["Gid"] + status["Groups"]}
            if str(move.old) in ids[move.kind] and status["State"][0] != "Z":
                yield directory, unit, " ".join(status["Name"])


def find_affected_units(moves: Sequence[Move], managed_units: Collection[str]) -> tuple[list[str], list[str]]:
    """Return the services that must stop during the moves, and the obstacles."""
    units, obstacles = set(), {}
    for move in moves:
        for directory, unit, name in list_processes_with(move):
            if unit and unit not in managed_units and not _VITAL_UNIT.fullmatch(unit):
                units.add(unit)
                continue
            obstacles[move] = msg(
                "preparation.account_in_use",
                "{account} must give up the ID {id}, but {program} (process {pid}) uses it; log that user out, "
                "or stop that program",
                account=label(move.kind, move.name),
                id=move.old,
                program=unit or name,
                pid=directory.name,
            )
    return sorted(units), list(obstacles.values())


def renumber(journal: Journal, rounds: Sequence[Sequence[Move]], units: Sequence[str], kept: Collection[str]) -> None:
    """Carry out the rounds of moves while ``units`` are stopped. Files in the ``kept`` directories stay as they are.

    Every new ID of a round is free before it, so an interrupted round can be repeated.
    """
    stopped = tuple(dict.fromkeys((*journal.state.stopped_units, *units)))
    journal.save(replace(journal.state, stopped_units=stopped))
    try:
        if stopped:
            systemctl("stop", "--", *stopped)
        for moves in filter(None, rounds):
            journal.save(replace(journal.state, moves=tuple(moves)))
            for move in moves:
                _change_account(move)
            change_owners("/", {(move.kind, move.old): move.new for move in moves}, {*kept, *_list_foreign_trees()})
            commands.run(["sync", "--file-system", "/", "/var", "/etc"], timeout=commands.UNTIL_STALLED)
            journal.save(replace(journal.state, moves=()))
            if shutil.which("udevadm"):  # Its rules have the numbers of the groups that own devices.
                commands.run(["udevadm", "control", "--reload"], timeout=commands.UNTIL_STALLED, check=False)
    finally:
        if stopped:
            systemctl("start", "--no-block", "--", *stopped)
    journal.save(replace(journal.state, stopped_units=()))


def _change_account(move: Move) -> None:
    command = ["usermod", "--uid"] if move.kind == USER else ["groupmod", "--gid"]
    result = commands.run([*command, str(move.new), "--", move.name], timeout=commands.UNTIL_STALLED, check=False)
    lookup = Accounts().user_name if move.kind == USER else Accounts().group_name
    if lookup(move.new) != move.name:  # usermod also fails if only the home directory is a read-only replica.
        result.check()


def _list_foreign_trees() -> list[str]:
    mounts = {mount.point: mount for mount in parse_mountinfo(os.fsdecode(Path(MOUNTINFO_PATH).read_bytes()))}
    return [*_FOREIGN_TREES, *(point for point, mount in mounts.items() if is_remote(mount) or not mount.writable)]


def change_owners(root: str, changes: _Changes, skipped: Collection[str]) -> None:
    """Replace IDs below a directory. No link is followed, even if it appears during the walk."""
    for parent, directories, files, descriptor in os.fwalk(root):
        if parent != root and {"etc", "usr"} <= set(directories) and os.path.exists(f"{parent}/etc/os-release"):
            directories.clear()  # A container or a backup of a machine has its own accounts.
            continue
        directories[:] = (name for name in directories if os.path.join(parent, name) not in skipped)
        for name in (*directories, *files):
            with suppress(FileNotFoundError):
                info = os.lstat(name, dir_fd=descriptor)
                path = os.path.join(parent, name)
                is_affected = (USER, info.st_uid) in changes or (GROUP, info.st_gid) in changes
                if path not in skipped and (is_affected or (not stat.S_ISLNK(info.st_mode) and read_xattrs(path))):
                    _change_owner(os.open(name, os.O_PATH | os.O_NOFOLLOW, dir_fd=descriptor), changes)


def _change_owner(descriptor: int, changes: _Changes) -> None:
    try:
        info, handle = os.fstat(descriptor), f"/proc/self/fd/{descriptor}"
        owner = changes.get((USER, info.st_uid), -1), changes.get((GROUP, info.st_gid), -1)
        xattrs = read_xattrs(handle)
        if owner != (-1, -1):
            os.chown(handle, *owner)
            if info.st_mode & (stat.S_ISUID | stat.S_ISGID):  # chown clears these bits, and the capabilities.
                os.chmod(handle, stat.S_IMODE(info.st_mode))
        remaining = read_xattrs(handle)
        for name, text in xattrs.items():
            value = _change_acl(bytes.fromhex(text), changes) if name.startswith("system.") else bytes.fromhex(text)
            if value.hex() != remaining.get(name):
                os.setxattr(handle, name, value)
    finally:
        os.close(descriptor)


def _change_acl(acl: bytes, changes: _Changes) -> bytes:
    items = struct.iter_unpack("<HHI", acl[4:])
    changed = sorted((tag, changes.get((_ACL_TAGS.get(tag, ""), number), number), mode) for tag, mode, number in items)
    return acl[:4] + b"".join(struct.pack("<HHI", tag, mode, number) for tag, number, mode in changed)
