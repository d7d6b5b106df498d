"""Test everyday file operations that directory synchronization tools get wrong.

The operations run both while the secondary is connected and while it is down.
"""

import fcntl
import os
import shutil
import sqlite3
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from pathlib import Path

import pytest

from tests.proofs import proves
from tests.support.directories.environment import create_environment

pytestmark = [pytest.mark.deep, proves("D2", "D5"), pytest.mark.skipif(os.geteuid() != 0, reason="mounting needs root")]


def replace_with_symlink(path: Path) -> None:
    """Copy a directory, remove it and replace it with a symbolic link, in quick succession."""
    shutil.copytree(path / "one", path / "two/one")
    shutil.rmtree(path / "two/one")
    (path / "two/one").symlink_to("../one")


def count_under_lock(path: Path) -> None:
    """Append to a counter file under a lock file that each holder removes."""
    for _ in range(25):
        with (path / "lock").open("a") as lock:
            fcntl.flock(lock, fcntl.LOCK_EX)
            if os.fstat(lock.fileno()).st_nlink:
                with (path / "count").open("a") as count:
                    count.write("x")
                (path / "lock").unlink()


def insert_rows(file: Path) -> None:
    with closing(sqlite3.connect(file, timeout=60, isolation_level=None)) as database:
        for number in range(20):
            database.execute("insert into t values (?)", (number,))


MMAP_SCRIPT = """
import fcntl, mmap, sys
with open(sys.argv[1], "r+b") as opened, mmap.mmap(opened.fileno(), 0) as memory:
    fcntl.flock(opened, fcntl.LOCK_EX)
    memory[4096:4102] = b"mapped"
    memory.flush()
"""
"""Runs in a separate process, because Python blocks all other threads meanwhile, including those of the proxy between
the nodes.
"""


@pytest.mark.parametrize("secondary_down", [False, True], ids=["follows", "away"])
def test_links_renames_locks_mmap_and_sqlite_give_identical_replicas(tmp_path: Path, secondary_down: bool) -> None:
    with create_environment(tmp_path) as env:
        n1, n2 = env.nodes
        primary, secondary = n1.path, n2.path
        env.start()
        for directory in ("one", "two"):
            (primary / directory).mkdir()
        for name in ("one/file", "one/image", "mapped"):
            (primary / name).write_bytes(os.urandom(1 << 20))
        with closing(sqlite3.connect(primary / "small.db")) as database:
            database.executescript("pragma journal_mode=wal; create table t (n)")
        env.assert_identical()
        image_inode = (secondary / "one/image").stat().st_ino
        with pytest.raises(OSError, match="Read-only"):
            (secondary / "one/file").unlink()
        if secondary_down:
            n2.kill()

        replace_with_symlink(primary)
        (primary / "one/image").rename(primary / "two/moved")
        os.link(primary / "one/file", primary / "two/same")
        with (primary / "two/same").open("ab") as file:
            file.write(b"by its other name")
        subprocess.run([sys.executable, "-c", MMAP_SCRIPT, primary / "mapped"], check=True)
        with ThreadPoolExecutor(4) as threads:
            list(threads.map(count_under_lock, [primary] * 4))
            list(threads.map(insert_rows, [primary / "small.db"] * 4))

        if secondary_down:
            n2.start()
        contents = env.assert_identical()
        assert {"one/file", "two/one", "two/moved", "count"} <= contents.keys()
        assert (secondary / "two/moved").stat().st_ino == image_inode, "it was moved there too, not sent again"
        assert (secondary / "two/same").samefile(secondary / "one/file")
        assert (secondary / "mapped").read_bytes()[4096:4102] == b"mapped"
        with closing(sqlite3.connect(f"file:{secondary}/small.db?immutable=1", uri=True)) as database:
            assert database.execute("select count(*) from t").fetchone() == (80,)
