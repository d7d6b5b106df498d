"""Find the processes and mounts that could write to a replicated directory without going through its worker.

Every function reads ``/proc`` and may block.
"""

import os
from collections.abc import Collection, Iterator, Mapping, Sequence
from contextlib import suppress
from pathlib import Path

from hasys.directories.paths import METADATA_DIR
from hasys.linux.disks import process_holders
from hasys.linux.disks.process_holders import HolderProcess
from hasys.model import mount_table as model_mount_table
from hasys.model.coded_messages import concat, join_texts, msg
from hasys.model.directory_exclusions import Excluded, directory_exclusion, parse_exclusions
from hasys.model.mount_table import Mount
from hasys.model.protected_paths import is_within
from hasys.model.value_class import value_class

MAX_NAMED_PROCESSES = 3
"""The maximum number of processes that a message names."""
_SOURCE_PREFIX = "hasys"
"""The source of every mount of hasys begins with this, except that of the read-only view."""
_STOP_ADVICE = msg(
    "directory_bypass.stop_advice", "stop it, and let the group start every program that uses the directory"
)


def describe_bypassing_writers(directories: Mapping[str, Collection[str]]) -> str:
    """Describe the processes or mounts that can write to the directories without being replicated.

    The text includes what to do about them. Return an empty string if there are none.

    ``directories`` maps each path to its exclusions.
    """
    if description := describe_writing_processes(directories):
        return concat(description, ": ", _STOP_ADVICE)
    return describe_bind_mounts(directories)


def describe_writing_processes(directories: Mapping[str, Collection[str]]) -> str:
    """Describe the processes and containers that have one of the directories open for writing, or return an empty
    string.
    """
    local_mounts = mount_table(Path(model_mount_table.MOUNTINFO_PATH))
    for path, exclude in directories.items():
        if processes := find_openers(path, local_mounts):
            return msg(
                "directory_bypass.in_use",
                "{path} is in use by {processes}",
                path=path,
                processes=format_processes(processes),
            )
        location = _Location.from_mount_table(path, exclude, local_mounts)
        if location is not None and (processes := _bypassing_containers(location, local_mounts)):
            return msg(
                "directory_bypass.in_container",
                "{path} is mounted in the container of {processes}",
                path=path,
                processes=format_processes(processes),
            )
    return ""


def find_openers(path: str, table: Sequence[Mount] | None = None) -> list[HolderProcess]:
    """Return the processes that have a file or their working directory in the directory, on a writable mount."""
    by_id = {m.id: m for m in table or mount_table(Path(model_mount_table.MOUNTINFO_PATH))}
    return [user for pid in _other_pids() if (user := _find_opener(pid, path, by_id)) is not None]


def describe_bind_mounts(directories: Mapping[str, Collection[str]], table: Sequence[Mount] | None = None) -> str:
    """Describe a writable bind mount of one of the directories or of anything in it, or return an empty string."""
    local_mounts = mount_table(Path(model_mount_table.MOUNTINFO_PATH)) if table is None else table
    for path, exclude in directories.items():
        location = _Location.from_mount_table(path, exclude, local_mounts)
        for m in local_mounts:
            visible = model_mount_table.mount_at(local_mounts, m.point) is m and not is_within(m.point, path)
            if location is not None and visible and location.is_bypassed_by(m):
                source = f"{path}{m.root.rstrip('/').removeprefix(location.root)}"
                return msg(
                    "directory_bypass.bind_mount",
                    t"{source} is also mounted at {m.point}, where writes would not be replicated; unmount "
                    t"it, remove it from /etc/fstab, and let the group mount it after the directory has "
                    t"started",
                )
    return ""


