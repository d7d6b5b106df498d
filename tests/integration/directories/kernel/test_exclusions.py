"""Test excluded files and patterns with real workers: they stay local, and no replicated or local file is lost."""

import errno
import os
import random
import shutil
import socket
from collections.abc import Iterator
from contextlib import ExitStack, suppress
from fnmatch import fnmatchcase
from pathlib import Path

import pytest

from hasys.directories import control_protocol
from hasys.directories.fs.rename_requests import MAX_INCLUDED_BYTES
from hasys.model.message_codes import SAME
from tests.support.directories.environment import (
    NEVER_DROPPED,
    Environment,
    Node,
    create_environment,
    fsync_files,
    snapshot_tree,
    wait_until,
)

pytestmark = pytest.mark.skipif(os.geteuid() != 0, reason="mounting needs root")

EXCLUDE = ("*.tmp", "host.cnf", "log/*")


@pytest.fixture
def env(tmp_path: Path) -> Iterator[Environment]:
    with create_environment(tmp_path, directories={"data": {"exclude": EXCLUDE}}) as environment:
        yield environment


def files(directory: Path) -> dict[str, bytes]:
    """Return the contents of the regular files below a directory by relative path, without the replica's own."""
    paths = {str(file.relative_to(directory)): file for file in directory.rglob("*") if file.is_file()}
    return {name: file.read_bytes() for name, file in paths.items() if not name.startswith(".hasys/")}


def quarantined(node: Node) -> dict[str, bytes]:
    return {name: data for backup in node.path.glob(".hasys/kept-*") for name, data in files(backup).items()}


def write(node: Node, contents: dict[str, bytes]) -> None:
    for name, data in contents.items():
        (node.path / name).parent.mkdir(parents=True, exist_ok=True)
        (node.path / name).write_bytes(data)


def switch_over(env: Environment, old: Node, new: Node) -> None:
    old.stop()
    old.start()
    new.promote()
    os.utime(new.path)  # This change returns once the other replica has connected.
    env.wait_in_sync(old, new)


def assert_verification_passes(primary: Node) -> None:
    primary.events.clear()
    primary.send(control_protocol.Verify())
    wait_until(lambda: any(event.verdict for event in primary.events), "the verification ends", primary)
    assert [event.verdict for event in primary.events if event.verdict] == [SAME]


def assert_replicated_files_are_identical(primary: Node, secondary: Node) -> None:
    fsync_files(primary.path)
    here, there = (
        {name: state for name, state in snapshot_tree(node.path).items() if not fnmatchcase(name, "*.tmp")}
        for node in (primary, secondary)
    )
    assert here == there


def test_each_node_keeps_its_excluded_files_through_sync_verification_and_switchover(env: Environment) -> None:
    n1, n2 = env.nodes
    write(n1, {"host.cnf": b"n1", "my.cnf": b"shared"})
    write(n2, {"host.cnf": b"n2", "old.tmp": b"n2"})
    env.start()
    env.wait_in_sync(n1, n2)
    write(n1, {"log/today": b"n1", "a/b.tmp": b"n1" * 100_000, "old.tmp": b"n1"})
    (n1.path / "old.tmp").unlink()
    with socket.socket(socket.AF_UNIX) as server:
        server.bind(str(n1.path / "s.tmp"))
    on_n2 = {"host.cnf": b"n2", "old.tmp": b"n2", "my.cnf": b"shared"}
    assert files(n2.path) == on_n2
    assert set(os.listdir(n2.path)) == {*on_n2, "a", "log", ".hasys"}
    assert_verification_passes(n1)
    on_n1 = files(n1.path)
    switch_over(env, n1, n2)
    assert_verification_passes(n2)
    assert (files(n1.path), files(n2.path)) == (on_n1, on_n2)
    assert not quarantined(n1)


