"""Tests that a lab's files are removed regardless of what a test left in them."""

import os
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from hasys.lab import registry


@pytest.fixture
def data_dir(tmp_path: Path) -> Iterator[Path]:
    """Return a directory that is removed even if the test fails, because pytest cannot remove a very deep tree."""
    yield tmp_path / "data"
    subprocess.run(["rm", "-rf", tmp_path / "data"], check=True)


def test_record_with_a_very_deep_tree_is_removed(
    data_dir: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(registry, "ROOT", tmp_path / "records")
    monkeypatch.setattr(registry, "NETNS", tmp_path / "netns")
    monkeypatch.setattr(registry, "cgroup_mount", lambda: tmp_path / "cgroup")
    monkeypatch.setattr(registry.Record, "data", data_dir)
    record = registry.Record("deep")
    record.folder.mkdir(parents=True)
    data_dir.mkdir()
    parent = os.open(data_dir, os.O_RDONLY)
    for _ in range(3000):  # Beyond both the recursion limit and PATH_MAX.
        os.mkdir("d", dir_fd=parent)
        child = os.open("d", os.O_RDONLY, dir_fd=parent)
        os.close(parent)
        parent = child
    os.close(parent)

    record.remove()

    assert not data_dir.exists()
    assert not record.folder.exists()


def test_removal_does_not_follow_symbolic_links(tmp_path: Path) -> None:
    outside, tree = tmp_path / "outside", tmp_path / "tree"
    outside.mkdir()
    (outside / "file").touch()
    tree.mkdir()
    (tree / "link").symlink_to(outside)

    registry.remove_tree(tree)
    registry.remove_tree(tree)  # A missing tree is not an error.

    assert not tree.exists()
    assert (outside / "file").exists()
