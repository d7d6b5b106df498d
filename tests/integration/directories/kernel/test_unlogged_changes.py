"""Test that a change of the layout, or one by another program, quarantines and replaces only what it has affected."""

import os
import shutil
import time
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

import pytest

from hasys.directories.control_protocol import Directory
from hasys.directories.storage import standby_read_only_mount
from tests.integration.directories.kernel.remote_replica import make_last_node_remote
from tests.support.directories.environment import Environment, Node, create_environment, wait_until
from tests.support.files import read_if_exists

pytestmark = pytest.mark.skipif(os.geteuid() != 0, reason="mounting needs root")
LARGE = 400_000


@pytest.fixture
def pair(tmp_path: Path) -> Iterator[Environment]:
    with create_environment(tmp_path, directories={"assets": {}, "data": {"exclude": ("cache",)}}) as env:
        n1, n2 = env.nodes
        (n1.path / "cache/deep").mkdir(parents=True)
        (n1.path / "books").mkdir()
        for name in ("busy", "books/ledger", "x.pid", "cache/deep/equal", "cache/deep/unequal"):
            (n1.path / name).write_bytes(b"1" * LARGE)
        copy_with_one_difference(n1.path / "cache", n2.path / "cache")
        env.start()
        env.wait_in_sync(n1, n2)
        yield env


def copy_with_one_difference(source: Path, target: Path) -> None:
    shutil.copytree(source, target)
    (target / "deep/unequal").write_bytes(b"2" * LARGE)
    shutil.copystat(source / "deep/unequal", target / "deep/unequal")


def set_layout(node: Node, **exclusions: tuple[str, ...]) -> None:
    assert node.settings is not None
    directories = tuple(Directory(name, str(node.path.with_name(name)), paths) for name, paths in exclusions.items())
    node.settings = replace(node.settings, directories=directories)


def restart_primary(env: Environment, **exclusions: tuple[str, ...]) -> None:
    """Stop both workers, and start only the first one, with this layout."""
    for node in env.nodes:
        if node.is_alive:
            node.stop()
        set_layout(node, **exclusions)
    env.nodes[0].start()
    env.nodes[0].promote()


def rejoin_after_a_write(env: Environment) -> dict[str, bytes]:
    """Let the second node miss a write and return. Return the first byte of each file in its quarantine."""
    n1, n2 = env.nodes
    inode, data = (n2.path / "busy").stat().st_ino, os.urandom(8)
    with (n1.path / "busy").open("r+b") as file:
        file.write(data)
    n2.start()
    env.wait_in_sync(n1, n2)
    assert ((n2.path / "busy").stat().st_ino, (n2.path / "busy").read_bytes()[:8]) == (inode, data)
    return first_bytes_in_quarantine(n2)


def first_bytes_in_quarantine(node: Node) -> dict[str, bytes]:
    return {
        file.name: file.read_bytes()[:1] for file in node.path.parent.glob("*/.hasys/kept-*/**/*") if file.is_file()
    }


def test_added_exclusion_stops_the_replication_of_a_logged_file_until_it_is_removed(pair: Environment) -> None:
    n1, n2 = pair.nodes
    n2.stop()
    (n1.path / "x.pid").write_text("logged")
    restart_primary(pair, assets=(), data=("cache", "*.pid"))
    (n1.path / "x.pid").write_text("private")
    assert rejoin_after_a_write(pair) == {}
    assert (n2.path / "x.pid").read_bytes()[:1] == b"1"
    restart_primary(pair, assets=(), data=("cache",))
    assert rejoin_after_a_write(pair) == {"x.pid": b"1"}
    assert (n2.path / "x.pid").read_text() == "private"


def test_removed_exclusion_quarantines_only_the_files_that_differ(pair: Environment) -> None:
    restart_primary(pair, assets=(), data=())
    assert rejoin_after_a_write(pair) == {"unequal": b"2"}
    pair.assert_identical()


def test_node_that_missed_an_exclusion_and_its_removal_gets_the_changes_in_between(pair: Environment) -> None:
    n1, n2 = pair.nodes
    restart_primary(pair, assets=(), data=("cache", "books", "*.pid"))
    (n1.path / "books/ledger").write_bytes(b"3" * LARGE)
    (n1.path / "x.pid").unlink()
    restart_primary(pair, assets=(), data=("cache",))
    assert rejoin_after_a_write(pair) == {"ledger": b"1"}
    assert ((n2.path / "books/ledger").read_bytes()[-1:], (n2.path / "x.pid").exists()) == (b"3", False)


