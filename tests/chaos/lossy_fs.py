"""A FUSE file system on disks that can lose power. It implements only what a store needs, and requires root.

Writes bypass the page cache and reach this process immediately. Data is therefore guaranteed to survive only if it was
synced with fsync or fdatasync of the file, or fsync of the directory.

``python -m tests.chaos.lossy_fs DIRECTORY...`` mounts a disk on each directory and reads commands from standard input:

- ``off``: cut the power to all disks at the same instant. Requests in progress fail.
- ``on SEED``: mount the disks again with the surviving data, and print the number of files that changed.
- ``lie``: ignore all further syncs.

The disks are unmounted at the end of the input.
"""

import ctypes
import errno
import os
import random
import select
import stat
import struct
import sys
from collections.abc import Callable

from tests.chaos.lossy_disk import ROOT_INODE, LossyDisk, LossyFile

_IN_HEADER = struct.Struct("<IIQQIIII")  # length, opcode, unique, node, uid, gid, pid, padding
_OUT_HEADER = struct.Struct("<IiQ")  # length, error, unique
_ATTR = struct.Struct("<QQQQQQIIIIIIIIII")
_ENTRY = struct.Struct("<QQQQII")  # node, generation, entry and attribute timeouts, their nanoseconds
_INIT = struct.Struct("<IIIIHHIIHHI28x")
_OPEN_OUT = struct.Struct("<QII")
_IO_IN = struct.Struct("<QQIIQII")  # For read and write: handle, offset, size, ...
FOPEN_DIRECT_IO = 1
"""The flag that disables the kernel's page cache for an open file."""
MAX_WRITE_BYTES = 1024 * 1024
MNT_DETACH = 2
(
    LOOKUP, FORGET, GETATTR, SETATTR, UNLINK, RENAME, OPEN, READ, WRITE, STATFS, RELEASE, FSYNC, FLUSH, INIT, OPENDIR,
    READDIR, RELEASEDIR, FSYNCDIR, ACCESS, CREATE, INTERRUPT, DESTROY, BATCH_FORGET, RENAME2,
) = (1, 2, 3, 4, 10, 12, 14, 15, 16, 17, 18, 20, 25, 26, 27, 28, 29, 30, 34, 35, 36, 38, 42, 45)  # fmt: skip
_NO_REPLY_OPCODES = (FORGET, INTERRUPT, BATCH_FORGET, DESTROY)
_libc = ctypes.CDLL(None, use_errno=True)


