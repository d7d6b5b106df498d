"""A file system that loses its unsynced writes at a power cut. Killing processes cannot reveal a missing fsync."""

import ctypes
import fcntl
import os
import struct
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from hasys.lab.shell import run

_EXT4_IOC_SHUTDOWN, _NO_LOG_FLUSH = 0x8004587D, 2
_SIZE_BYTES = 32 << 30
"""The image is sparse."""
_MOUNT_OPTIONS = "loop,noinit_itable,no_prefetch_block_bitmaps,noauto_da_alloc,barrier=0"
"""By default, ext4 writes out a file that replaces another one, which would hide a missing fsync. Barriers would only
make an fsync slow: the host's cache survives a power cut of the lab.
"""
_libc = ctypes.CDLL(None, use_errno=True)


def shut_down(mount_point: Path) -> None:
    """Stop all writes of an ext4 or XFS file system, without flushing its data or its journal."""
    assert mount_point.is_mount(), f"{mount_point} belongs to another file system"
    with _opened(mount_point) as fd:
        fcntl.ioctl(fd, _EXT4_IOC_SHUTDOWN, struct.pack("I", _NO_LOG_FLUSH))


class VolatileDisk:
    """An ext4 file system in an image file. It replaces a directory, and takes over its files."""

    def __init__(self, path: Path, image: Path, *mkfs_options: str) -> None:
        self.path, self._image = path, image
        with image.open("wb") as file:
            file.truncate(_SIZE_BYTES)
        lazy = "lazy_itable_init=1,lazy_journal_init=1,nodiscard,num_backup_sb=0"
        layout = ("-J", "size=32", "-O", "sparse_super2,^resize_inode", "-E", lazy)
        run("mkfs.ext4", "-q", *layout, *mkfs_options, str(image))
        path.mkdir(exist_ok=True)
        original = path.rename(path.with_name(f"{path.name}.original"))
        self._mount(image)
        (path / "lost+found").rmdir()
        run("sh", "-ec", 'cp -a "$0/." "$1"; rm -r "$0"', str(original), str(path))
        self.sync()

    def sync(self) -> None:
        """Make every write so far durable."""
        with _opened(self.path) as fd:
            _libc.syncfs(fd)

    @contextmanager
    def power_cut(self) -> Iterator[None]:
        """Discard the unsynced writes. The caller kills the users of the disk in the block.

        They must not be killed earlier, because the end of their overlay mounts syncs the disk.
        """
        shut_down(self.path)
        try:
            yield
        finally:
            self.unmount()
            if run("losetup", "--associated", str(self._image)):
                # The dead file system is still open somewhere, and its device could write old blocks to the image.
                run("sh", "-ec", 'cp --sparse=always "$0" "$0.new"; mv "$0.new" "$0"', str(self._image), timeout=300)
            self._mount(self._image)

    def take_snapshot(self) -> None:
        """Copy the blocks of the disk. The caller has stopped its users."""
        self.sync()
        run("cp", "--sparse=always", str(self._image), f"{self._image}.snapshot", timeout=300)

    def revert(self) -> None:
        """Return to the last snapshot, and use it up. The disk has no users."""
        self.unmount()
        Path(f"{self._image}.snapshot").rename(self._image)
        self._mount(self._image)

    def unmount(self) -> None:
        run("umount", "--lazy", str(self.path))
        self.path.rmdir()  # This detaches the copies of the mount in other namespaces.

    def _mount(self, source: Path) -> None:
        self.path.mkdir()
        run("mount", "-t", "ext4", "-o", _MOUNT_OPTIONS, str(source), str(self.path))


@contextmanager
def _opened(directory: Path) -> Iterator[int]:
    fd = os.open(directory, os.O_RDONLY)
    try:
        yield fd
    finally:
        os.close(fd)
