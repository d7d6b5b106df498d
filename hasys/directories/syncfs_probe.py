"""A program that finds out whether syncfs(2) reports a write-back error. It uses only the standard library.

In its own mount namespace, it serves a FUSE file system with one file, and fails every write. The client is a child
process without the FUSE device, so that the death of the server releases a client that waits for write-back.
"""

import ctypes
import errno
import os
import stat
import struct
import sys
from contextlib import suppress

EXIT_ERROR_NOT_REPORTED = 3
_MOUNT_POINT = b"/proc"
_CLONE_NEWNS, _PRIVATE, _DETACH = 0x20000, 1 << 18, 2
_LOOKUP, _FORGET, _GETATTR, _WRITE, _INIT, _INTERRUPT, _BATCH_FORGET = 1, 2, 3, 16, 26, 36, 42
_WRITEBACK_CACHE, _ROOT_NODE, _FILE_NODE = 1 << 16, 1, 2
_libc = ctypes.CDLL(None, use_errno=True)


def main() -> int:
    """Return 0 if the error is reported, and ``EXIT_ERROR_NOT_REPORTED`` if it is not. Raises ``OSError``."""
    device = os.open("/dev/fuse", os.O_RDWR)
    options = b"fd=%d,rootmode=40000,user_id=%d,group_id=%d" % (device, os.getuid(), os.getgid())
    _check(_libc.unshare(_CLONE_NEWNS))
    _check(_libc.mount(None, _MOUNT_POINT, None, ctypes.c_ulong(_PRIVATE), None))
    # The mount comes second. Python's fork reads /proc, and the server would wait for itself.
    mounted, announcement = os.pipe()
    if (client := os.fork()) == 0:
        os.close(device)
        os.close(announcement)
        if not os.read(mounted, 1):  # The server reports why.
            return 1
        try:
            return _write_and_sync()
        finally:
            _libc.umount2(_MOUNT_POINT, _DETACH)  # This ends the server's loop.
    _check(_libc.mount(b"probe", _MOUNT_POINT, b"fuse", ctypes.c_ulong(0), options))
    os.write(announcement, b"1")
    _serve(device)
    return os.waitstatus_to_exitcode(os.waitpid(client, 0)[1])


def _write_and_sync() -> int:
    file = os.open(_MOUNT_POINT + b"/file", os.O_RDWR)
    os.write(file, b"x")
    with suppress(OSError):
        os.fsync(file)  # syncfs does not wait for the write-back of FUSE.
    return 0 if _libc.syncfs(file) < 0 and ctypes.get_errno() == errno.EIO else EXIT_ERROR_NOT_REPORTED


def _serve(device: int) -> None:
    """Answer requests until the file system is gone. See :mod:`hasys.directories.fuse.protocol` for the structures."""
    while True:
        try:
            _, operation, unique, node = struct.unpack_from("=IIQQ", os.read(device, 1 << 17))
        except OSError:
            os.close(device)
            return
        error, reply = 0, b""
        if operation == _INIT:
            reply = struct.pack("=4I2HI40x", 7, 23, 0, _WRITEBACK_CACHE, 0, 0, 1 << 16)
        elif operation == _LOOKUP:
            reply = struct.pack("=Q32x", _FILE_NODE) + _attributes(_FILE_NODE)
        elif operation == _GETATTR:
            reply = bytes(16) + _attributes(node)
        else:
            error = errno.EIO if operation == _WRITE else errno.ENOSYS
        if operation not in (_FORGET, _BATCH_FORGET, _INTERRUPT):
            with suppress(FileNotFoundError):  # The request no longer waits for a reply.
                os.write(device, struct.pack("=IiQ", 16 + len(reply), -error, unique) + reply)


def _attributes(node: int) -> bytes:
    return struct.pack("=Q52xII20x", node, (stat.S_IFDIR if node == _ROOT_NODE else stat.S_IFREG) | 0o700, 1)


def _check(result: int) -> None:
    if result < 0:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))


if __name__ == "__main__":
    try:
        sys.exit(main())
    except OSError as failure:
        sys.exit(failure.strerror)