@value_class
class _Location:
    """The location of a directory on its file system."""

    path: str
    mount: Mount
    """The mount that contains the directory."""
    root: str
    """The path of the directory from the root of the file system, without a trailing slash."""
    exclude: Collection[str]

    @staticmethod
    def from_mount_table(path: str, exclude: Collection[str], table: Sequence[Mount]) -> _Location | None:
        containing = [m for m in table if is_within(path, m.point) and m.source.partition(":")[0] != _SOURCE_PREFIX]
        if not containing:
            return None
        mount = max(containing, key=lambda m: len(m.point))
        root = f"{mount.root.rstrip('/')}{path.removeprefix(mount.point.rstrip('/'))}"
        return _Location(path, mount, root, exclude)

    def is_bypassed_by(self, other: Mount) -> bool:
        """Return whether a mount gives write access to replicated files even after the worker has mounted over them."""
        if not other.writable or other.device != self.mount.device or not is_within(other.root, self.root):
            return False
        relative_path = other.root.removeprefix(self.root)
        local = parse_exclusions((METADATA_DIR, *self.exclude))
        if isinstance(directory_exclusion(local, relative_path), Excluded):
            return False
        # Propagation repeats the worker's mount on the directory itself. It never reaches a mount of a subdirectory,
        # unless that lies below the directory's own path and is covered with it.
        covered = other.root.rstrip("/") == self.root or is_within(other.point, self.path)
        return not (covered and other.peer_groups & self.mount.peer_groups)


def _bypassing_containers(location: _Location, local_mounts: Sequence[Mount]) -> list[HolderProcess]:
    """Return the first process of each other mount namespace that would not see what a worker mounts there."""
    first: dict[str, int] = {}
    for pid in sorted(_other_pids()):
        with suppress(OSError):
            first.setdefault(os.readlink(f"/proc/{pid}/ns/mnt"), pid)
    first.pop(os.readlink("/proc/self/ns/mnt"), None)
    own = {(m.point, m.root) for m in local_mounts if m.device == location.mount.device}
    pids = []
    for pid in first.values():
        table = mount_table(Path(f"/proc/{pid}/mountinfo"))
        inherited = own if _root_mount_identity(table) == _root_mount_identity(local_mounts) else set()
        if any(location.is_bypassed_by(m) and (m.point, m.root) not in inherited for m in table):
            pids.append(pid)
    return process_holders.identify(pids)


def _root_mount_identity(table: Sequence[Mount]) -> tuple[str, str] | None:
    top = model_mount_table.mount_at(table, "/")
    return None if top is None else (top.device, top.root)


def _find_opener(pid: int, path: str, local_mounts: dict[int, Mount]) -> HolderProcess | None:
    process = f"/proc/{pid}"
    with suppress(OSError):
        for link in (f"{process}/cwd", *(f"{process}/fd/{name}" for name in os.listdir(f"{process}/fd"))):
            if f"{os.readlink(link)}/".startswith(f"{path}/") and _is_on_live_writable_mount(pid, link, local_mounts):
                return next(iter(process_holders.identify([pid])), None)
    return None


def _is_on_live_writable_mount(pid: int, link: str, local_mounts: dict[int, Mount]) -> bool:
    """Return False for a file in a read-only mount, and for one in the file system of a worker that has died."""
    target = process_holders.stat_link(link)
    if target is None:
        return False
    mount = local_mounts.get(target.mount_id) or {m.id: m for m in mount_table(Path(f"/proc/{pid}/mountinfo"))}.get(
        target.mount_id
    )
    if mount is None or METADATA_DIR in mount.root.split("/"):  # A drill has its clone at the directory's path.
        return False
    return mount.writable and mount.type != "fuse.hasys"


def _other_pids() -> Iterator[int]:
    return (int(name) for name in os.listdir("/proc") if name.isdecimal() and int(name) != os.getpid())


def mount_table(file: Path) -> tuple[Mount, ...]:
    """Return the mounts in a ``mountinfo`` file, or none if its process has ended."""
    with suppress(OSError):
        return model_mount_table.parse_mountinfo(file.read_text("utf-8", "surrogateescape"))
    return ()


def format_processes(processes: Sequence[HolderProcess]) -> str:
    """List processes for a message."""
    more = (
        msg("directory_bypass.more_processes", " and {count} more", count=len(processes) - MAX_NAMED_PROCESSES)
        if len(processes) > MAX_NAMED_PROCESSES
        else ""
    )
    return join_texts(", ", map(str, processes[:MAX_NAMED_PROCESSES])) + more
