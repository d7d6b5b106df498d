"""Test how the files of NFS handles are found, while the tree changes between the steps of the search."""

import errno
import os
import random
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from unittest.mock import Mock

import pytest

from hasys.directories.fs import create_remove_rename, inode_numbers, listing_cache, tree_walk
from hasys.directories.fs.tree import ID_XATTR, Node, Tree
from tests.support.directories.manual_loop import ManualLoop

pytestmark = pytest.mark.skipif(os.geteuid() != 0, reason="trusted extended attributes need root")


class Export:
    """An exported directory whose kernel forgets each object right after using it."""

    def __init__(self, root: Path) -> None:
        self.root, self.tree, self.loop = root, Tree(os.open(root, os.O_RDONLY)), ManualLoop()
        self.fail_over()

    def fail_over(self) -> None:
        self.numbers = inode_numbers.StableInodeNumbers(self.tree, self.loop)  # type: ignore[arg-type]

    @contextmanager
    def cached(self, path: Path) -> Iterator[Node]:
        node = self.tree.root
        for name in path.relative_to(self.root).parts:
            node, _ = self.tree.lookup(node, name.encode())
            self.numbers.number_of(node)
        node.refs += 1
        yield node
        self.tree.unref(node)

    def handle(self, path: Path) -> int:
        with self.cached(path) as node:
            return self.numbers.number_of(node)

    def create(self, name: str) -> int:
        (self.root / name).parent.mkdir(parents=True, exist_ok=True)
        (self.root / name).touch()
        return self.handle(self.root / name)

    def remove(self, path: Path) -> None:
        with self.cached(path.parent) as parent, self.cached(path) as node:
            create_remove_rename.remove(self.tree, parent, path.name.encode(), node, path.stat())

    def rename(self, old: Path, new: Path) -> None:
        with self.cached(old.parent) as source, self.cached(old) as node, self.cached(new.parent) as target:
            create_remove_rename.rename(
                self.tree, (source, old.name.encode(), node), (target, new.name.encode(), None), 0
            )
            self.numbers.on_renamed(node)

    def find(self, number: int) -> int | None:
        found: list[Node | None] = []
        self.numbers.find(number, found.append)
        self.loop.run()
        (node,) = found
        return node.inode if node else None


@pytest.fixture
def export(tmp_path: Path) -> Iterator[Export]:
    export = Export(tmp_path)
    yield export
    os.close(export.tree.open(export.tree.root))
    assert list(export.tree.nodes.values()) == [export.tree.root]


def test_index_has_one_entry_for_each_existing_object(export: Export) -> None:
    for _ in range(3):
        handles = [export.create(f"a/{number}") for number in range(10)]
    assert len(export.numbers.index) == 11
    export.remove(export.root / "a/0")
    assert len(export.numbers.index) == 10
    assert export.find(handles[0]) is None
    assert export.find(handles[1]) == (export.root / "a/1").stat().st_ino
    assert export.numbers.scan_count == 0


def test_files_deleted_before_a_failover_share_one_scan(export: Export) -> None:
    handles = [export.create(f"a/{number}") for number in range(5)]
    for number in range(5):
        export.remove(export.root / f"a/{number}")
    export.fail_over()
    assert [export.find(handle) for handle in handles] == [None] * 5
    assert export.numbers.scan_count == 1


def test_file_is_found_under_its_other_hard_link_after_the_scan(export: Export) -> None:
    handle = export.create("a/file")
    os.link(export.root / "a/file", export.root / "other")
    assert export.find(2) is None
    export.remove(export.root / "a/file")
    assert export.find(handle) == (export.root / "other").stat().st_ino


def test_file_is_found_below_a_directory_without_an_id(export: Export) -> None:
    handle = export.create("a/b/file")
    os.removexattr(export.root / "a", ID_XATTR)
    export.fail_over()
    assert export.find(handle) == (export.root / "a/b/file").stat().st_ino


def test_failed_scan_does_not_declare_files_deleted(export: Export, monkeypatch: pytest.MonkeyPatch) -> None:
    handle = export.create("file")
    export.fail_over()
    with monkeypatch.context() as patch:
        patch.setattr(tree_walk, "walk", Mock(side_effect=OSError(errno.EMFILE, "too many")))
        assert export.find(handle) is None
    assert export.find(handle) == (export.root / "file").stat().st_ino


def test_large_directory_is_listed_again_only_for_a_new_file(export: Export, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(listing_cache, "ENTRIES_PER_CHUNK", 4)
    handles = [export.create(f"a/{number}") for number in range(50)]
    listings = Mock(wraps=export.numbers._listings._list)
    monkeypatch.setattr(export.numbers._listings, "_list", listings)
    with export.cached(export.root / "a"):
        assert all(map(export.find, handles))
        assert listings.call_count == 1
        assert export.find(export.create("a/new"))


@pytest.mark.parametrize("seed", range(10))
def test_renames_during_the_scan_lose_no_handle(export: Export, monkeypatch: pytest.MonkeyPatch, seed: int) -> None:
    monkeypatch.setattr(inode_numbers, "ENTRIES_PER_STEP", 3)
    for number in range(30):
        export.create(f"{number % 3}/{number % 12}/{number}")
    inodes = {export.handle(path): path.stat().st_ino for path in export.root.rglob("*")}
    export.fail_over()
    choice, found = random.Random(seed).choice, list[Node | None]()
    export.numbers.find(wanted := choice(list(inodes)), found.append)
    for step in range(40):
        paths = sorted(export.root.rglob("*"))
        old = choice(paths)
        parents = [path for path in (export.root, *paths) if path.is_dir() and not path.is_relative_to(old)]
        export.rename(old, choice(parents) / f"renamed{step}")
        if export.loop.pending:
            export.loop.pending.pop(0)()
    export.loop.run()
    assert [node and node.inode for node in found] == [inodes[wanted]]
    assert {handle: export.find(handle) for handle in inodes} == inodes
