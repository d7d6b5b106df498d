"""Register each lab on the host, so that a later lab can remove the remains of one that was killed.

A lab owns exactly the directory ``/run/hasys-lab/<id>``, the network namespaces ``hl-<id>-*``, the cgroup
``hasys-lab.<id>`` and the directory ``/var/tmp/hasys-lab.<id>``. Nothing else is ever removed.
"""

import os
import secrets
import subprocess
import sys
import time
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

from hasys.lab.shell import LabError, run
from hasys.linux import cgroup
from hasys.linux.procfs import started_at
from hasys.util.files import lock_directory
from hasys.util.waiting import wait_until

ROOT = Path("/run/hasys-lab")
NETNS = Path("/run/netns")
DIES = 5.0
"""The seconds within which a killed cgroup must become empty."""


def pids_below(path: Path) -> list[int]:
    """Return the host pids of the processes in a cgroup and its descendants."""
    return cgroup.processes(path)


def cgroup_mount() -> Path:
    """Return the mount point of the host's cgroup v2 tree. Raises :class:`LabError` if there is none."""
    if mount_point := cgroup.mount_point():
        return mount_point
    raise LabError("no cgroup v2 tree is mounted: mount -t cgroup2 none /sys/fs/cgroup/unified")


@dataclass(frozen=True, slots=True)
class Record:
    """Identifies one lab and the host resources that it owns."""

    id: str

    @property
    def folder(self) -> Path:
        return ROOT / self.id

    @property
    def cgroup(self) -> Path:
        return cgroup_mount() / f"hasys-lab.{self.id}"

    @property
    def data(self) -> Path:
        """The directory of the machines' disks. It is on a real file system and persists while a machine is off."""
        return Path("/var/tmp") / f"hasys-lab.{self.id}"  # noqa: S108  # root claims it with mkdir, mode 0700

    def netns(self, name: str) -> str:
        return f"hl-{self.id}-{name}"

    def orphaned(self) -> bool:
        """Return whether the owning process has exited without asking to keep the lab."""
        if (self.folder / "keep").exists():
            return False
        try:
            pid, started = map(int, (self.folder / "owner").read_text().split())
        except OSError, ValueError:
            return self._age_seconds() > 60  # incomplete: the owner died in claim()
        return started_at(pid) != started

    def _age_seconds(self) -> float:
        """Return the time since the lab's directory was modified, or 0 if it has just been removed."""
        try:
            return time.time() - self.folder.stat().st_mtime
        except FileNotFoundError:
            return 0.0

    def remove(self) -> None:
        """Remove everything that this lab owns. The call is idempotent."""
        kill_cgroup(self.cgroup)
        if NETNS.is_dir():
            for path in NETNS.glob(f"hl-{self.id}-*"):
                run("ip", "netns", "del", path.name)
        with suppress(LabError):  # It is a mount point only if the machines have file systems of their own.
            run("umount", "--lazy", str(self.data))
        remove_tree(self.data)
        remove_tree(self.folder)


def remove_tree(path: Path) -> None:
    """Remove a directory tree of any depth. Anything that cannot be removed, such as a mount point, is left behind.

    ``shutil.rmtree`` recurses, so it raises ``RecursionError`` below about 1,000 levels. ``rm`` has no such limit.
    """
    subprocess.run(["rm", "-rf", "--one-file-system", "--", str(path)], stderr=subprocess.DEVNULL, check=False)


def claim() -> Record:
    """Register a new lab that this process owns."""
    ROOT.mkdir(mode=0o700, parents=True, exist_ok=True)
    while True:
        record = Record(secrets.token_hex(2))
        try:
            record.folder.mkdir(mode=0o700)
        except FileExistsError:
            continue
        (record.folder / "owner").write_text(f"{os.getpid()} {started_at(os.getpid())}\n")
        record.data.mkdir(mode=0o700)
        record.cgroup.mkdir()
        return record


def clear_stale() -> list[str]:
    """Remove the labs of dead processes, and return their ids."""
    if not ROOT.is_dir():
        return []
    with lock_directory(ROOT):  # Labs that start together must not remove the same remains concurrently.
        stale = [r for r in (Record(p.name) for p in ROOT.iterdir()) if r.orphaned()]
        for record in stale:
            record.remove()
        return [r.id for r in stale]


def kill_cgroup(path: Path) -> None:
    """Kill every process below the cgroup ``path`` and remove it. Raises :class:`LabError` if a process survives."""
    cgroup.kill(path)
    if not wait_until(lambda: not cgroup.is_populated(path), DIES, 0.002):
        raise LabError(f"{path}: processes {cgroup.processes(path)} did not exit within {DIES:g} s")
    cgroup.remove(path)


if __name__ == "__main__":  # used by the script of a kept lab
    for lab_id in sys.argv[1:]:
        Record(lab_id).remove()
