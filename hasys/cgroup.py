"""Control groups (version 2) of one node: where they are, whether anything runs in them, and how it ends.

``<mount>/hasys.<instance>/agent`` holds the agent and its helpers, ``.../groups/<group>/<resource>`` the processes of a
resource. ``cgroup.kill`` (Linux 5.14) works on stopped processes and on those that fork meanwhile.
"""

from __future__ import annotations

import errno
import os
import signal
from glob import glob
from pathlib import Path

from hasys import procfs
from hasys.disks import users

MOUNTS = Path("/proc/mounts")
DEFAULT_MOUNT_POINT = "/sys/fs/cgroup"


def mount_point(mounts: Path = MOUNTS) -> Path | None:
    """Where the unified hierarchy is mounted; None when it is not. Below /sys/fs/cgroup if it is there, else the first
    place: copies in chroots show a part of another tree."""
    points = [fields[1] for line in mounts.read_text().splitlines() if (fields := line.split())[2:3] == ["cgroup2"]]
    for path in sorted(points, key=lambda path: not path.startswith(DEFAULT_MOUNT_POINT)):
        return Path(path.encode().decode("unicode_escape"))
    return None


def node_path(root: Path, instance: str) -> Path:
    """The node's part of the hierarchy."""
    return root / f"hasys.{instance}"


def expand(path: str | Path) -> list[str]:
    """The groups that a path with wildcards means now; without any, itself."""
    text = str(path)
    return glob(text) if "*" in text or "?" in text else [text]


def is_populated(path: str | Path) -> bool:
    """Whether any process lives in the groups or below. A group that does not exist is empty."""
    return any(map(_is_populated, expand(path)))


def _is_populated(path: str) -> bool:
    try:
        return b"populated 1" in Path(path, "cgroup.events").read_bytes()
    except OSError as e:
        if e.errno in (errno.ENOENT, errno.ENODEV):  # the latter: removed while it was read
            return False
        raise


def has_live_processes(path: str | Path, always_live: str = "") -> bool:
    """Can anything in the group or below run another instruction? Not what was killed and hangs in the kernel, unless
    its name is ``always_live``: what it is at may still be done."""
    if not is_populated(path):
        return False
    return any(
        not users.is_hung(pid) or procfs.read_value(f"/proc/{pid}/comm") == always_live for pid in _read_pids(path)
    )


def kill(path: str | Path) -> None:
    """SIGKILL for everything in the groups and below; returns before they are dead. Raises ``OSError``."""
    for match in expand(path):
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
    """The processes in the group and below, as this process's namespace numbers them (0: not visible in it)."""
    return [pid for pid in _read_pids(path) if pid]


def _read_pids(path: str | Path) -> list[int]:
    pids: list[int] = []
    for directory in (directory for match in expand(path) for directory, _, _ in os.walk(match)):
        try:
            pids += [int(line) for line in Path(directory, "cgroup.procs").read_text().split()]
        except OSError:
            continue  # removed while it was read
    return pids


def contains_self(path: str | Path) -> bool:
    """Whether the calling process is in the group or below: then it must never be killed by us."""
    return os.getpid() in processes(path)


def remove(path: str | Path) -> None:
    """Remove an empty group and those below it; one that is in use stays."""
    for directory, _, _ in os.walk(path, topdown=False):
        try:
            os.rmdir(directory)
        except OSError:
            continue