class Mount:
    """A FUSE mount that serves one disk."""

    def __init__(self, mountpoint: str) -> None:
        self.disk = LossyDisk()
        self.fd = -1
        self._mountpoint = mountpoint
        self._files: dict[int, LossyFile] = {}
        self._handlers: dict[int, Callable[[int, bytes], bytes]] = {
            INIT: self._init, LOOKUP: self._lookup, GETATTR: self._getattr, SETATTR: self._setattr,
            CREATE: self._create, OPEN: self._open, READ: self._read, WRITE: self._write,
            FSYNC: self._fsync, FSYNCDIR: self._fsyncdir,
            UNLINK: self._unlink, RENAME: self._rename, RENAME2: self._rename2, OPENDIR: self._open,
            READDIR: self._readdir, STATFS: self._statfs,
            **dict.fromkeys((FLUSH, RELEASE, RELEASEDIR, ACCESS), lambda node, body: b""),
        }  # fmt: skip

    def mount(self) -> None:
        """Mount the disk."""
        self.fd = os.open("/dev/fuse", os.O_RDWR)
        options = f"fd={self.fd},rootmode=40700,user_id=0,group_id=0,default_permissions"
        if _libc.mount(b"dropfs", self._mountpoint.encode(), b"fuse", 0, options.encode()):
            raise OSError(ctypes.get_errno(), f"mount {self._mountpoint}")

    def unmount(self) -> None:
        """Close the FUSE connection, so that no further request is answered, and detach the mount."""
        if self.fd >= 0:
            os.close(self.fd)
            self.fd = -1
            _libc.umount2(self._mountpoint.encode(), MNT_DETACH)

    def handle_request(self) -> None:
        """Read and answer one request."""
        try:
            data = os.read(self.fd, MAX_WRITE_BYTES + 4096)
        except OSError:  # The caller withdrew the request.
            return
        _, opcode, unique, node, *_ = _IN_HEADER.unpack_from(data)
        if opcode in _NO_REPLY_OPCODES:
            return
        error, reply = 0, b""
        try:
            reply = self._handlers[opcode](node, data[_IN_HEADER.size :])
        except KeyError:
            error = -(errno.ENOENT if opcode in self._handlers else errno.ENOSYS)
        os.write(self.fd, _OUT_HEADER.pack(_OUT_HEADER.size + len(reply), error, unique) + reply)

    # ------------------------------------------------------------ helpers
    def _attr(self, node: int) -> bytes:
        if node == ROOT_INODE:
            mode, size = stat.S_IFDIR | 0o700, 0
        else:
            mode, size = stat.S_IFREG | self._files[node].mode, len(self._files[node].content)
        return _ATTR.pack(node, size, (size + 511) // 512, 0, 0, 0, 0, 0, 0, mode, 1, 0, 0, 0, 4096, 0)

    def _entry(self, file: LossyFile) -> bytes:
        self._files[file.inode] = file
        return _ENTRY.pack(file.inode, 0, 0, 0, 0, 0) + self._attr(file.inode)

    # ------------------------------------------------------------ requests
    def _init(self, node: int, body: bytes) -> bytes:
        _, minor, readahead, _ = struct.unpack_from("<IIII", body)
        return _INIT.pack(7, min(minor, 31), readahead, 0, 16, 12, MAX_WRITE_BYTES, 1, 0, 0, 0)

    def _lookup(self, node: int, body: bytes) -> bytes:
        return self._entry(self.disk.names[_name(body)])

    def _getattr(self, node: int, body: bytes) -> bytes:
        return struct.pack("<QII", 0, 0, 0) + self._attr(node)

    def _setattr(self, node: int, body: bytes) -> bytes:
        (valid,), (size,), (mode,) = (
            struct.unpack_from(f, body, offset) for f, offset in (("<I", 0), ("<Q", 16), ("<I", 68))
        )
        if valid & 8:
            self._files[node].truncate(size)
        if valid & 1 and node != ROOT_INODE:
            self._files[node].mode = stat.S_IMODE(mode)
        return self._getattr(node, body)

    def _create(self, node: int, body: bytes) -> bytes:
        (_, mode, umask, _) = struct.unpack_from("<IIII", body)
        file = self.disk.create(_name(body[16:]), stat.S_IMODE(mode) & ~umask)
        return self._entry(file) + _OPEN_OUT.pack(0, FOPEN_DIRECT_IO, 0)

    def _open(self, node: int, body: bytes) -> bytes:
        return _OPEN_OUT.pack(0, FOPEN_DIRECT_IO, 0)

    def _read(self, node: int, body: bytes) -> bytes:
        _, offset, size, *_ = _IO_IN.unpack_from(body)
        return bytes(self._files[node].content[offset : offset + size])

    def _write(self, node: int, body: bytes) -> bytes:
        _, offset, size, *_ = _IO_IN.unpack_from(body)
        self._files[node].write(offset, body[_IO_IN.size : _IO_IN.size + size])
        return struct.pack("<II", size, 0)

    def _fsync(self, node: int, body: bytes) -> bytes:
        self.disk.sync(self._files[node])
        return b""

    def _fsyncdir(self, node: int, body: bytes) -> bytes:
        self.disk.sync_names()
        return b""

    def _unlink(self, node: int, body: bytes) -> bytes:
        self.disk.unlink(_name(body))
        return b""

    def _rename(self, node: int, body: bytes) -> bytes:
        return self._rename_from(body[8:])

    def _rename2(self, node: int, body: bytes) -> bytes:
        return self._rename_from(body[16:])

    def _rename_from(self, names: bytes) -> bytes:
        old, new, _ = names.split(b"\0", 2)
        self.disk.rename(old.decode(), new.decode())
        return b""

    def _readdir(self, node: int, body: bytes) -> bytes:
        _, offset, *_ = _IO_IN.unpack_from(body)
        entries = b""
        for serial, (name, file) in enumerate(sorted(self.disk.names.items()), 1):
            if serial > offset:
                raw = name.encode()
                entries += struct.pack("<QQII", file.inode, serial, len(raw), stat.S_IFREG >> 12) + raw
                entries += bytes(-len(entries) % 8)
        return entries

    def _statfs(self, node: int, body: bytes) -> bytes:
        return struct.pack("<QQQQQIIII24x", 1 << 20, 1 << 19, 1 << 19, 1 << 20, 1 << 19, 4096, 255, 4096, 0)


def _name(body: bytes) -> str:
    return body.split(b"\0", 1)[0].decode()


def serve(mountpoints: list[str]) -> None:
    """Mount a disk at each path, and serve requests and commands until standard input ends."""
    mounts = [Mount(mountpoint) for mountpoint in mountpoints]
    for mount in mounts:
        mount.mount()
    print("mounted", flush=True)
    try:
        while True:
            by_fd = {mount.fd: mount for mount in mounts if mount.fd >= 0}
            ready, _, _ = select.select([0, *by_fd], [], [])
            for fd in ready:
                if fd:
                    by_fd[fd].handle_request()
            if 0 in ready and not _run_command(mounts, os.read(0, 100).decode().split()):
                return
    finally:
        for mount in mounts:
            mount.unmount()


def _run_command(mounts: list[Mount], args: list[str]) -> bool:
    """Execute one command. Return false at the end of the input."""
    match args:
        case []:
            return False
        case ["off"]:
            for mount in mounts:
                mount.unmount()
            print("off", flush=True)
        case ["on", seed]:
            rng = random.Random(int(seed))
            changed = sum(mount.disk.lose_power(rng) for mount in mounts)
            for mount in mounts:
                mount.mount()
            print(changed, flush=True)
        case ["lie"]:
            for mount in mounts:
                mount.disk.ignore_sync = True
            print("lying", flush=True)
    return True


if __name__ == "__main__":
    serve(sys.argv[1:])
