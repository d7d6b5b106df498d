"""Mounts: there, and not read-only; or not there. Read from the kernel's own table, which never waits for a disk."""

from __future__ import annotations

import os
from collections.abc import Mapping
from pathlib import Path

from hasys.disks.device import is_removed
from hasys.model.mounts import MOUNTINFO_PATH, SHUTDOWN_OPTIONS, Mount, parse_mountinfo
from hasys.monitors.port import Check, CheckResult, combine_errors
from hasys.monitors.threads import ThreadRunner
from hasys.v1 import monitors_pb2 as mpb


def read_mounts(table: str = MOUNTINFO_PATH) -> Mapping[str, Mount]:
    """By mount point; of several on one the last one counts."""
    return {mount.point: mount for mount in parse_mountinfo(Path(table).read_text(errors="surrogateescape"))}


async def find_mount(path: str, mounts: Mapping[str, Mount], thread: ThreadRunner) -> Mount | None:
    """What is mounted at a path; None: nothing. Only a path that is not known may be a link that leads to one, and is
    asked: that may wait for another disk."""
    point = path.rstrip("/") or "/"
    return mounts.get(point) or mounts.get(await thread.call(lambda: os.path.realpath(point), path))


def mount_error(mount: Mount) -> str:
    """Why it does not serve, though it is there; "" nothing speaks against it."""
    if is_removed(mount.device):
        return f"the disk behind {mount.point} is gone"
    return f"{mount.point} was stopped by the kernel after an error" if SHUTDOWN_OPTIONS & set(mount.options) else ""


def write_error(mount: Mount) -> str:
    """Why nothing can be written there; "" nothing speaks against it."""
    return mount_error(mount) or ("" if mount.writable else f"{mount.point} is read-only")


class MountCheck(Check):
    def __init__(self, spec: mpb.MountMonitor, thread: ThreadRunner, table: str = MOUNTINFO_PATH) -> None:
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
            return f"something is mounted at {point}" if mount else ""
        if mount is None:
            return f"nothing is mounted at {point}"
        return mount_error(mount) if self._spec.read_only_allowed else write_error(mount)
