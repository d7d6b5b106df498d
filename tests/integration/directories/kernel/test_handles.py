"""Test that kernel file handles, by which an NFS server identifies files, stay valid after a failover."""

import ctypes
import os
from pathlib import Path

import pytest

from tests.proofs import proves
from tests.support.directories.environment import Node, create_environment

pytestmark = pytest.mark.skipif(os.geteuid() != 0, reason="mounting needs root")
_LIBC = ctypes.CDLL(None, use_errno=True)
_AT_FDCWD, _MAX_HANDLE_BYTES = -100, 128


class _FileHandle(ctypes.Structure):
    """The kernel's ``struct file_handle``."""

    _fields_ = (("size", ctypes.c_uint), ("type", ctypes.c_int), ("bytes", ctypes.c_ubyte * _MAX_HANDLE_BYTES))


def get_handle(path: Path) -> _FileHandle:
    """Return the handle that the kernel's NFS server would give its clients for a path."""
    handle, mount_id = _FileHandle(_MAX_HANDLE_BYTES), ctypes.c_int()
    if _LIBC.name_to_handle_at(_AT_FDCWD, os.fsencode(path), ctypes.byref(handle), ctypes.byref(mount_id), 0) < 0:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()), str(path))
    return handle


def open_by_handle(node: Node, handle: _FileHandle, flags: int = os.O_RDWR) -> int:
    """Open the file with this handle on a node, and return the descriptor."""
    mount_fd = os.open(node.path, os.O_RDONLY)
    fd: int = _LIBC.open_by_handle_at(mount_fd, ctypes.byref(handle), flags)
    os.close(mount_fd)
    if fd < 0:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))
    return fd


@proves("D9")
@pytest.mark.parametrize("fastpath", ["on", "off"])
def test_d9_nfs_file_handle_refers_to_the_same_file_after_failover(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, fastpath: str
) -> None:
    monkeypatch.setenv("HASYS_FASTPATH", fastpath)
    with create_environment(tmp_path, directories={"data": {"exported": True}}) as env:
        n1, n2 = env.nodes
        (n1.path / "old").write_text("lay there before hasys")
        env.start()
        (n1.path / "orders" / "2026").mkdir(parents=True)
        (n1.path / "orders" / "2026" / "invoice").write_text("one")
        (n1.path / "gone").write_text("x")
        env.wait_in_sync(n1, n2)
        paths = ["old", "orders", "orders/2026", "orders/2026/invoice"]
        handles = {path: (get_handle(n1.path / path), os.stat(n1.path / path).st_ino) for path in paths}
        deleted = get_handle(n1.path / "gone")
        os.unlink(n1.path / "gone")
        os.rename(n1.path / "orders" / "2026", n1.path / "orders" / "2027")
        n1.kill()
        n2.promote()
        with pytest.raises(OSError, match="Stale"):
            open_by_handle(n2, deleted)
        for file_handle, inode in handles.values():
            fd = open_by_handle(n2, file_handle, os.O_RDONLY)
            assert os.fstat(fd).st_ino == inode, "a client takes another number for another file"
            os.close(fd)
        fd = open_by_handle(n2, handles["orders/2026/invoice"][0])
        os.pwrite(fd, b"two", 0)
        os.fsync(fd)
        os.close(fd)
        assert (n2.path / "orders" / "2027" / "invoice").read_text() == "two"
        listed = {entry.name: entry.inode() for entry in os.scandir(n2.path)}
        assert listed["orders"] == handles["orders"][1]
