"""Two workers, of which the first has a disk with an adjustable latency and a cache that can be emptied."""

import os
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from hasys.lab.shell import run
from tests.support.directories.environment import NEVER_DROPPED, Environment, create_environment
from tests.support.lab.faults.machines import INODES, AdjustableDisk


@dataclass
class SlowPrimary:
    """An environment whose first node has its directory at ``data`` on ``disk``."""

    env: Environment
    disk: AdjustableDisk

    def pending_reads(self) -> int:
        """Return the number of reads that this disk has yet to complete."""
        return int(Path("/sys/block", Path(self.disk.device).name, "inflight").read_text().split()[0])

    def drop_pages(self) -> None:
        """Drop the cached data of all files on this disk."""
        self.disk.sync()
        for directory, _, names in os.walk(self.disk.path):
            for name in names:
                with suppress(FileNotFoundError), open(f"{directory}/{name}", "rb", buffering=0) as file:
                    os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)

    def empty_caches(self) -> None:
        """Drop this disk's unused names and metadata blocks. The kernel may keep the inodes."""
        # Freezing writes the journal's blocks to their places. Until then, they cannot be dropped.
        run("sh", "-c", 'fsfreeze -f "$0"; fsfreeze -u "$0"; mount -o remount "$0"', str(self.disk.path), timeout=120)
        run("blockdev", "--flushbufs", self.disk.device)


@contextmanager
def slow_primary(base_dir: Path, inodes: int = INODES, **settings: Any) -> Iterator[SlowPrimary]:
    """Yield the environment before its workers have started. The disk serves requests in parallel."""
    images = base_dir / "images"
    images.mkdir()
    with ExitStack() as cleanup:
        run("mount", "--bind", str(images), str(images))
        cleanup.callback(run, "umount", "--lazy", str(images))
        disk = AdjustableDisk(images / "disk", images / "n1.ext4", parallel=True, inodes=inodes)
        cleanup.callback(disk.unmount)
        run("mount", "--make-private", str(disk.path))
        env = cleanup.enter_context(create_environment(base_dir, **NEVER_DROPPED, **settings))
        cleanup.callback(disk.set_speed)
        (disk.path / "data").mkdir()
        run("mount", "--bind", str(disk.path / "data"), str(env.nodes[0].path))
        yield SlowPrimary(env, disk)
