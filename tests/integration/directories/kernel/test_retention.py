"""Test that real workers quarantine the unexpected files of a replica, also on a full disk."""

import os
import shutil
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from hasys.directories import control_protocol
from hasys.directories.protocol.verification_report import MISMATCH_REASON
from hasys.directories.storage import standby_read_only_mount
from tests.support.directories.environment import Node, create_environment, wait_until
from tests.support.messages import has_message

pytestmark = pytest.mark.skipif(os.geteuid() != 0, reason="mounting needs root")


@contextmanager
def _underlying_directory(node: Node) -> Iterator[Path]:
    """Yield the writable directory beneath the node's mounts."""
    fd, _ = standby_read_only_mount.open_underlying_directory(str(node.path))
    try:
        yield Path(f"/proc/self/fd/{fd}")
    finally:
        os.close(fd)


def _quarantined_files(node: Node) -> dict[str, bytes]:
    files = (path for path in node.path.glob(".hasys/kept-*/**/*") if path.is_file())
    return {"/".join(path.relative_to(node.path).parts[2:]): path.read_bytes() for path in files}


def test_repair_quarantines_differing_files_under_their_paths(tmp_path: Path) -> None:
    contents = {"d/small": b"s" * 2000, "d/large": b"l" * (3 << 20), "d/linked": b"k" * 2000, "d/equal": b"e"}
    with create_environment(tmp_path) as env:
        n1, n2 = env.nodes
        (n1.path / "d").mkdir()
        for name, content in contents.items():
            (n1.path / name).write_bytes(content)
        os.link(n1.path / "d/linked", n1.path / "d/second")
        env.start()
        env.assert_identical()
        damaged = {name: contents[name][:1000] + b"!" + contents[name][1001:] for name in list(contents)[:3]}
        for name in damaged:
            n2.corrupt(name)
        with _underlying_directory(n2) as directory:
            (directory / "d/extra").write_bytes(b"only here")
        n1.send(control_protocol.Verify())
        wait_until(
            lambda: has_message(n1.event_log().partition(MISMATCH_REASON)[2], "directory_replica.in_sync"),
            "the replica is repaired",
            n1,
            n2,
        )
        env.assert_identical()
        assert _quarantined_files(n2) == {**damaged, "d/extra": b"only here"}
        assert (n2.path / "d/linked").samefile(n2.path / "d/second")
        wait_until(lambda: "FilesSetAside" in {event.kind for event in n2.events}, "the kept files are reported", n2)


def test_initial_sync_without_space_waits_until_quarantined_files_are_deleted(tmp_path: Path) -> None:
    existing = os.urandom(10 << 20)
    with create_environment(tmp_path) as env:
        n1, n2 = env.nodes
        n2.create_disk(24)
        (n2.path / "own").write_bytes(existing)
        (n1.path / "data").write_bytes(os.urandom(12 << 20))
        env.start()
        wait_until(lambda: "No space left" in getattr(n1.state.nodes.get("n2"), "why", ""), "the cause is shown", n1)
        wait_until(lambda: "FilesSetAside" in {event.kind for event in n2.events}, "the kept files are reported", n2)
        assert _quarantined_files(n2) == {"own": existing}
        assert set(env.store.replica_set.members) == {"n1"}
        with _underlying_directory(n2) as directory:
            for quarantine in directory.glob(".hasys/kept-*"):
                shutil.rmtree(quarantine)
        assert set(env.assert_identical()) == {"data"}
        assert not _quarantined_files(n2)


@pytest.fixture
def deep_path(tmp_path: Path) -> Iterator[Path]:
    """Yield a directory and remove it afterwards, because pytest's recursive cleanup fails on a deep tree."""
    yield tmp_path
    subprocess.run(["rm", "-rf", "--one-file-system", tmp_path], check=True)


def test_resync_finishes_after_a_very_deep_tree_was_removed(deep_path: Path) -> None:
    with create_environment(deep_path, direct=True) as env:
        n1, n2 = env.nodes
        fd = os.open(n1.path, os.O_RDONLY)
        for _ in range(700):
            os.mkdir("d", dir_fd=fd)
            parent_fd, fd = fd, os.open("d", os.O_RDONLY, dir_fd=fd)
            os.close(parent_fd)
        os.close(fd)
        env.start()
        env.wait_in_sync(n1, n2)
        n2.kill()
        subprocess.run(["rm", "-r", n1.path / "d"], check=True)
        env.wait_in_sync(n1)
        n2.start()
        assert not env.assert_identical()
        wait_until(lambda: not list(n2.path.glob(".hasys/gone*")), "the replica deletes the tree", n2)
