"""A lab's files are removed whatever a test left in them."""

from __future__ import annotations

import os
from pathlib import Path

import pytest

from hasys.lab import registry


def test_record_with_a_very_deep_tree_is_removed(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    data = tmp_path / "data"
    monkeypatch.setattr(registry, "ROOT", tmp_path / "records")
    monkeypatch.setattr(registry, "NETNS", tmp_path / "netns")
    monkeypatch.setattr(registry, "cgroup_mount", lambda: tmp_path / "cgroup")
    monkeypatch.setattr(registry.Record, "data", data)
    record = registry.Record("deep")
    record.folder.mkdir(parents=True)
    data.mkdir()
    parent = os.open(data, os.O_RDONLY)
    for _ in range(3000):  # beyond both the recursion limit and PATH_MAX
        os.mkdir("d", dir_fd=parent)
        child = os.open("d", os.O_RDONLY, dir_fd=parent)
        os.close(parent)
        parent = child
    os.close(parent)

    record.remove()

    assert not data.exists()
    assert not record.folder.exists()


def test_removal_does_not_follow_symbolic_links(tmp_path: Path) -> None:
    outside, tree = tmp_path / "outside", tmp_path / "tree"
    outside.mkdir()
    (outside / "file").touch()
    tree.mkdir()
    (tree / "link").symlink_to(outside)

    registry.remove_tree(tree)
    registry.remove_tree(tree)  # a missing tree is not an error

    assert not tree.exists()
    assert (outside / "file").exists()
