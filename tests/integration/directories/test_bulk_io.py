"""Test that bulk operations on small files have the same result as the individual steps."""

import errno
import os
import random
import struct
from pathlib import Path
from unittest.mock import patch

import pytest

from hasys.directories import native
from hasys.directories.fs.tree import ID_XATTR, Tree
from hasys.directories.protocol import object_diff
from hasys.directories.protocol.changes import ROOT, Attributes, Created, Removed, Written
from hasys.directories.protocol.dirty_set import DirtySet
from hasys.directories.protocol.storage_interfaces import (
    SMALL_FILE_BYTES,
    AccessError,
    ApplyError,
    DigestDepth,
    ObjectState,
)
from hasys.directories.storage.file_access_by_id import DiskStore
from tests.support.directories.inline_loop import InlineLoop

pytestmark = pytest.mark.skipif(os.geteuid() != 0, reason="the marks of objects need root")
FIRST_ID, SECOND_ID = b"1" * 16, b"2" * 16
FILE_STATE = ObjectState(FIRST_ID, 0o100750, Attributes(0o750, 7, 8, 3, 5, 1_000_000_001), xattrs=((b"user.a", b"x"),))


@pytest.fixture(params=["fast", "python"])
def disk(tmp_path: Path, request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> DiskStore:
    """Return an object store, once with the native fast path and once in pure Python."""
    if request.param == "python":
        monkeypatch.setattr(native, "DISABLED_REASON", "left out")
    elif native.DISABLED_REASON:
        pytest.skip(native.DISABLED_REASON)
    return DiskStore(Tree(os.open(tmp_path, os.O_RDONLY)), InlineLoop())


def test_bulk_created_file_equals_one_created_step_by_step(disk: DiskStore, tmp_path: Path) -> None:
    assert disk.create_file(ROOT, b"quick", FILE_STATE, b"abc")
    stepwise_state = ObjectState(
        SECOND_ID, *(getattr(FILE_STATE, name) for name in ("mode", "attributes", "device", "target", "xattrs"))
    )
    disk.apply(object_diff.creation_change(ROOT, b"slow", stepwise_state))
    disk.apply(Written(SECOND_ID, 0, b"abc", 1_000_000_001))
    disk.forget(SECOND_ID)
    bulk_entry, stepwise_entry = disk.entries(ROOT, [b"quick", b"slow"], DigestDepth.DATA)
    assert (bulk_entry.id, stepwise_entry.id) == (FIRST_ID, SECOND_ID)
    assert bulk_entry.digest == stepwise_entry.digest
    assert disk.read_small_file(ROOT, bulk_entry) == (read_state(disk, b"quick", FIRST_ID), b"abc")
    assert (tmp_path / "quick").read_bytes() == b"abc"


def read_state(disk: DiskStore, name: bytes, id: bytes) -> ObjectState:
    """Read an object's state with the individual operations."""
    disk.locate(id, ROOT, name)
    state = disk.get_state(id)
    disk.forget(id)
    return state


def test_digest_detects_every_difference(disk: DiskStore, tmp_path: Path) -> None:
    assert disk.create_file(ROOT, b"f", FILE_STATE, b"abc")
    digests = set()
    for change in (
        lambda: None,
        lambda: (tmp_path / "f").write_bytes(b"abd"),
        lambda: (tmp_path / "f").chmod(0o700),
        lambda: os.setxattr(tmp_path / "f", "user.a", b"y"),
        lambda: os.chown(tmp_path / "f", 9, 8),
        lambda: os.utime(tmp_path / "f", ns=(5, 6)),
    ):
        change()
        digests.add(disk.entries(ROOT, [b"f"], DigestDepth.DATA)[0].digest)
    assert len(digests) == 6


def test_links_and_directories_have_digests(disk: DiskStore, tmp_path: Path) -> None:
    (tmp_path / "link").symlink_to("there")
    (tmp_path / "folder").mkdir()
    os.mkfifo(tmp_path / "pipe")
    entries = disk.entries(ROOT, None, DigestDepth.ATTRIBUTES)
    assert {entry.name for entry in entries} == {b"link", b"folder", b"pipe"}  # The replica's own files are not listed.
    for entry in entries:
        assert entry.digest == object_diff.digest(read_state(disk, entry.name, entry.id)), entry
    assert disk.list_names(ROOT, directories_only=True) == [b"folder"]


def as_subvolume(directory: bytes):
    """A Btrfs subvolume is a directory with another device number."""
    real_stat = os.stat

    def stat(name: bytes, *, dir_fd: int, follow_symlinks: bool) -> os.stat_result:
        status = real_stat(name, dir_fd=dir_fd, follow_symlinks=follow_symlinks)
        return os.stat_result((*status[:2], status.st_dev + 1, *status[3:])) if name == directory else status

    return patch.object(os, "stat", stat)


def test_subvolume_hides_no_other_entry(disk: DiskStore, tmp_path: Path) -> None:
    (tmp_path / "file").touch()
    (tmp_path / "subvolume").mkdir()
    disk.locate(disk.entries(ROOT, [b"subvolume"])[0].id, ROOT, b"subvolume")  # The fast path leaves it to Python.
    with as_subvolume(b"subvolume"):
        assert [entry.name for entry in disk.entries(ROOT, [b"file", b"subvolume"], DigestDepth.DATA)] == [b"file"]


def test_search_for_another_hard_link_passes_a_subvolume(disk: DiskStore, tmp_path: Path) -> None:
    assert disk.create_file(ROOT, b"f", FILE_STATE, b"abc")
    (tmp_path / "subvolume").mkdir()
    (tmp_path / "other").mkdir()
    os.link(tmp_path / "f", tmp_path / "other/link")
    disk.locate(FIRST_ID, ROOT, b"f")
    disk.apply(Removed(ROOT, b"f", FIRST_ID))
    with as_subvolume(b"subvolume"):
        assert disk.location(FIRST_ID).name == b"link"


def test_refused_access_differs_from_a_missing_name(disk: DiskStore) -> None:
    with pytest.raises(ApplyError) as missing:
        disk.locate(FIRST_ID, ROOT, b"f")
    assert not isinstance(missing.value, AccessError)
    with patch.object(os, "stat", side_effect=OSError(errno.ENOMEM, "no memory")), pytest.raises(AccessError):
        disk.locate(FIRST_ID, ROOT, b"f")


def test_written_file_stays_addressable_for_its_batch_when_lookups_fail(disk: DiskStore) -> None:
    assert disk.create_file(ROOT, b"f", FILE_STATE, b"abc")
    disk.locate(FIRST_ID, ROOT, b"f")
    dirty = DirtySet(disk)
    with patch.object(os, "stat", side_effect=OSError(errno.ENOMEM, "no memory")):
        dirty.record_write(FIRST_ID, 0, 3)
    disk.forget(FIRST_ID)
    assert disk.read(FIRST_ID, 0, 3) == b"abc"
    dirty.close()
    assert FIRST_ID not in disk.tree.ids


def test_removal_of_a_hard_link_is_recorded_for_its_batch_when_lookups_fail(disk: DiskStore, tmp_path: Path) -> None:
    """An error here would keep a removal that has been made from every replica."""
    assert disk.create_file(ROOT, b"f", FILE_STATE, b"abc")
    os.link(tmp_path / "f", tmp_path / "other")
    disk.locate(FIRST_ID, ROOT, b"f")
    dirty = DirtySet(disk)
    dirty.record_write(FIRST_ID, 0, 3)
    disk.apply(removal := Removed(ROOT, b"f", FIRST_ID))
    with patch.object(os, "stat", side_effect=OSError(errno.ENOMEM, "no memory")):
        dirty.on_change(removal)
    assert (list(dirty.names[ROOT]), list(dirty.files)) == ([b"f"], [FIRST_ID])
    assert disk.location(FIRST_ID).name == b"other"


def test_create_file_leaves_an_existing_name_unchanged(disk: DiskStore, tmp_path: Path) -> None:
    (tmp_path / "f").write_bytes(b"mine")
    assert not disk.create_file(ROOT, b"f", FILE_STATE, b"abc")
    assert (tmp_path / "f").read_bytes() == b"mine"


def test_failed_create_leaves_no_file(disk: DiskStore, tmp_path: Path) -> None:
    invalid = ObjectState(FIRST_ID, 0o100644, Attributes(0o644, 0, 0, 3, 5, 5), xattrs=((b"nobody.knows", b"x"),))
    with pytest.raises(ApplyError):
        disk.create_file(ROOT, b"f", invalid, b"abc")
    assert not (tmp_path / "f").exists()


def test_default_acl_of_directory_is_not_inherited(disk: DiskStore, tmp_path: Path) -> None:
    """The file's state already includes the ACL if the file inherited one on the primary."""
    entries = ((1, 7, -1), (2, 7, 1000), (4, 5, -1), (16, 7, -1), (32, 0, -1))  # Owner, a user, group, mask, others.
    os.setxattr(
        tmp_path, "system.posix_acl_default", struct.pack("<I", 2) + b"".join(struct.pack("<HHi", *e) for e in entries)
    )
    assert disk.create_file(ROOT, b"f", FILE_STATE, b"abc")
    assert read_state(disk, b"f", FIRST_ID).xattrs == FILE_STATE.xattrs
    assert (tmp_path / "f").stat().st_mode == FILE_STATE.mode


def test_holes_are_preserved(disk: DiskStore, tmp_path: Path) -> None:
    size = SMALL_FILE_BYTES
    assert disk.create_file(
        ROOT, b"f", ObjectState(FIRST_ID, 0o100644, Attributes(0o644, 0, 0, size, 5, 5)), bytes(size)
    )
    assert ((tmp_path / "f").stat().st_size, (tmp_path / "f").stat().st_blocks < 16) == (size, True)
    disk.apply(Created(ROOT, b"g", SECOND_ID, 0o100644, 0, 0, 5))
    disk.apply(Written(SECOND_ID, 50 << 30, b"end", 5))
    assert disk.seek_data(SECOND_ID, 0) >= (50 << 30) - (1 << 16)
    assert disk.seek_data(SECOND_ID, 51 << 30) == 51 << 30


def test_read_small_file_returns_none_for_grown_removed_or_replaced_file(disk: DiskStore, tmp_path: Path) -> None:
    assert disk.create_file(ROOT, b"f", FILE_STATE, b"abc")
    (entry,) = disk.entries(ROOT)
    os.truncate(tmp_path / "f", SMALL_FILE_BYTES + 1)
    assert disk.read_small_file(ROOT, entry) is None
    (tmp_path / "f").unlink()
    assert disk.read_small_file(ROOT, entry) is None
    assert disk.create_file(ROOT, b"f", ObjectState(SECOND_ID, 0o100644, Attributes(0o644, 0, 0, 0, 5, 5)), b"")
    assert disk.read_small_file(ROOT, entry) is None


def create_random_files(directory: Path, rng: random.Random) -> None:
    """Create files of all types, some with unusual attributes."""
    for number in range(70):
        path = directory / str(number)
        kind = rng.randrange(9)
        if kind == 0:
            path.mkdir()
        elif kind == 1:
            path.symlink_to("there")
        elif kind == 2:
            os.mkfifo(path)
        else:
            path.write_bytes(
                rng.randbytes(rng.choice((0, 1, 127, 128, 129, 5000, SMALL_FILE_BYTES, SMALL_FILE_BYTES + 1)))
            )
        if kind not in (1, 2) and rng.random() < 0.3:
            os.setxattr(path, rng.choice(("user.a", ID_XATTR)), rng.randbytes(rng.choice((0, 24, 30))))
        os.chown(path, rng.randrange(9), rng.randrange(9), follow_symlinks=False)
        times = rng.choice((-5, 0, 1_700_000_000_123_456_789, 9_000_000_000_000_000_000))
        os.utime(path, ns=(5, times), follow_symlinks=False)


@pytest.mark.skipif(bool(native.DISABLED_REASON), reason=native.DISABLED_REASON)
@pytest.mark.parametrize("depth", [DigestDepth.ATTRIBUTES, DigestDepth.DATA])
def test_native_and_python_paths_return_the_same_entries(
    depth: DigestDepth, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Both must also adopt the same files that were restored from a backup."""
    create_random_files(tmp_path, random.Random(5))
    disk = DiskStore(Tree(os.open(tmp_path, os.O_RDONLY)), InlineLoop())
    with monkeypatch.context() as python:
        python.setattr(native, "DISABLED_REASON", "left out")
        first = disk.entries(ROOT, None, depth)
    assert disk.entries(ROOT, None, depth) == first
    assert [disk.read_small_file(ROOT, entry) for entry in first if entry.size <= SMALL_FILE_BYTES]
    adoptable = {
        entry.name: (b"%016d" % position, entry.digest if position % 3 else b"another.")
        for position, entry in enumerate(first)
    }
    adopted = []
    for disabled_reason in ("", "left out"):
        monkeypatch.setattr(native, "DISABLED_REASON", disabled_reason)
        for entry in first:
            os.removexattr(tmp_path / os.fsdecode(entry.name), ID_XATTR, follow_symlinks=False)
        adopted.append(
            [
                entry.id if entry.id == adoptable[entry.name][0] else b""
                for entry in disk.entries(ROOT, [entry.name for entry in first], DigestDepth.ATTRIBUTES, adoptable)
            ]
        )
    assert adopted[0] == adopted[1]
    assert depth == DigestDepth.DATA or adopted[0] == [
        id if position % 3 else b"" for position, (id, _) in enumerate(adoptable.values())
    ]


def test_selected_and_background_listings_omit_excluded_and_reserved_names(tmp_path: Path) -> None:
    store = DiskStore(Tree(os.open(tmp_path, os.O_RDONLY), [b"*.pid"]), InlineLoop())
    names = [b"%d" % number for number in range(5000)]
    for name in (*names, b"server.pid"):
        os.mknod(tmp_path / name.decode())
    assert store.existing_names(ROOT, [b"1", b"server.pid", b".hasys", b"absent"]) == [b"1"]
    results: list[list[bytes] | None] = []
    store.list_ahead(ROOT, False, results.append)
    store.list_ahead(FIRST_ID, False, results.append)
    assert results == [sorted(names), None]


def test_reading_ahead_always_ends(disk: DiskStore, tmp_path: Path) -> None:
    os.mkfifo(tmp_path / "fifo")
    (tmp_path / "link").symlink_to("absent" * 20)
    (tmp_path / "file").write_bytes(b"data")
    ended: list[int] = []
    disk.read_entries_ahead(ROOT, [b"fifo", b"link", b"file", b"absent", b"a\0"], True, lambda: ended.append(1))
    disk.read_data_ahead(FIRST_ID, [(0, 10)], lambda: ended.append(2))
    disk.read_data_ahead(ROOT, [(0, 10)], lambda: ended.append(3))
    assert ended == [1, 2, 3]
