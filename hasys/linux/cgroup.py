"""Locate, inspect, freeze and kill the control groups of one node.

``<mount>/hasys.<instance>/agent`` holds the agent and its helpers, and ``.../groups/<group>/<resource>`` holds the
processes of a resource. ``<mount>`` is the hierarchy in which systemd tracks processes: that of version 2, or in
systemd's legacy mode the version 1 hierarchy ``name=systemd``. hasys uses no controller, so either is sufficient.
"""

import contextlib
import errno
import os
import signal
from collections.abc import Iterator
from glob import glob
from pathlib import Path

from hasys.linux import procfs
from hasys.linux.disks import process_holders

MOUNTS = Path("/proc/mounts")
DEFAULT_MOUNT_POINT = "/sys/fs/cgroup"
LEGACY_NAME = "name=systemd"
"""Identifies systemd's version 1 hierarchy, in mount options and in /proc/PID/cgroup."""
QUIESCE_DIR = "quiesce"
"""The child of an Application's cgroup in which hasys runs the ``quiesce`` commands."""
MAX_KILL_PASSES = 100
"""Limits how long one call of :func:`kill` follows processes that fork, so that the guard stays responsive."""
_ABSENT = (errno.ENOENT, errno.ENODEV, errno.ENOTDIR)
"""The errors for a path that is no cgroup. ENODEV means that it was removed after the file was opened."""


def mount_point(mounts: Path = MOUNTS) -> Path | None:
    """Return the mount point of the hierarchy that hasys uses, or None if no suitable one is mounted.

    All processes of a node must get the same answer, also if a program such as ``ip vrf`` mounts cgroup2 on a legacy
    host later. There, cgroup2 is therefore chosen only if a node already uses it, as older versions of hasys did.
    """
    table = [fields for line in mounts.read_text().splitlines() if len(fields := line.split()) > 3]
    unified = _preferred([fields[1] for fields in table if fields[2] == "cgroup2"])
    legacy = _preferred([f[1] for f in table if f[2] == "cgroup" and LEGACY_NAME in f[3].split(",")])
    if unified is None or legacy is None:
        return unified or legacy
    is_legacy_mode = is_used_by_systemd(legacy) and not is_used_by_systemd(unified)
    return legacy if is_legacy_mode and not any(unified.glob("hasys.*")) else unified


def _preferred(points: list[str]) -> Path | None:
    """Return a mount point under /sys/fs/cgroup, or else the first. Mounts in chroots show only part of a tree."""
    for path in sorted(points, key=lambda path: not path.startswith(DEFAULT_MOUNT_POINT)):
        return Path(path.encode().decode("unicode_escape"))
    return None


def is_used_by_systemd(root: Path) -> bool:
    """Return whether systemd tracks its units in the hierarchy that is mounted at ``root``."""
    return os.path.isdir(root / "init.scope")


def is_version_1(path: Path) -> bool:
    """Return whether an existing cgroup belongs to a version 1 hierarchy."""
    return os.path.isfile(path / "notify_on_release")


def parse_membership(text: str, root: Path | None) -> str:
    """Return a process's path in the hierarchy at ``root``, given the content of its /proc/PID/cgroup."""
    name = LEGACY_NAME if root is not None and is_version_1(root) else ""
    entries = (line.split(":", 2) for line in text.splitlines())
    return next((entry[2] for entry in entries if len(entry) == 3 and entry[1] == name), "/")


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


def has_program(path: str | Path) -> bool:
    """Like :func:`is_populated`, but ignore the ``quiesce`` commands, which come and go while the program runs."""
    helper = f"{path}/{QUIESCE_DIR}"
    had_helper, populated = os.path.isdir(helper), is_populated(path)
    if populated and (had_helper or os.path.isdir(helper)):  # It may be removed or created at any time.
        return any(True for _ in _iterate_pids(str(path), skip=helper))
    return populated


def _is_populated(path: str) -> bool:
    try:
        return b"populated 1" in Path(path, "cgroup.events").read_bytes()
    except OSError as e:
        _raise_unless_absent(e)
    return any(True for _ in _iterate_pids(path))  # Version 1 has no cgroup.events.


