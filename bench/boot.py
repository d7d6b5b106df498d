"""Measure the start of a directory worker after a reboot, against the start with an empty directory.

    python -m bench.boot [--files 1000000] [--per-directory 1000] [--fs ext4 xfs] [--runs 3]

Requires root. One worker has a disk image with no files, then a tenth of the files, and then all of them. The files are
empty, because the start reads no contents. Before each start, the image is mounted again and evicted from the page
cache. "Shared" adds a file that has changed beside the replica, as on a root file system. "find" is one thread that
compares the ctime of each file. Finally, one file is changed offline, which the worker must report.
"""

import argparse
import os
import subprocess
import sys
import tempfile
import time
from dataclasses import replace
from pathlib import Path
from statistics import median

from bench.failover import describe_host
from hasys.directories.control_protocol import Directory
from hasys.directories.storage import standby_read_only_mount
from tests.support.directories import environment
from tests.support.volatile_disk import shut_down


class Server:
    """A node whose replica is a subdirectory of a disk image."""

    def __init__(self, node: environment.Node, fs_type: str, files: int) -> None:
        self.node, self.replica, self._image = node, node.path / "replica", node.path.with_name("image")
        with self._image.open("wb") as file:
            file.truncate((1 << 30) + files * 20_000)
        options = ["-E", "lazy_itable_init=0"] if fs_type == "ext4" else []
        subprocess.run([f"mkfs.{fs_type}", "-q", *options, self._image], check=True)
        self._mount()
        self.replica.mkdir()
        assert node.settings is not None
        node.settings = replace(node.settings, directories=(Directory("data", str(self.replica)),))

    def _mount(self) -> None:
        subprocess.run(["mount", "-o", "loop", self._image, self.node.path], check=True)

    def add_files(self, numbers: range, per_directory: int) -> None:
        """Create files underneath the running worker, whose watermark then covers them."""
        root, _ = standby_read_only_mount.open_underlying_directory(str(self.replica))
        for number in numbers:
            if not number % per_directory:
                os.mkdir(str(number // per_directory), dir_fd=root)
            os.mknod(f"{number // per_directory}/file-{number}", dir_fd=root)
        os.close(root)

    def reboot(self, power_loss: bool = False) -> None:
        """End the worker, and mount the disk again with nothing in the cache."""
        if self.node.is_alive:
            (self.node.kill if power_loss else self.node.stop)()
        standby_read_only_mount.unmount(str(self.replica))
        if power_loss:
            shut_down(self.node.path)
        subprocess.run(["umount", self.node.path], check=True)
        with self._image.open("rb") as file:
            os.fsync(file.fileno())
            os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
        self._mount()

    def time_start(self, case: str) -> float:
        """Reboot, and return the seconds until a new worker has opened the replica."""
        self.reboot(power_loss=case == "power loss")
        if case in ("shared", "changed"):
            (self.node.path / "log" if case == "shared" else self.replica / "0/file-0").write_text("offline")
        started = time.monotonic()
        self.node.start()
        seconds = time.monotonic() - started
        assert any(event.kind == "ReplicaModified" for event in self.node.events) == (case == "changed")
        return seconds

    def time_find(self) -> float:
        self.reboot()
        started = time.monotonic()
        subprocess.run(["find", self.replica, "-ctime", "+1"], check=True)
        seconds = time.monotonic() - started
        self.node.start()
        return seconds


def measure(server: Server, fs_type: str, args: argparse.Namespace) -> None:
    created, empty = 0, 0.0
    for files in (0, args.files // 10, args.files):
        server.add_files(range(created, files), args.per_directory)
        created, cells = files, []
        for case in ("clean", "shared", "power loss"):
            seconds = median(server.time_start(case) for _ in range(args.runs))
            empty = empty or seconds
            cells.append(f"{case} {seconds:.2f} s ({seconds - empty:+.2f} s, {seconds / empty:.1f}x)")
        print(f"{fs_type}, {files:,} files: {'; '.join(cells)}; find {server.time_find():.2f} s", flush=True)
    print(f"{fs_type}: an offline change was reported after {server.time_start('changed'):.2f} s", flush=True)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--files", type=int, default=1_000_000)
    parser.add_argument("--per-directory", type=int, default=1000)
    parser.add_argument("--fs", nargs="+", choices=("ext4", "xfs"), default=("ext4", "xfs"))
    parser.add_argument("--runs", type=int, default=3)
    args = parser.parse_args()
    environment.TIMEOUT_SECONDS = 600
    print(describe_host())
    for fs_type in args.fs:
        with tempfile.TemporaryDirectory() as base, environment.create_environment(Path(base), 1) as env:
            server = Server(env.nodes[0], fs_type, args.files)
            try:
                env.start()
                server.time_start("clean")
                measure(server, fs_type, args)
            finally:
                if server.node.is_alive:
                    server.node.kill()
                standby_read_only_mount.unmount(str(server.replica))
    return 0


if __name__ == "__main__":
    sys.exit(main())
