"""What the nodes see of a directory, and of several."""

from __future__ import annotations

import os
import subprocess
import sys
import threading
import time
from contextlib import suppress
from pathlib import Path

import pytest

from hasys.directories import exposure, talk
from hasys.model.errors import Refused
from tests.directories.stage import stage, tree, until

pytestmark = pytest.mark.skipif(os.geteuid() != 0, reason="mounting needs root")


def test_several_directories_are_one_copy_and_a_standby_shows_what_it_should(tmp_path: Path) -> None:
    with stage(tmp_path, directories={"data": {}, "logs": {"exclude": ("local",), "hidden": True}}) as s:
        n1, n2 = s.nodes
        s.begin()
        s.in_step(n1, n2)
        logs = n1.path.with_name("logs")
        (n1.path / "a").write_bytes(b"a")
        (logs / "b").write_bytes(b"b")
        (logs / "local").mkdir(exist_ok=True)
        (logs / "local" / "c").write_bytes(b"c")
        assert set(tree(n2.path)) == {"a"}
        with pytest.raises(OSError, match="Read-only"):
            (n2.path / "a").unlink()
        assert not tree(n2.path.with_name("logs"))  # hidden
        n1.stop()
        n2.write()
        assert set(tree(n2.path.with_name("logs"))) == {"b", "local"}
        (n2.path / "a").unlink()


@pytest.mark.parametrize("writes", [True, False])
def test_nobody_writes_past_a_worker_that_was_killed(tmp_path: Path, writes: bool) -> None:
    with stage(tmp_path) as s:
        n1, n2 = s.nodes
        s.begin()
        s.in_step(n1, n2)
        node, tries = n1 if writes else n2, 0
        assert node.worker is not None
        node.worker.kill()
        node.worker.wait()
        again = threading.Thread(target=node.launch)
        again.start()
        while again.is_alive() or node.state.role != talk.Role.RECEIVING:
            with pytest.raises(OSError, match=r"Read-only|not connected|aborted"):
                (node.path / "stray").write_bytes(b"x")
            tries += 1
        assert tries > 100
        assert (node.path / "stray").exists() is False


def test_a_directory_may_have_spaces_and_korean_letters_in_its_name(tmp_path: Path) -> None:
    with stage(tmp_path, directories={"영상 저장": {"exclude": ("임시 파일",)}}) as s:
        n1, n2 = s.nodes
        s.begin()
        s.in_step(n1, n2)
        there = n1.path.with_name("영상 저장")
        (there / "1번 카메라.txt").write_text("안녕")
        assert (n2.path.with_name("영상 저장") / "1번 카메라.txt").read_text() == "안녕"
        with pytest.raises(OSError, match="Read-only"):
            (n2.path.with_name("영상 저장") / "new").write_bytes(b"x")
        n1.stop()
        n2.write()
        assert (n2.path.with_name("영상 저장") / "1번 카메라.txt").read_text() == "안녕"


def test_a_group_that_moves_often_is_compared_all_the_same(tmp_path: Path) -> None:
    with stage(tmp_path, compare_every=3600.0) as s:
        n1, n2 = s.nodes
        s.begin()
        s.in_step(n1, n2)
        assert "was compared" not in n1.told()
        n1.stop()
        directory, _ = exposure.take(str(n1.path))
        os.utime(".hasys/compared", (0, time.time() - 4000), dir_fd=directory)
        os.close(directory)
        n1.start()
        n1.write()
        until(lambda: "was compared: it is the same" in n1.told(), "it is compared", n1)