def has_live_processes(path: str | Path, always_live: str = "", *, ignore_exiting: bool = False) -> bool:
    """Return whether any process in the cgroup or below it can still execute an instruction.

    A killed process that hangs in the kernel does not count, unless its name is ``always_live``: the operation that
    such a process started may still complete. One that hangs in its exit counts, unless ``ignore_exiting`` is true.
    """
    if not is_populated(path):
        return False
    return any(
        not process_holders.is_hung_after_kill(pid, or_in_exit=ignore_exiting)
        or procfs.read_value(f"/proc/{pid}/comm") == always_live
        for pid in _read_pids(path)
    )


def kill(path: str | Path) -> None:
    """Send SIGKILL to every process in the matching cgroups and below them, without waiting. May raise ``OSError``."""
    for match in expand_wildcards(path):
        _kill(match)


def _kill(path: str) -> None:
    try:
        # With O_CREAT, the kernel would report a missing file as EACCES.
        descriptor = os.open(f"{path}/cgroup.kill", os.O_WRONLY | os.O_CLOEXEC)
        try:
            os.write(descriptor, b"1")
        finally:
            os.close(descriptor)
    except OSError as e:
        _raise_unless_absent(e)
        _kill_individually(path)


def _kill_individually(path: str) -> None:
    """Kill the processes of a cgroup that has no ``cgroup.kill``, until a pass finds no new one.

    A process cannot complete a fork once SIGKILL is pending, so only a child that was created between the listing and
    the signal survives a pass. The cgroup is not frozen first, because it would stay frozen if the caller died.
    """
    killed = {0}  # A process in another PID namespace is listed as 0.
    for _ in range(MAX_KILL_PASSES):
        count = len(killed)
        for pid in _iterate_pids(path):
            if pid not in killed:
                with contextlib.suppress(ProcessLookupError):
                    os.kill(pid, signal.SIGKILL)
                killed.add(pid)
        if len(killed) == count:
            return


def can_freeze(path: str) -> bool:
    """Return whether the matching cgroups have a freezer, which needs version 2 and Linux 5.2."""
    return all(os.path.exists(f"{match}/cgroup.freeze") or not os.path.isdir(match) for match in expand_wildcards(path))


def freeze(path: str) -> list[str]:
    """Freeze the matching cgroups, and return those that were not frozen before. May raise ``OSError``.

    There is no need to wait for ``cgroup.events``. A process that is blocked in the kernel, for example on a FUSE
    request, never counts as frozen there, but it stops before it returns to user space. SIGKILL still ends it.
    """
    return [match for match in expand_wildcards(path) if not is_frozen(match) and _set_frozen(match, b"1")]


def thaw(path: str) -> None:
    """Undo :func:`freeze`. May raise ``OSError``."""
    for match in expand_wildcards(path):
        _set_frozen(match, b"0")


def is_frozen(path: str | Path) -> bool:
    """Return whether this cgroup itself has been told to freeze."""
    return procfs.read_value(f"{path}/cgroup.freeze") == "1"


def kill_frozen(root: Path) -> None:
    """Kill the processes of each frozen cgroup below ``root``, and thaw it so that it can be used again."""
    for directory, _, _ in os.walk(root):
        if is_frozen(directory):
            kill(directory)
            thaw(directory)


def _set_frozen(path: str, value: bytes) -> bool:
    try:
        with open(f"{path}/cgroup.freeze", "r+b", buffering=0) as file:
            file.write(value)
    except OSError as e:
        _raise_unless_absent(e)
        return False
    return True


def processes(path: str | Path) -> list[int]:
    """Return the PIDs in the cgroup and below it, except those that are not visible in this PID namespace."""
    return [pid for pid in _read_pids(path) if pid]


def _read_pids(path: str | Path) -> list[int]:
    return [pid for match in expand_wildcards(path) for pid in _iterate_pids(match)]


def _iterate_pids(path: str, skip: str = "") -> Iterator[int]:
    """Yield the PIDs of each cgroup in a subtree as soon as they are read. An unreadable cgroup raises ``OSError``."""
    for directory, _, _ in os.walk(path, onerror=_raise_unless_absent):
        if directory == skip:
            continue
        try:
            with open(f"{directory}/cgroup.procs", "rb", buffering=0) as file:
                yield from map(int, file.read().split())
        except OSError as e:
            if e.errno != errno.EOPNOTSUPP:  # The processes of a threaded cgroup are listed in an ancestor.
                _raise_unless_absent(e)


def _raise_unless_absent(error: OSError) -> None:
    if error.errno not in _ABSENT:
        raise error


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