@pytest.mark.parametrize(("fast_path", "exported"), [("on", False), ("off", True)])
def test_open_file_is_renamed_across_the_boundary_in_both_directions(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, fast_path: str, exported: bool
) -> None:
    monkeypatch.setenv("HASYS_FASTPATH", fast_path)
    directories = {"data": {"exclude": EXCLUDE, "exported": exported}}
    with create_environment(tmp_path, directories=directories, **NEVER_DROPPED) as env:
        n1, n2 = env.nodes
        write(n2, {"state.tmp": b"n2"})
        env.start()
        env.wait_in_sync(n1, n2)
        generation = env.store.replica_set.generation
        write(n1, {"state": b"old"})
        data = random.Random(1).randbytes(3 << 20) + bytes(8192)
        with (n1.path / "state.tmp").open("wb", buffering=0) as file:
            file.write(data)
            os.fchown(file.fileno(), 12, 34)
            os.fchmod(file.fileno(), 0o4750)
            os.setxattr(file.fileno(), "user.color", b"blue")
            for _ in range(3):
                (n1.path / "state.tmp").rename(n1.path / "state")
                data += b"replicated"
                file.write(b"replicated")
                assert files(n2.path) == {"state": data, "state.tmp": b"n2"}
                assert_replicated_files_are_identical(n1, n2)
                (n1.path / "state").rename(n1.path / "state.tmp")
                data += b"local"
                file.write(b"local")
                os.fsync(file.fileno())
                assert files(n2.path) == {"state.tmp": b"n2"}
        assert files(n1.path) == {"state.tmp": data}
        (n1.path / "link.tmp").symlink_to("nowhere")
        (n1.path / "link.tmp").rename(n1.path / "link")
        assert_replicated_files_are_identical(n1, n2)
        assert env.store.replica_set.generation == generation, "the replica stayed in sync throughout"


def test_file_renamed_from_an_excluded_name_is_durable_before_it_replaces_the_target(env: Environment) -> None:
    n1, n2 = env.nodes
    n2.create_disk(64, "ext4")
    env.start()
    env.wait_in_sync(n1, n2)
    write(n1, {"state.tmp": b"new" * 10_000})
    (n1.path / "state.tmp").rename(n1.path / "state")
    directory = os.open(n1.path, os.O_RDONLY)
    os.fsync(directory)
    os.close(directory)
    n1.kill()
    n2.lose_power()
    assert files(n2.path) == {"state": b"new" * 10_000}


def test_editor_that_keeps_the_previous_version_under_an_excluded_name_replicates_the_new_one(env: Environment) -> None:
    n1, n2 = env.nodes
    env.start()
    env.wait_in_sync(n1, n2)
    write(n1, {"model": b"old", "model@": b"new", "host.cnf": b"old", "host.cnf.new": b"new"})
    (n1.path / "model").rename(n1.path / "model.tmp")
    (n1.path / "model@").rename(n1.path / "model")
    (n1.path / "host.cnf.new").rename(n1.path / "host.cnf")
    assert files(n1.path) == {"model": b"new", "model.tmp": b"old", "host.cnf": b"new"}
    assert files(n2.path) == {"model": b"new"}


def test_what_cannot_cross_the_boundary_fails_with_exdev_and_changes_nothing(env: Environment) -> None:
    n1, n2 = env.nodes
    env.start()
    env.wait_in_sync(n1, n2)
    write(n1, {"linked": b"x", "a/x": b"x", "d.tmp/x": b"x", "log/x": b"x", "large.tmp": b""})
    os.link(n1.path / "linked", n1.path / "other")
    os.truncate(n1.path / "large.tmp", MAX_INCLUDED_BYTES + 1)
    names = sorted(os.listdir(n1.path))
    for call, source, target in (
        (os.rename, "linked", "linked.tmp"),
        (os.rename, "large.tmp", "large"),
        (os.rename, "a", "a.tmp"),
        (os.rename, "d.tmp", "d"),
        (os.rename, "log", "old-log"),
        (os.link, "a/x", "x.tmp"),
        (os.link, "log/x", "x"),
    ):
        with pytest.raises(OSError, match=os.strerror(errno.EXDEV)):
            call(n1.path / source, n1.path / target)
    assert sorted(os.listdir(n1.path)) == names
    (n1.path / "a").rename(n1.path / "b")
    (n1.path / "d.tmp").rename(n1.path / "e.tmp")
    assert set(files(n2.path)) == {"linked", "other", "b/x"}


def test_existing_hard_link_to_an_excluded_name_does_not_stop_replication(env: Environment) -> None:
    n1, n2 = env.nodes
    write(n1, {"file": b"old"})
    os.link(n1.path / "file", n1.path / "file.tmp")
    env.start()
    env.wait_in_sync(n1, n2)
    assert (n1.path / "file.tmp").read_bytes() == b"old"
    write(n1, {"file": b"new"})
    (n1.path / "file.tmp").unlink()
    assert files(n2.path) == {"file": b"new"}
    assert_verification_passes(n1)


