"""Real workers keep a replica's unexplained files, also on a full disk."""

from __future__ import annotations

import os
import shutil
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from hasys.directories import exposure, talk
from tests.directories.stage import Node, stage, until

pytestmark = pytest.mark.skipif(os.geteuid() != 0, reason="mounting needs root")


@contextmanager
def _beneath(node: Node) -> Iterator[Path]:
    """Yield the writable directory beneath the node's mounts."""
    fd, _ = exposure.take(str(node.path))
    try:
        yield Path(f"/proc/self/fd/{fd}")
    finally:
        os.close(fd)


def _kept(node: Node) -> dict[str, bytes]:
    files = (path for path in node.path.glob(".hasys/kept-*/**/*") if path.is_file())
    return {"/".join(path.relative_to(node.path).parts[2:]): path.read_bytes() for path in files}


def test_repair_keeps_the_differing_files_under_their_paths(tmp_path: Path) -> None:
    contents = {"d/small": b"s" * 2000, "d/large": b"l" * (3 << 20), "d/linked": b"k" * 2000, "d/equal": b"e"}
    with stage(tmp_path) as s:
        n1, n2 = s.nodes
        (n1.path / "d").mkdir()
        for name, content in contents.items():
            (n1.path / name).write_bytes(content)
        os.link(n1.path / "d/linked", n1.path / "d/second")
        s.begin()
        s.same()
        damaged = {name: contents[name][:1000] + b"!" + contents[name][1001:] for name in list(contents)[:3]}
        for name in damaged:
            n2.spoil(name)
        with _beneath(n2) as directory:
            (directory / "d/extra").write_bytes(b"only here")
        n1.say(talk.Compare())
        until(lambda: "has everything" in n1.told().partition("it differs")[2], "the replica is repaired", n1, n2)
        s.same()
        assert _kept(n2) == {**damaged, "d/extra": b"only here"}
        assert (n2.path / "d/linked").samefile(n2.path / "d/second")
        until(lambda: "FilesSetAside" in {event.kind for event in n2.events}, "the kept files are reported", n2)


def test_first_sync_without_space_waits_until_the_kept_files_are_deleted(tmp_path: Path) -> None:
    own = os.urandom(10 << 20)
    with stage(tmp_path) as s:
        n1, n2 = s.nodes
        n2.insert_disk(24)
        (n2.path / "own").write_bytes(own)
        (n1.path / "data").write_bytes(os.urandom(12 << 20))
        s.begin()
        until(lambda: "No space left" in getattr(n1.state.nodes.get("n2"), "why", ""), "the cause is shown", n1)
        until(lambda: "FilesSetAside" in {event.kind for event in n2.events}, "the kept files are reported", n2)
        assert _kept(n2) == {"own": own}
        assert set(s.store.copies.members) == {"n1"}
        with _beneath(n2) as directory:
            for kept in directory.glob(".hasys/kept-*"):
                shutil.rmtree(kept)
        assert set(s.same()) == {"data"}
        assert not _kept(n2)


@pytest.fixture
def deep_path(tmp_path: Path) -> Iterator[Path]:
    """Yield a directory that is removed afterwards. The cleanup of pytest is recursive, and fails on a deep tree."""
    yield tmp_path
    subprocess.run(["rm", "-rf", "--one-file-system", tmp_path], check=True)


def test_resync_finishes_after_a_very_deep_tree_was_removed(deep_path: Path) -> None:
    with stage(deep_path, direct=True) as s:
        n1, n2 = s.nodes
        fd = os.open(n1.path, os.O_RDONLY)
        for _ in range(700):
            os.mkdir("d", dir_fd=fd)
            above, fd = fd, os.open("d", os.O_RDONLY, dir_fd=fd)
            os.close(above)
        os.close(fd)
        s.begin()
        s.in_step(n1, n2)
        n2.kill()
        subprocess.run(["rm", "-r", n1.path / "d"], check=True)
        s.in_step(n1)
        n2.start()
        assert not s.same()
        until(lambda: not list(n2.path.glob(".hasys/gone*")), "the replica deletes the tree", n2)
