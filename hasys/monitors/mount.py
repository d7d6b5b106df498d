"""Check that paths are mounted and writable, or that they are not mounted.

The checks read the kernel's mount table, which never waits for a disk.
"""

import os
from collections.abc import Mapping
from pathlib import Path

from hasys.linux.disks.device import is_removed
from hasys.model.coded_messages import msg
from hasys.model.mount_table import MOUNTINFO_PATH, SHUTDOWN_OPTIONS, Mount, parse_mountinfo
from hasys.monitors.base import Check, CheckResult, combine_errors
from hasys.monitors.threads import SerialThreadRunner
from hasys.v1 import monitors_pb2 as mpb


def read_mounts(table: str = MOUNTINFO_PATH) -> Mapping[str, Mount]:
    """Return the mounts by mount point. If several share a mount point, the last one wins."""
    return {mount.point: mount for mount in parse_mountinfo(Path(table).read_text(errors="surrogateescape"))}


async def find_mount(path: str, mounts: Mapping[str, Mount], thread: SerialThreadRunner) -> Mount | None:
    """Return the mount at ``path``, or None if nothing is mounted there.

    Symbolic links are resolved only if ``path`` is not itself a mount point, because resolving can block on another
    disk.
    """
    point = path.rstrip("/") or "/"
    return mounts.get(point) or mounts.get(await thread.call(lambda: os.path.realpath(point), path))


def explain_unusable_mount(mount: Mount) -> str:
    """Return the reason why an existing mount is unusable, or "" if none is known."""
    if is_removed(mount.device):
        return msg("check.mount_disk_gone", "the disk behind {path} is gone", path=mount.point)
    return (
        msg("check.mount_shut_down", "the kernel shut down {path} after an error", path=mount.point)
        if SHUTDOWN_OPTIONS & set(mount.options)
        else ""
    )


def explain_unwritable_mount(mount: Mount) -> str:
    """Return the reason why a mount cannot be written to, or "" if none is known."""
    return explain_unusable_mount(mount) or (
        "" if mount.writable else msg("check.mount_read_only", "{path} is read-only", path=mount.point)
    )


class MountCheck(Check):
    """Checks that the given paths are mounted and usable or, with ``unmounted``, that nothing is mounted there."""

    def __init__(self, spec: mpb.MountMonitor, thread: SerialThreadRunner, table: str = MOUNTINFO_PATH) -> None:
        self._spec = spec
        self._thread = thread
        self._table = table

    async def run(self) -> CheckResult:
        mounts = read_mounts(self._table)
        by_path = {path: await find_mount(path, mounts, self._thread) for path in self._spec.paths}
        return combine_errors(self._spec.need, {path: self._path_error(path, mount) for path, mount in by_path.items()})

    def _path_error(self, path: str, mount: Mount | None) -> str:
        point = path.rstrip("/") or "/"
        if self._spec.unmounted:
            return msg("check.unexpectedly_mounted", "a file system is mounted at {path}", path=point) if mount else ""
        if mount is None:
            return msg("check.not_mounted", "nothing is mounted at {path}", path=point)
        return explain_unusable_mount(mount) if self._spec.read_only_allowed else explain_unwritable_mount(mount)
