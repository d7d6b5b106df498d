"""What fsync confirmed survives a power cut of all nodes; a full disk costs nobody a confirmed change."""

from __future__ import annotations

import os
import shutil
import subprocess
import time
from contextlib import ExitStack
from functools import partial
from pathlib import Path

import pytest

from tests.directories.stage import stage, tree, until

pytestmark = pytest.mark.skipif(os.geteuid() != 0, reason="mounting needs root")


def test_both_lose_power_and_every_synced_byte_is_there(tmp_path: Path) -> None:
    with stage(tmp_path) as s:
        n1, n2 = s.nodes
        for node in s.nodes:
            node.insert_disk(40)
        s.begin()
        s.in_step(n1, n2)
        for number in range(20):
            with (n1.path / f"{number}").open("wb") as file:
                file.write(b"%d" % number * 1000)
                if number % 2:
                    file.flush()
                    os.fsync(file.fileno())
        for node in s.nodes:
            node.lose_power()
        for node in s.nodes:
            node.start()
        assert not s.store.copies.whole({node.name: node.state.life for node in s.nodes})
        s.permit(n2)
        n2.write()
        s.in_step(n1, n2)
        found = s.same()
        for number in range(1, 20, 2):
            assert (n1.path / f"{number}").read_bytes() == b"%d" % number * 1000
        assert found


def test_a_copy_whose_disk_is_full_leaves_and_the_application_goes_on(tmp_path: Path) -> None:
    with stage(tmp_path) as s:
        n1, n2 = s.nodes
        n2.insert_disk(20)
        s.begin()
        s.in_step(n1, n2)
        for number in range(8):
            (n1.path / f"{number}").write_bytes(os.urandom(4 << 20))
        s.in_step(n1)
        for number in range(1, 8):
            (n1.path / f"{number}").unlink()
        s.in_step(n1, n2)
        assert set(s.same()) == {"0"}


@pytest.mark.parametrize(("kind", "megabytes"), [("ext4", 20), pytest.param("btrfs", 120, marks=pytest.mark.deep)])
def test_the_application_hears_that_the_writers_disk_is_full(tmp_path: Path, kind: str, megabytes: int) -> None:
    if shutil.which(f"mkfs.{kind}") is None:
        pytest.skip(f"mkfs.{kind} is not installed")
    with stage(tmp_path) as s:
        n1, n2 = s.nodes
        n1.insert_disk(megabytes, kind)
        s.begin()
        s.in_step(n1, n2)
        with pytest.raises(OSError, match="No space left"):
            (n1.path / "long").write_bytes(bytes(megabytes << 21))
        (n1.path / "long").unlink()
        (n1.path / "short").write_bytes(b"x")
        assert set(s.store.copies.members) == {"n1", "n2"}
        assert set(s.same()) == {"short"}


def test_a_disk_that_is_not_mounted_is_no_empty_copy(tmp_path: Path) -> None:
    with stage(tmp_path) as s:
        n1, n2 = s.nodes
        n2.insert_disk(20)
        s.begin()
        (n1.path / "file").write_bytes(b"x")
        s.in_step(n1, n2)
        n2.stop()
        n2.eject()
        n2.launch()
        until(lambda: "mount its disk" in n2.state.trouble, "the worker says what is missing", n2)
        assert not tree(n2.path)
        n2.insert()
        s.in_step(n1, n2)
        assert set(s.same()) == {"file"}


def test_a_replica_whose_disk_hangs_is_dropped_before_the_slow_timeout(tmp_path: Path) -> None:
    with stage(tmp_path) as s, ExitStack() as undo:
        n1, n2 = s.nodes
        image, below = tmp_path / "below.img", tmp_path / "below"
        below.mkdir()
        with image.open("wb") as file:
            file.truncate(80 << 20)
        subprocess.run(["mkfs.ext4", "-q", "-F", image], check=True)
        subprocess.run(["mount", "-o", "loop", image, below], check=True)
        undo.callback(subprocess.run, ["umount", "-l", below], check=True)
        n2._image = below / "disk.img"
        n2.insert_disk(40)
        s.begin()
        s.in_step(n1, n2)
        subprocess.run(["fsfreeze", "-f", below], check=True)
        thaw = partial(subprocess.run, ["fsfreeze", "-u", below], check=False)
        undo.callback(thaw)
        began = time.monotonic()
        for number in range(20):
            with (n1.path / f"{number}").open("wb") as file:
                file.write(b"x" * 5000)
                os.fsync(file.fileno())
        pause = time.monotonic() - began
        thaw()
        # The replica waits 2 s before it ends the link, in steps of 0.5 s, and the writer waits 2 s more. That is 3.5
        # to 4.5 s. A replica that is only taken for slow is given up after 5 s.
        assert 1 < pause < 4.9
        s.in_step(n1, n2)


@pytest.mark.deep
def test_a_copy_that_was_away_joins_though_its_disk_cannot_hold_old_and_new_files(tmp_path: Path) -> None:
    with stage(tmp_path) as s:
        n1, n2 = s.nodes
        for node in s.nodes:
            node.insert_disk(40)
        s.begin()
        (n1.path / "archive").mkdir()
        for number in range(6):
            (n1.path / f"old{number}").write_bytes(os.urandom(4 << 20))
        (n1.path / "archive/kept").write_bytes(os.urandom(4 << 20))
        s.in_step(n1, n2)
        n2.kill()
        (n1.path / "archive").rename(n1.path / "moved")
        for number in range(6):
            (n1.path / f"old{number}").unlink()
            (n1.path / f"new{number}").write_bytes(os.urandom(4 << 20))
        n2.start()
        assert set(s.same()) == {"moved", "moved/kept", *(f"new{number}" for number in range(6))}
