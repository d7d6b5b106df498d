"""Locate, inspect and kill the version 2 control groups of one node.

``<mount>/hasys.<instance>/agent`` holds the agent and its helpers, and ``.../groups/<group>/<resource>`` holds the
processes of a resource. ``cgroup.kill`` (Linux 5.14) also works on stopped processes and on processes that fork
concurrently.
"""

from __future__ import annotations

import errno
import os
import signal
from glob import glob
from pathlib import Path

from hasys.linux import procfs
from hasys.linux.disks import process_holders

MOUNTS = Path("/proc/mounts")
DEFAULT_MOUNT_POINT = "/sys/fs/cgroup"


def mount_point(mounts: Path = MOUNTS) -> Path | None:
    """Return the mount point of the unified hierarchy, or None if it is not mounted.

    A mount under /sys/fs/cgroup is preferred, and otherwise the first one is used, because mounts in chroots show only
    part of another tree.
    """
    points = [fields[1] for line in mounts.read_text().splitlines() if (fields := line.split())[2:3] == ["cgroup2"]]
    for path in sorted(points, key=lambda path: not path.startswith(DEFAULT_MOUNT_POINT)):
        return Path(path.encode().decode("unicode_escape"))
    return None


def node_path(root: Path, instance: str) -> Path:
    """Return the node's subtree of the hierarchy."""
    return root / f"hasys.{instance}"


def expand_wildcards(path: str | Path) -> list[str]:
    """Return the cgroups that currently match a path with wildcards, or the path itself if it has none."""
    text = str(path)
    return glob(text) if "*" in text or "?" in text else [text]


def is_populated(path: str | Path) -> bool:
    """Return whether any process is in the matching cgroups or below them. A cgroup that does not exist is empty."""
    return any(map(_is_populated, expand_wildcards(path)))


def _is_populated(path: str) -> bool:
    try:
        return b"populated 1" in Path(path, "cgroup.events").read_bytes()
    except OSError as e:
        if e.errno in (errno.ENOENT, errno.ENODEV):  # ENODEV: removed during the read
            return False
        raise


def has_live_processes(path: str | Path, always_live: str = "") -> bool:
    """Return whether any process in the cgroup or below it can still execute an instruction.

    A killed process that hangs in the kernel does not count, unless its name is ``always_live``: the operation that
    such a process started may still complete.
    """
    if not is_populated(path):
        return False
    return any(
        not process_holders.is_hung_after_kill(pid) or procfs.read_value(f"/proc/{pid}/comm") == always_live
        for pid in _read_pids(path)
    )


def kill(path: str | Path) -> None:
    """Send SIGKILL to every process in the matching cgroups and below them, without waiting. May raise ``OSError``."""
    for match in expand_wildcards(path):
        _kill(match)


def _kill(path: str) -> None:
    try:
        Path(path, "cgroup.kill").write_text("1")
        return
    except FileNotFoundError:
        if not os.path.exists(path):
            return
    for pid in processes(path):  # before Linux 5.14
        try:
            os.kill(pid, signal.SIGKILL)
        except ProcessLookupError:
            continue


def processes(path: str | Path) -> list[int]:
    """Return the PIDs in the cgroup and below it, except those that are not visible in this PID namespace."""
    return [pid for pid in _read_pids(path) if pid]


def _read_pids(path: str | Path) -> list[int]:
    pids: list[int] = []
    for directory in (directory for match in expand_wildcards(path) for directory, _, _ in os.walk(match)):
        try:
            pids += [int(line) for line in Path(directory, "cgroup.procs").read_text().split()]
        except OSError:
            continue  # removed during the read
    return pids


def contains_self(path: str | Path) -> bool:
    """Return whether the calling process is in the cgroup or below it, in which case it must not kill the cgroup."""
    return os.getpid() in processes(path)


def remove(path: str | Path) -> None:
    """Remove a cgroup and its descendants, except those that are still in use."""
    for directory, _, _ in os.walk(path, topdown=False):
        try:
            os.rmdir(directory)
        except OSError:
            continue