@pytest.mark.parametrize("is_connected", [True, False])
def test_excluded_files_move_with_their_directory_and_are_quarantined_with_it(
    env: Environment, is_connected: bool
) -> None:
    n1, n2 = env.nodes
    env.start()
    env.wait_in_sync(n1, n2)
    local = {"gone/x.tmp": b"1", "gone/deep/y.tmp": b"2", "replaced/z.tmp": b"3"}
    write(n1, {**local, "moved/kept.tmp": b"4", "plain/file": b"5"})
    switch_over(env, n1, n2)
    generation = env.store.replica_set.generation
    if not is_connected:
        n1.stop()
    shutil.rmtree(n2.path / "gone")
    shutil.rmtree(n2.path / "plain")
    (n2.path / "moved").rename(n2.path / "replaced")
    if is_connected:
        assert env.store.replica_set.generation == generation, "the replica stayed in sync"
    else:
        env.wait_in_sync(n2)
        n1.start()
        env.wait_in_sync(n1, n2)
    assert files(n1.path) == {"replaced/kept.tmp": b"4"}
    assert quarantined(n1) == local
    wait_until(lambda: [event.kind for event in n1.events].count("FilesSetAside") == 1, "one event", n1)
    assert_verification_passes(n2)


def test_changing_the_exclusions_loses_no_file(env: Environment) -> None:
    n1, n2 = env.nodes
    write(n1, {"host.cnf": b"n1", "x.pid": b"both"})
    write(n2, {"host.cnf": b"n2", "only.tmp": b"n2"})
    env.start()
    env.wait_in_sync(n1, n2)
    for node, other in ((n1, n2), (n2, n1)):
        node.configure([other], {"data": {"exclude": ("*.pid",)}})
        assert node.settings is not None
        node.send(node.settings)
    n1.stop()
    n1.start()
    n1.promote()
    wait_until(lambda: not n2.is_alive, "the secondary exits to load the new exclusions", n2)
    n2.start()
    # The resync renames the files that it keeps, so they can be read only after it.
    wait_until(lambda: any(n2.path.glob(".hasys/kept-*/*")), "the resync keeps a file", n1, n2)
    env.wait_in_sync(n1, n2)
    assert files(n1.path) == files(n2.path) == {"host.cnf": b"n1", "x.pid": b"both"}
    assert quarantined(n2) == {"host.cnf": b"n2", "only.tmp": b"n2"}


def test_replica_that_restarts_before_a_change_takes_effect_uses_the_exclusions_of_the_primary(
    env: Environment,
) -> None:
    n1, n2 = env.nodes
    write(n1, {"host.cnf": b"n1", "x.pid": b"old"})
    write(n2, {"host.cnf": b"n2"})
    env.start()
    env.wait_in_sync(n1, n2)
    for node, other in ((n1, n2), (n2, n1)):
        node.configure([other], {"data": {"exclude": ("*.pid",)}})
        assert node.settings is not None
        node.send(node.settings)
    n2.stop()
    write(n1, {"x.pid": b"new"})
    n2.launch()
    wait_until(lambda: not n2.is_alive, "the secondary exits to load the primary's exclusions", n1, n2)
    n2.start()
    env.wait_in_sync(n1, n2)
    assert files(n2.path) == {"host.cnf": b"n2", "x.pid": b"new"}
    assert_verification_passes(n1)

    n1.stop()
    n2.stop()
    n2.start()
    assert n2.state.directories[0].exclude == ("*.pid",), "a worker that is restarted to serve uses the manifest"


@pytest.mark.parametrize("seed", [1, pytest.param(2, marks=pytest.mark.deep), pytest.param(3, marks=pytest.mark.deep)])
def test_random_renames_across_the_boundary_during_resyncs_leave_identical_replicas(
    env: Environment, seed: int
) -> None:
    n1, n2 = env.nodes
    env.start()
    env.wait_in_sync(n1, n2)
    rng = random.Random(seed)
    paths = [n1.path / d / f"{n}{suffix}" for d in "ab" for n in range(3) for suffix in ("", ".tmp")]
    for directory in "ab":
        (n1.path / directory).mkdir()

    def change_files(count: int) -> None:
        with ExitStack() as stack:
            opened = []
            for _ in range(count):
                with suppress(FileNotFoundError):
                    match rng.randrange(6):
                        case 0:
                            opened.append(stack.enter_context(rng.choice(paths).open("ab", buffering=0)))
                        case 1 if opened:
                            rng.choice(opened).write(rng.randbytes(rng.choice((10, 400_000))))
                        case 2:
                            rng.choice(paths).write_bytes(rng.randbytes(100))
                        case _:
                            rng.choice(paths).rename(rng.choice(paths))

    for _ in range(2):
        n2.kill()
        change_files(100)
        n2.launch()
        for _ in range(1000):
            change_files(30)
            if n2.name in env.store.replica_set.members:
                break
        env.wait_in_sync(n1, n2)
        generation = env.store.replica_set.generation
        change_files(100)
        assert_replicated_files_are_identical(n1, n2)
        assert env.store.replica_set.generation == generation, "the replica stayed in sync"
    assert not list(n2.path.glob("?/*.tmp"))
    assert not quarantined(n2)
