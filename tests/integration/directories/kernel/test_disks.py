"""Test that synced data survives a power loss of all nodes, and that a full disk loses no acknowledged change."""

import errno
import os
import shutil
import subprocess
import tempfile
import time
from contextlib import ExitStack, suppress
from functools import partial
from pathlib import Path

import pytest

from tests.support.directories.environment import NEVER_DROPPED, create_environment, snapshot_tree, wait_until
from tests.support.messages import has_message

pytestmark = pytest.mark.skipif(os.geteuid() != 0, reason="mounting needs root")


def test_synced_data_survives_a_power_loss_of_both_nodes(tmp_path: Path) -> None:
    with create_environment(tmp_path) as env:
        n1, n2 = env.nodes
        for node in env.nodes:
            node.create_disk(40)
        env.start()
        env.wait_in_sync(n1, n2)
        for number in range(20):
            with (n1.path / f"{number}").open("wb") as file:
                file.write(b"%d" % number * 1000)
                if number % 2:
                    file.flush()
                    os.fsync(file.fileno())
        for node in env.nodes:
            node.lose_power()
        for node in env.nodes:
            node.start()
        assert not env.store.replica_set.in_sync_nodes({node.name: node.state.life for node in env.nodes})
        env.permit(n2)
        n2.promote()
        env.wait_in_sync(n1, n2)
        contents = env.assert_identical()
        for number in range(1, 20, 2):
            assert (n1.path / f"{number}").read_bytes() == b"%d" % number * 1000
        assert contents


def test_replica_with_a_full_disk_is_dropped_and_writes_continue(tmp_path: Path) -> None:
    with create_environment(tmp_path) as env:
        n1, n2 = env.nodes
        n2.create_disk(20)
        env.start()
        env.wait_in_sync(n1, n2)
        for number in range(8):
            (n1.path / f"{number}").write_bytes(os.urandom(4 << 20))
        env.wait_in_sync(n1)
        for number in range(1, 8):
            (n1.path / f"{number}").unlink()
        env.wait_in_sync(n1, n2)
        assert set(env.assert_identical()) == {"0"}


@pytest.mark.parametrize(("kind", "megabytes"), [("ext4", 20), pytest.param("btrfs", 120, marks=pytest.mark.deep)])
def test_application_gets_enospc_when_the_primary_disk_is_full(tmp_path: Path, kind: str, megabytes: int) -> None:
    if shutil.which(f"mkfs.{kind}") is None:
        pytest.skip(f"mkfs.{kind} is not installed")
    with create_environment(tmp_path) as env:
        n1, n2 = env.nodes
        n1.create_disk(megabytes, kind)
        env.start()
        env.wait_in_sync(n1, n2)
        with pytest.raises(OSError, match="No space left"):
            (n1.path / "long").write_bytes(bytes(megabytes << 21))
        (n1.path / "long").unlink()
        (n1.path / "short").write_bytes(b"x")
        assert set(env.store.replica_set.members) == {"n1", "n2"}
        assert set(env.assert_identical()) == {"short"}


def _fill_disk(fd: int) -> None:
    """Extend a file until its file system has no free block."""
    for size in (1 << 20, 1 << 10):
        with suppress(OSError):
            for _ in range(2000):
                os.posix_fallocate(fd, os.fstat(fd).st_size, size)
        os.fsync(fd)
    assert os.fstatvfs(fd).f_bavail == 0


