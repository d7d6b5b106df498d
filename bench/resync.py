"""Measure the initial sync, the verification and the incremental resync of a replica with many files.

    python -m bench.resync [--files 1000000] [--together 1000] [--changed 100] [--restored] [--disk FILE] [--at /srv]

Requires root. Two workers run on this machine, each with its own disk image, and connect over mutual TLS on loopback.
The first resync fills an empty replica. The replicas are then compared in full twice, the second time while a program
writes 4 KiB blocks continuously. Finally the second node is killed, some files change, and the node returns.

The page cache is cold for the initial sync and for the returning replica. With ``--restored``, both replicas start with
all files, as if restored from the same backup.
"""

import argparse
import os
import random
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path

from bench.failover import describe_host
from hasys.directories import control_protocol
from tests.support.directories import environment

DISK_BYTES_PER_FILE = 5400
"""The disk space for each file: one block, its inode, and the overhead of the file system."""


class BackgroundWriter:
    """A thread that writes 4 KiB blocks to a file continuously."""

    def __init__(self, path: Path) -> None:
        self._path = path
        self._stop = threading.Event()
        self._writes = 0
        self._started_at = time.monotonic()
        self._thread = threading.Thread(target=self._run)
        self._thread.start()

    def _run(self) -> None:
        with self._path.open("wb", buffering=0) as file:
            while not self._stop.is_set():
                file.write(bytes(4096))
                self._writes += 1
                if self._writes % 1000 == 0:
                    file.seek(0)

    def stop(self) -> float:
        """Stop the thread and return the mean number of writes per second."""
        self._stop.set()
        self._thread.join()
        return self._writes / (time.monotonic() - self._started_at)


def peak_memory_mb(pid: int, field: str = "VmHWM") -> int:
    """Return the peak resident memory of a process so far, in MB."""
    lines = Path(f"/proc/{pid}/status").read_text("ascii").splitlines()
    return next(int(line.split()[1]) for line in lines if line.startswith(field)) // 1000


def cpu_seconds(pid: int) -> float:
    """Return the CPU seconds that a process has used so far."""
    times = Path(f"/proc/{pid}/stat").read_text("ascii").rsplit(")", 1)[1].split()[11:13]
    return sum(map(int, times)) / os.sysconf("SC_CLK_TCK")


@contextmanager
def timed(label: str, nodes: Sequence[environment.Node]) -> Iterator[None]:
    """Print the duration of the block, with the CPU time and the peak memory of the workers."""
    pids = [node.worker.pid for node in nodes if node.worker is not None]
    before = [cpu_seconds(pid) for pid in pids]
    for pid in pids:
        Path(f"/proc/{pid}/clear_refs").write_text("5", "ascii")  # reset the peak
    start = time.monotonic()
    yield
    elapsed = time.monotonic() - start
    cpu_text = " and ".join(
        f"{cpu_seconds(pid) - cpu_before:.1f}" for pid, cpu_before in zip(pids, before, strict=True)
    )
    memory_text = " and ".join(str(peak_memory_mb(pid)) for pid in pids)
    print(
        f"{label}: {elapsed:.1f} s, processor {cpu_text} s, memory {memory_text} MB (load {os.getloadavg()[0]:.1f})",
        flush=True,
    )


def file_path(node: environment.Node, number: int, files_per_directory: int) -> Path:
    """Return the path of file ``number``.

    Each directory holds ``files_per_directory`` files, and each parent directory holds a hundred such directories.
    """
    directory = number // files_per_directory
    return node.path / f"part{directory // 100}" / str(directory) / str(number)


def create_files(
    node: environment.Node, files: int, files_per_directory: int, create_file: Callable[[Path, int], None]
) -> None:
    """Create ``files`` files on the node's empty disk."""
    for number in range(files):
        path = file_path(node, number, files_per_directory)
        if number % files_per_directory == 0:
            path.parent.mkdir(parents=True)
        create_file(path, number)


def _write_file(path: Path, number: int) -> None:
    fd = os.open(path, os.O_CREAT | os.O_WRONLY, 0o644)
    os.write(fd, b"%d" % number * 20)
    os.close(fd)


def create_disk(node: environment.Node, files: int) -> None:
    """Create and mount an ext4 disk image that has an inode for each of ``files`` files."""
    image = node.path.with_name("bench.img")
    with image.open("wb") as file:
        file.truncate((files * DISK_BYTES_PER_FILE) + (600 << 20))
    options = ["-m", "0", "-i", "4096", "-E", "lazy_itable_init=0,lazy_journal_init=1"]
    subprocess.run(["mkfs.ext4", "-q", "-F", *options, image], check=True)
    _mount(node)