def test_a_copy_that_others_could_write_to_is_compared_as_a_whole(tmp_path: Path) -> None:
    with stage(tmp_path) as s:
        n1, n2 = s.nodes
        s.begin()
        (n1.path / "a").write_bytes(b"a" * 5000)
        s.in_step(n1, n2)
        life, began = n2.state.life, time.monotonic()
        subprocess.run(["mount", "-o", "remount,rw", n2.path], check=True)
        with suppress(OSError):
            (n2.path / "a").write_bytes(b"b")
        until(lambda: "made writable" in n2.told(), "it is noticed", n2)
        assert time.monotonic() - began < 1
        with pytest.raises(OSError, match="Read-only"):
            (n2.path / "a").write_bytes(b"c")
        until(lambda: n2.state.life not in ("", life), "another life begins", n2)
        s.in_step(n1, n2)
        assert (n2.path / "a").read_bytes() == b"a" * 5000


def test_a_mount_below_and_a_link_are_refused_by_name(tmp_path: Path) -> None:
    (tmp_path / "link").symlink_to(tmp_path)
    with pytest.raises(Refused, match="name the directory itself"):
        exposure.check(str(tmp_path / "link"))
    with pytest.raises(Refused, match="make the directory"):
        exposure.check(str(tmp_path / "none"))
    (tmp_path / "inside").mkdir()
    exposure.show(str(tmp_path / "inside"), hidden=True)
    with pytest.raises(Refused, match="is mounted inside"):
        exposure.check(str(tmp_path))
    exposure.uncover(str(tmp_path / "inside"))
    exposure.check(str(tmp_path))


def test_what_an_operator_mounts_over_the_view_stays_as_it_is(tmp_path: Path) -> None:
    exposure.show(str(tmp_path), hidden=False)
    subprocess.run(["mount", "-t", "tmpfs", "own", tmp_path], check=True)
    assert not exposure.is_shown(str(tmp_path), hidden=False)
    exposure.restore(str(tmp_path), hidden=False)
    with pytest.raises(OSError, match="Read-only"):
        (tmp_path / "new").write_bytes(b"x")
    exposure.uncover(str(tmp_path))
    (tmp_path / "new").write_bytes(b"x")
    subprocess.run(["umount", tmp_path], check=True)
    exposure.uncover(str(tmp_path))


def test_a_directory_in_memory_is_refused(tmp_path: Path) -> None:
    subprocess.run(["mount", "-t", "tmpfs", "own", tmp_path], check=True)
    with pytest.raises(Refused, match="empty after a reboot"):
        exposure.check(str(tmp_path))
    subprocess.run(["umount", tmp_path], check=True)


@pytest.mark.parametrize("hidden", [True, False])
def test_only_what_hasys_mounted_is_taken_away(tmp_path: Path, hidden: bool) -> None:
    path = str(tmp_path)
    subprocess.run(["mount", "-t", "tmpfs", "own", path], check=True)
    (tmp_path / "file").write_bytes(b"x")
    exposure.show(path, hidden)
    assert (tmp_path / "file").exists() != hidden
    with pytest.raises(OSError, match="Read-only"):
        (tmp_path / "new").write_bytes(b"x")
    exposure.uncover(path)
    exposure.uncover(path)
    (tmp_path / "new").write_bytes(b"x")
    subprocess.run(["umount", path], check=True)
    assert not os.path.ismount(path)


_WITH_PRIVATE_MOUNTS = """
import subprocess, sys
from hasys.directories import exposure
write = ["unshare", "--mount", "--propagation", "slave", "sh", "-c", "echo; read _; echo x >$0/file", sys.argv[1]]
with subprocess.Popen(write, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as service:
    service.stdout.readline()
    exposure.show(sys.argv[1], hidden=False)
"""


def test_the_view_is_read_only_for_a_service_that_already_has_its_own_mount_namespace(tmp_path: Path) -> None:
    """A systemd unit with PrivateTmp that starts before hasys has such a namespace."""
    shared = 'mount --make-rshared / && exec "$@"'
    command = ["unshare", "--mount", "sh", "-c", shared, "sh", sys.executable, "-c", _WITH_PRIVATE_MOUNTS, tmp_path]
    assert "Read-only file system" in subprocess.run(command, capture_output=True, text=True, check=True).stderr
    assert list(tmp_path.iterdir()) == []