def test_directories_are_added_and_removed_without_touching_the_others(pair: Environment) -> None:
    """The removed directory is the one that holds the log."""
    n1, n2 = pair.nodes
    shutil.copytree(n1.path / "cache", n1.path.with_name("more"))
    copy_with_one_difference(n1.path.with_name("more"), n2.path.with_name("more"))
    restart_primary(pair, data=("cache",), more=())
    assert rejoin_after_a_write(pair) == {"unequal": b"2"}
    assert (n2.path.with_name("more") / "deep/unequal").read_bytes() == b"1" * LARGE


def test_interrupted_copy_into_an_empty_added_directory_quarantines_nothing(pair: Environment) -> None:
    n1, n2 = pair.nodes
    source, target = (node.path.with_name("more") / "large" for node in pair.nodes)
    for file in (source, target):
        file.parent.mkdir()
    source.write_bytes(b"1" * (20 << 20))
    assert n1.settings is not None
    n1.settings = replace(n1.settings, join_limit=100_000)
    restart_primary(pair, data=("cache",), more=())
    n2.start()
    wait_until(target.exists, "the copy has begun", n1, n2)
    n2.kill()
    n1.send(replace(n1.settings, join_limit=0))
    assert rejoin_after_a_write(pair) == {}
    assert target.read_bytes() == source.read_bytes()
    wait_until(lambda: n2.state.notes is not None and not n2.state.notes.added_empty, "the exemption has ended", n2)


@pytest.mark.parametrize("restarts_again", [False, True])
def test_directory_that_only_the_standbys_had_is_compared_after_a_move(tmp_path: Path, restarts_again: bool) -> None:
    with create_environment(tmp_path, 3) as env:
        n1, n2, n3 = env.nodes
        env.start()
        env.wait_in_sync(*env.nodes)
        for node in (n2, n3):
            node.stop()
            node.path.with_name("more").mkdir()
            (node.path.with_name("more") / "file").write_text(node.name[1])
            set_layout(node, data=(), more=())
        (n1.path / "missed").touch()
        for node in (n2, n3):
            node.start()
        env.assert_identical()
        n1.stop()
        if restarts_again:
            n2.stop()
            n2.start()
        n2.promote()
        wait_until(lambda: read_if_exists(n3.path.with_name("more") / "file") == "2", "n3 has the file", n2, n3)
        wait_until(lambda: first_bytes_in_quarantine(n3) == {"file": b"3"}, "n3 has kept its own", n2, n3)


def test_offline_changes_and_an_outdated_directory_that_is_moved_back(pair: Environment) -> None:
    n1, n2 = pair.nodes
    n2.stop()
    standby_read_only_mount.unmount(str(n2.path))
    (n2.path / "x.pid").touch()
    (n2.path / "books").rename(n2.path.with_name("old"))
    assert rejoin_after_a_write(pair) == {}
    (n1.path / "books/ledger").write_bytes(b"3" * LARGE)
    restart_primary(pair, assets=(), data=("cache",))
    standby_read_only_mount.unmount(str(n2.path))
    shutil.rmtree(n2.path / "books")
    n2.path.with_name("old").rename(n2.path / "books")
    assert rejoin_after_a_write(pair) == {"ledger": b"1"}
    assert (n2.path / "books/ledger").read_bytes() == b"3" * LARGE
    n2.stop()
    standby_read_only_mount.unmount(str(n2.path))
    next(n2.path.glob(".hasys/kept-*/books/ledger")).rename(n2.path / "books/same-id")
    assert rejoin_after_a_write(pair) == {"same-id": b"1"}
    assert (n2.path / "books/ledger").read_bytes() == b"3" * LARGE


def test_replica_at_another_site_follows_the_exclusions(tmp_path: Path) -> None:
    with create_environment(tmp_path, round_every=0.2) as env:
        make_last_node_remote(env)
        n1, n2 = env.nodes

        def replicate(text: str) -> None:
            written = time.time_ns()
            (n1.path / "busy").write_text(text)
            wait_until(
                lambda: (
                    read_if_exists(n2.path / "busy") == text
                    and (notes := n2.state.notes) is not None
                    and notes.until > written
                    and not (notes.joining or (n2.path / ".hasys/round").exists())
                ),
                "the batch is applied",
                *env.nodes,
            )

        (n1.path / "x.pid").write_text("shared")
        env.start()
        replicate("first")
        for exclude, expected, kept in ((("*.pid",), "shared", {}), ((), "private", {"x.pid": b"s"})):
            n2.stop()
            (n1.path / "x.pid").write_text("private")
            restart_primary(env, data=exclude)
            n2.start()
            replicate(expected)
            assert ((n2.path / "x.pid").read_text(), first_bytes_in_quarantine(n2)) == (expected, kept)