def _mount(node: environment.Node) -> None:
    """Mount the node's disk image on a loop device with direct I/O, so that it serves requests concurrently."""
    command = ["losetup", "--find", "--show", "--direct-io=on", node.path.with_name("bench.img")]
    disk = subprocess.run(command, check=True, capture_output=True, text=True).stdout.strip()
    subprocess.run(["mount", disk, node.path], check=True)
    subprocess.run(["losetup", "--detach", disk], check=True)  # takes effect at unmount


def restore_disk(node: environment.Node, disk: Path) -> None:
    """Copy the image ``disk`` to the node and mount it."""
    subprocess.run(["cp", "--sparse=always", disk, node.path.with_name("bench.img")], check=True)
    _mount(node)


def stat_random_files(
    node: environment.Node, files: int, files_per_directory: int, stop: threading.Event
) -> tuple[float, float]:
    """Stat random uncached files until ``stop`` is set.

    Return the files per second and the 99th percentile of the latency in seconds.
    """
    rng, latencies = random.Random(1), []
    while not stop.is_set():
        start = time.monotonic()
        os.stat(file_path(node, rng.randrange(files), files_per_directory))
        latencies.append(time.monotonic() - start)
    return len(latencies) / sum(latencies), sorted(latencies)[len(latencies) * 99 // 100]


def drop_caches(nodes: Sequence[environment.Node]) -> None:
    """Remount the nodes' disks, so that none of their content is in the page cache."""
    for node in nodes:
        node.unmount_disk()
        image = node.path.with_name("bench.img")
        with image.open("rb") as file:
            os.fsync(file.fileno())
            os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
        _mount(node)


def compare_replicas(node: environment.Node) -> None:
    """Request a full comparison and wait until the worker reports that the replicas are identical."""
    node.events.clear()
    node.send(control_protocol.Verify())
    environment.wait_until(lambda: "was compared: it is the same" in node.event_log(), "it was compared", node)


def main(arguments: Sequence[str] | None = None) -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--files", type=int, default=1_000_000)
    parser.add_argument("--together", type=int, default=1000, help="files in a directory")
    parser.add_argument("--changed", type=int, default=100, help="one file of so many changes")
    parser.add_argument("--empty", action="store_true", help="files without a byte, which are made quickly")
    parser.add_argument("--restored", action="store_true", help="both copies have the files already")
    parser.add_argument("--disk", type=Path, help="an ext4 file system that has them, in place of making them")
    parser.add_argument("--at", default=tempfile.gettempdir(), help="a directory on the disk to measure")
    args = parser.parse_args(arguments)
    environment.TIMEOUT_SECONDS = 7200.0
    print(describe_host())
    with (
        tempfile.TemporaryDirectory(dir=args.at) as root,
        environment.create_environment(Path(root), direct=True) as pair,
    ):
        n1, n2 = pair.nodes
        if args.disk:
            restore_disk(n1, args.disk)
        else:
            create_disk(n1, args.files)
            create_files(n1, args.files, args.together, (lambda path, _: os.mknod(path)) if args.empty else _write_file)
        if args.restored:
            os.sync()
            restore_disk(n2, n1.path.with_name("bench.img"))
        else:
            create_disk(n2, args.files)
        drop_caches(pair.nodes)
        pair.init_replica_set()
        for node in pair.nodes:
            node.start()
        description = "compared with what a backup brought" if args.restored else "sent to an empty copy"
        with timed(f"{args.files:,} files {description}", pair.nodes):
            n1.promote()
            pair.wait_in_sync(n1, n2)
        with timed("everything compared", pair.nodes):
            compare_replicas(n1)
        writer = BackgroundWriter(n1.path / "written")
        time.sleep(5)
        baseline_rate, writer = writer.stop(), BackgroundWriter(n1.path / "written")
        compared, stat_results = threading.Event(), list[tuple[float, float]]()
        stat_thread = threading.Thread(
            target=lambda: stat_results.append(stat_random_files(n1, args.files, args.together, compared))
        )
        stat_thread.start()
        with timed("everything compared while one program writes and another one looks at files", pair.nodes):
            compare_replicas(n1)
        print(f"it wrote {writer.stop():.0f} times a second, and {baseline_rate:.0f} times before")
        compared.set()
        stat_thread.join()
        print(
            f"the other one saw {stat_results[0][0]:.0f} new files a second,"
            f" 99 of 100 within {stat_results[0][1] * 1000:.1f} ms"
        )
        n2.kill()
        for number in range(0, args.files, args.changed):
            with file_path(n1, number, args.together).open("ab") as file:
                file.write(b"changed")
        drop_caches([n2])
        n2.start()
        with timed(f"{args.files // args.changed:,} files changed: back in sync", pair.nodes):
            pair.wait_in_sync(n1, n2)
    return 0


if __name__ == "__main__":
    sys.exit(main())
