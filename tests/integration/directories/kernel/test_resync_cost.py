"""Test that a resync finds every change without examining the rest, and reads the disk outside the event loop."""

import os
import random
import subprocess
from pathlib import Path

import pytest

from hasys.directories import control_protocol
from tests.support.directories.environment import Environment, create_environment, snapshot_tree, wait_until
from tests.support.directories.traffic import connection_bytes, disk_read_bytes

pytestmark = pytest.mark.skipif(os.geteuid() != 0, reason="mounting needs root")
PAGE = 4096


def _start_with_files(env: Environment, files: int, table_bytes: int) -> Path:
    directory = env.nodes[0].path / "upper" / "lower"
    (directory / "sub").mkdir(parents=True)
    for number in range(files):
        (directory / str(number)).write_bytes(b"%d" % number)
    for name in ("punched", "truncated", "emptied"):
        (directory / name).write_bytes(os.urandom(300_000))
    (directory / "table").write_bytes(os.urandom(table_bytes))
    (directory / "symlink").symlink_to("0")
    os.mkfifo(directory / "fifo")
    env.start()
    env.wait_in_sync(*env.nodes)
    return directory


def _assert_same_trees(env: Environment) -> None:
    """Compare the replicas after a resync, whose last checkpoint has made an fsync of each file unnecessary."""
    env.nodes[0].stop()
    assert snapshot_tree(env.nodes[0].path) == snapshot_tree(env.nodes[1].path)


def _change_in_every_way(directory: Path) -> None:
    """Repeat each kind of change, because the native fast path handles only those after the first."""
    for base in (0, 20):
        paths = [directory / str(base + number) for number in range(10)]
        paths[0].unlink()
        paths[1].with_suffix(".new").touch()
        paths[1].with_suffix(".dir").mkdir()
        for path in paths[2:5]:
            path.read_bytes()  # the fast path needs an open file
        paths[2].chmod(0o600)
        os.chown(paths[3], 5, 6)
        os.utime(paths[4], ns=(1, 2))
        os.setxattr(paths[5], "user.tag", b"1")
        paths[6].rename(paths[7])
        os.link(paths[8], directory / "sub" / paths[8].name)
        paths[9].rename(directory.parent / paths[9].name)
    for name in ("sub", "fifo", "symlink"):
        os.chown(directory / name, 7, 8, follow_symlinks=False)
    subprocess.run(["fallocate", "--punch-hole", "-o", "5000", "-l", "20000", directory / "punched"], check=True)
    os.truncate(directory / "truncated", 100_001)
    (directory / "emptied").write_bytes(b"short")
    for name in ("truncated", "emptied"):
        os.truncate(directory / name, 300_000)
    with (directory / "table").open("r+b", buffering=0) as file:
        for offset in (1, PAGE * 9 - 1, (4 << 20) - 1, 6 << 20):
            os.pwrite(file.fileno(), b"changed", offset)
    directory.rename(directory.with_name("moved"))


@pytest.mark.parametrize(("fastpath", "write_back"), [("on", ()), ("on", ("data",)), ("off", ())])
def test_every_kind_of_change_is_resynced_without_listing_its_directory(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, fastpath: str, write_back: tuple[str, ...]
) -> None:
    monkeypatch.setenv("HASYS_FASTPATH", fastpath)
    with create_environment(tmp_path, direct=True, write_back=write_back) as env:
        n2 = env.nodes[1]
        directory = _start_with_files(env, 1000, 5 << 20)
        (directory / "999").unlink()
        n2.kill()
        _change_in_every_way(directory)
        n2.start()
        env.wait_in_sync(*env.nodes)
        assert connection_bytes(n2) < 100_000  # The listings of the directory would add 70,000.
        _assert_same_trees(env)


def test_changes_of_an_earlier_worker_are_found_by_fingerprints(tmp_path: Path) -> None:
    with create_environment(tmp_path, direct=True) as env:
        n1, n2 = env.nodes
        directory = _start_with_files(env, 2500, 5 << 20)
        (directory / "999").unlink()
        n2.kill()
        _change_in_every_way(directory)
        n1.kill()
        n1.start()
        n1.promote()
        n2.start()
        env.wait_in_sync(n1, n2)
        assert connection_bytes(n2) < 120_000
        _assert_same_trees(env)


@pytest.mark.parametrize("lost", ["n1", "n2"])
def test_random_writes_are_resent_as_pages(tmp_path: Path, lost: str) -> None:
    with create_environment(tmp_path, direct=True) as env:
        for node in env.nodes:
            node.create_disk(64)
        table = _start_with_files(env, 0, 16 << 20).relative_to(env.nodes[0].path) / "table"
        survivor, victim = sorted(env.nodes, key=lambda node: node.name == lost)
        offsets = random.Random(1).sample(range(0, 16 << 20, PAGE), 200)
        _write_pages(env.nodes[0].path / table, offsets[:20])
        victim.lose_power()
        if lost == "n1":
            survivor.promote()
        _write_pages(survivor.path / table, offsets[20:])
        victim.start()
        env.wait_in_sync(*env.nodes)
        assert connection_bytes(victim) < 1.3 * PAGE * len(offsets)
        env.assert_identical()


def _write_pages(path: Path, offsets: list[int]) -> None:
    with path.open("r+b", buffering=0) as file:
        for offset in offsets:
            os.pwrite(file.fileno(), os.urandom(PAGE), offset)


def test_cold_data_is_read_outside_the_event_loop(tmp_path: Path) -> None:
    with create_environment(tmp_path) as env:
        n1, n2 = env.nodes
        for node in env.nodes:
            node.create_disk(64)
        (n1.path / "large").write_bytes(os.urandom(8 << 20))
        for number in range(200):
            (n1.path / str(number)).write_bytes(os.urandom(10 * PAGE))
        n1.unmount_disk()
        n1.mount_disk()
        env.init_replica_set()
        n1.start()
        n1.promote()
        before = disk_read_bytes(n1, event_loop_only=True)
        n2.start()
        env.wait_in_sync(n1, n2)
        assert disk_read_bytes(n1) > 15 << 20
        assert disk_read_bytes(n1, event_loop_only=True) - before < 1 << 20

        n2.lose_power()
        _write_pages(n1.path / "large", list(range(0, 8 << 20, 2 * PAGE)))
        n2.proxy.unplug()
        n2.start()
        before = disk_read_bytes(n2, event_loop_only=True)
        n2.proxy.plug_in()
        env.wait_in_sync(n1, n2)
        assert disk_read_bytes(n2) - before >= 4 << 20
        assert disk_read_bytes(n2, event_loop_only=True) - before < 1 << 20

        before, total = disk_read_bytes(n2, event_loop_only=True), disk_read_bytes(n2)
        n1.events.clear()
        n1.send(control_protocol.Verify())
        wait_until(lambda: any(event.verdict for event in n1.events), "the verification has ended", n1)
        assert disk_read_bytes(n2) - total > 7 << 20
        assert disk_read_bytes(n2, event_loop_only=True) - before < 1 << 20


def test_attributes_of_the_replicated_directory_itself_are_resynced(tmp_path: Path) -> None:
    with create_environment(tmp_path, direct=True) as env:
        n1, n2 = env.nodes
        env.start()
        env.wait_in_sync(n1, n2)
        (n1.path / "first").touch()
        n2.kill()
        os.chown(n1.path, 5, 6)
        n1.path.chmod(0o750)
        n2.start()
        env.wait_in_sync(n1, n2)
        stat = n2.path.stat()
        assert (stat.st_uid, stat.st_gid, stat.st_mode & 0o777) == (5, 6, 0o750)
