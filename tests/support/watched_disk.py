"""A file system and a cgroup for tests of the write watch, which must not watch the host's own mounts."""

import os
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from hasys.resources.application.cgroup import Cgroup, node_cgroup_path


@contextmanager
def mounted_disk(image: Path, point: Path) -> Iterator[Path]:
    """Mount a new ext4 file system. Leaving the block fails if anything keeps it busy."""
    point.mkdir()
    subprocess.run(["mkfs.ext4", "-qF", "-N", "40000", image, "256M"], check=True, stdout=subprocess.DEVNULL)
    subprocess.run(["mount", "-o", "loop", image, point], check=True)
    try:
        yield point
    finally:
        subprocess.run(["umount", point], check=True)
        image.unlink()


@contextmanager
def application_cgroup() -> Iterator[Cgroup]:
    cgroup = Cgroup(node_cgroup_path(f"test-writes-{os.getpid()}"))
    cgroup.create()
    try:
        yield cgroup
    finally:
        cgroup.remove()