@pytest.mark.parametrize("full", ["primary", "standby"])
def test_renames_on_a_full_disk_leave_identical_replicas(tmp_path: Path, full: str) -> None:
    with create_environment(tmp_path, direct=True, **NEVER_DROPPED) as env:
        n1, n2 = env.nodes
        node = n1 if full == "primary" else n2
        node.create_disk(20)
        # A file without a name takes up space, but is not replicated.
        with tempfile.TemporaryFile(dir=node.path) as filler:
            env.start()
            env.wait_in_sync(n1, n2)
            numbered = [f"a/{number}" for number in range(50)]
            expected = {name: name for name in ("a/plain", "a/new", "a/old", "a/moved", *numbered)}
            for name in ("a", "b"):
                (n1.path / name).mkdir()
            for name in expected:
                (n1.path / name).write_text(name)
            env.assert_identical()
            _fill_disk(filler.fileno())

            def rename(source: str, target: str) -> None:
                (n1.path / source).rename(n1.path / target)
                expected[target] = expected.pop(source)

            rename("a/plain", "a/renamed")
            rename("a/moved", "b/moved")
            rename("a/new", "a/old")
            assert set(env.store.replica_set.members) == {"n1", "n2"}
            assert set(env.assert_identical()) == {"a", "b", *expected}

            errors = set()
            for number, name in enumerate(numbered):  # These names need new blocks in the directory.
                try:
                    rename(name, f"b/{number:0250}")
                except OSError as error:
                    errors.add(error.errno)
            assert errors == ({errno.ENOSPC} if node is n1 else set())
            assert set(env.store.replica_set.members) == ({"n1", "n2"} if node is n1 else {"n1"})
        assert set(env.assert_identical()) == {"a", "b", *expected}
        assert {name: (n2.path / name).read_text() for name in expected} == expected


def test_unmounted_disk_is_not_mistaken_for_an_empty_replica(tmp_path: Path) -> None:
    with create_environment(tmp_path) as env:
        n1, n2 = env.nodes
        n2.create_disk(20)
        env.start()
        (n1.path / "file").write_bytes(b"x")
        env.wait_in_sync(n1, n2)
        n2.stop()
        n2.unmount_disk()
        n2.launch()
        wait_until(
            lambda: has_message(n2.state.trouble, "directory_replica.metadata_lost"),
            "the worker says what is missing",
            n2,
        )
        assert not snapshot_tree(n2.path)
        n2.mount_disk()
        env.wait_in_sync(n1, n2)
        assert set(env.assert_identical()) == {"file"}


def test_a_replica_whose_disk_hangs_is_dropped_before_the_slow_timeout(tmp_path: Path) -> None:
    with create_environment(tmp_path) as env, ExitStack() as cleanup:
        n1, n2 = env.nodes
        image, backing = tmp_path / "below.img", tmp_path / "below"
        backing.mkdir()
        with image.open("wb") as file:
            file.truncate(80 << 20)
        subprocess.run(["mkfs.ext4", "-q", "-F", image], check=True)
        subprocess.run(["mount", "-o", "loop", image, backing], check=True)
        cleanup.callback(subprocess.run, ["umount", "-l", backing], check=True)
        n2._image = backing / "disk.img"
        n2.create_disk(40)
        env.start()
        env.wait_in_sync(n1, n2)
        subprocess.run(["fsfreeze", "-f", backing], check=True)
        thaw = partial(subprocess.run, ["fsfreeze", "-u", backing], check=False)
        cleanup.callback(thaw)
        start = time.monotonic()
        for number in range(20):
            with (n1.path / f"{number}").open("wb") as file:
                file.write(b"x" * 5000)
                os.fsync(file.fileno())
        pause = time.monotonic() - start
        thaw()
        # The replica waits 2 s, in steps of 0.5 s, before it closes the connection, and the primary waits another 2 s.
        # That makes 3.5 to 4.5 s. A replica that is merely considered slow is dropped after 5 s.
        assert 1 < pause < 4.9
        env.wait_in_sync(n1, n2)


@pytest.mark.deep
def test_resync_succeeds_when_the_disk_cannot_hold_both_old_and_new_files(tmp_path: Path) -> None:
    with create_environment(tmp_path) as env:
        n1, n2 = env.nodes
        for node in env.nodes:
            node.create_disk(40)
        env.start()
        (n1.path / "archive").mkdir()
        for number in range(6):
            (n1.path / f"old{number}").write_bytes(os.urandom(4 << 20))
        (n1.path / "archive/kept").write_bytes(os.urandom(4 << 20))
        env.wait_in_sync(n1, n2)
        n2.kill()
        (n1.path / "archive").rename(n1.path / "moved")
        for number in range(6):
            (n1.path / f"old{number}").unlink()
            (n1.path / f"new{number}").write_bytes(os.urandom(4 << 20))
        n2.start()
        assert set(env.assert_identical()) == {"moved", "moved/kept", *(f"new{number}" for number in range(6))}
