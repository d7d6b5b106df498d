"""Test that a sync makes every change of a replica durable, misses no error, and leaves unrelated data alone."""

import fcntl
import os
import select
import shutil
import struct
from collections.abc import Iterator
from contextlib import ExitStack, closing
from pathlib import Path
from stat import S_IFDIR, S_IFLNK, S_IFREG

import pytest

from hasys.directories import native
from hasys.directories.fs.tree import Tree
from hasys.directories.protocol.changes import ROOT, Attributes, Created, Renamed, Written, XattrChanged
from hasys.directories.protocol.storage_interfaces import ObjectState
from hasys.directories.storage.file_access_by_id import DiskStore
from hasys.lab.shell import run
from tests.support.directories.environment import snapshot_tree
from tests.support.directories.manual_loop import ManualLoop

pytestmark = [
    pytest.mark.skipif(os.geteuid() != 0, reason="mounting needs root"),
    pytest.mark.skipif(bool(native.DISABLED_REASON), reason="needs the fast path"),
]
FIBMAP = 1
DATA = b"data" * 4096
JOURNALED = ["ext4", "xfs"]


class Replica:
    """A replica on a disk of its own, whose image shows what would survive a power loss."""

    def __init__(self, base: Path, mkfs: str, cleanup: ExitStack) -> None:
        self._base, self._cleanup = base, cleanup
        self._images = self._mount("images", "-t", "tmpfs", "tmpfs")
        run("truncate", "--size=32M" if mkfs.startswith("ext4") else "--size=300M", f"{self._images}/disk")
        run(*f"mkfs.{mkfs} -q {self._images}/disk".split())
        self._options = "loop,nouuid" if mkfs == "xfs" else "loop"
        self.path = self._mount("disk", "-o", self._options, f"{self._images}/disk")
        self.loop, self.syncs = ManualLoop(), cleanup.enter_context(closing(native.extension.Syncs()))
        self.disk = cleanup.enter_context(closing(DiskStore(Tree(os.open(self.path, os.O_RDONLY)), self.loop)))
        cleanup.callback(lambda: [os.close(node.file) for node in self.disk.tree.nodes.values() if node.file])
        self.disk.enable_selective_sync(self.syncs.count_failures, is_synced=True)

    def _mount(self, name: str, *arguments: str) -> Path:
        (path := self._base / name).mkdir()
        run("mount", *arguments, str(path))
        self._cleanup.callback(run, "umount", "--lazy", str(path))
        return path

    def create(self, name: bytes, kind: int = S_IFREG, target: bytes = b"") -> bytes:
        id = name.ljust(16)
        self.disk.apply(Created(ROOT, name, id, kind | 0o755, 0, 0, 1, target=target))
        if kind == S_IFREG:
            self.disk.apply(Written(id, 0, DATA, 2))
        return id

    def sync(self) -> str:
        results: list[str] = []
        self.disk.sync(results.append)
        self.loop.run()
        return results[0]

    def after_power_loss(self) -> dict[str, tuple[object, ...]]:
        run("cp", "--sparse=always", f"{self._images}/disk", f"{self._images}/copy")
        return snapshot_tree(self._mount("copy", "-o", self._options, f"{self._images}/copy"))

    def write_to_failing_blocks(self) -> int:
        """Write a file whose blocks the disk rejects, while its journal still works. Return its descriptor."""
        run("fallocate", "--length=32M", f"{self._images}/disk")
        id = self.create(b"file")
        assert not self.sync()
        fd = self.disk.tree.open(self.disk.tree.ids[id])
        offset = 4096 * struct.unpack("i", fcntl.ioctl(fd, FIBMAP, bytes(4)))[0]
        run("fallocate", "--punch-hole", f"--offset={offset}", "--length=4096", f"{self._images}/disk")
        run("mount", "-o", f"remount,size={shutil.disk_usage(self._images).used}", str(self._images))
        self.disk.apply(Written(id, 0, DATA, 3))
        return fd


@pytest.fixture
def replica(tmp_path: Path, request: pytest.FixtureRequest) -> Iterator[Replica]:
    mkfs = getattr(request, "param", "ext4 -b 4096 -E lazy_itable_init=0")
    if shutil.which(f"mkfs.{mkfs.split()[0]}") is None:
        pytest.skip(f"cannot create {mkfs}")
    with ExitStack() as cleanup:
        yield Replica(tmp_path, mkfs, cleanup)


@pytest.mark.parametrize("replica", JOURNALED, indirect=True)
def test_open_and_closed_files_are_synced_without_unrelated_data(replica: Replica) -> None:
    replica.create(b"open")
    replica.disk.forget(replica.create(b"closed"))
    (replica.path / "backup").write_bytes(DATA)
    assert not replica.sync()
    durable, current = replica.after_power_loss(), snapshot_tree(replica.path)
    assert durable.pop("backup", None) != current.pop("backup")
    assert durable == current


@pytest.mark.parametrize("replica", [*JOURNALED, "ext4 -O fast_commit", "ext4 -O ^has_journal", "btrfs"], indirect=True)
def test_names_and_attributes_are_synced_although_no_file_was_written(replica: Replica) -> None:
    file, folder = replica.create(b"file"), replica.create(b"folder", S_IFDIR)
    assert not replica.sync()
    replica.create(b"link", S_IFLNK, b"long" * 200)
    replica.disk.apply(Renamed(ROOT, b"file", folder, b"moved", file, b""))
    replica.disk.apply(XattrChanged(file, b"user.color", b"red"))
    assert not replica.sync()
    assert replica.after_power_loss() == snapshot_tree(replica.path)


def test_small_file_of_a_resync_is_synced(replica: Replica) -> None:
    state = ObjectState(b"i" * 16, S_IFREG | 0o644, Attributes(0o644, 0, 0, len(DATA), 1, 1))
    assert replica.disk.create_file(ROOT, b"small", state, DATA)
    assert not replica.sync()
    assert replica.after_power_loss() == snapshot_tree(replica.path)


def test_data_of_an_earlier_worker_is_synced(replica: Replica) -> None:
    (replica.path / "earlier").write_bytes(DATA)
    replica.disk.enable_selective_sync(replica.syncs.count_failures, is_synced=False)
    assert not replica.sync()
    assert replica.after_power_loss() == snapshot_tree(replica.path)


def test_sync_waits_for_the_files_of_an_earlier_one(replica: Replica) -> None:
    completed: list[str] = []
    replica.create(b"file")
    replica.disk.sync(lambda _: completed.append("first"))
    replica.disk.sync(lambda _: completed.append("second"))
    replica.loop.pending.pop()()
    assert not completed
    replica.loop.run()
    assert completed == ["first", "second"]


def test_write_error_reaches_the_application_and_every_later_sync(replica: Replica) -> None:
    fd = replica.write_to_failing_blocks()
    assert replica.sync()
    with pytest.raises(OSError, match="Errno"):
        os.fsync(fd)
    assert replica.sync()


def test_write_error_that_another_program_has_received_fails_the_sync(replica: Replica) -> None:
    replica.write_to_failing_blocks()
    with (replica.path / "file").open() as file, pytest.raises(OSError, match="Errno"):
        os.fsync(file.fileno())
    assert replica.sync()


def test_write_error_that_the_application_has_received_fails_the_sync(replica: Replica) -> None:
    replica.syncs.begin(replica.write_to_failing_blocks(), True, lambda _: None)
    assert select.select([replica.syncs.fd], [], [], 30)[0]
    assert replica.sync()
