"""Test the file descriptor cache of a directory tree."""

import os
from pathlib import Path

from hasys.directories.fs.tree import Tree
from tests.proofs import proves


@proves("D4")
def test_descriptor_in_use_is_not_evicted_when_other_files_are_opened(tmp_path: Path) -> None:
    (tmp_path / "folder").mkdir()
    for name in "abcd":
        (tmp_path / name).touch()
    tree = Tree(os.open(tmp_path, os.O_RDONLY))
    tree._max_open = 4
    held = tree.open(tree.lookup(tree.root, b"folder")[0])
    inode = os.fstat(held).st_ino
    for name in "abcd":
        node = tree.lookup(tree.root, name.encode())[0]
        node.refs += 1
        tree.open(node)
    assert os.fstat(held).st_ino == inode
