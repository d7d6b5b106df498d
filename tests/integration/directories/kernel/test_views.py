"""Test how each node exposes its replicated directories, and the read-only view that protects a replica."""

import os
import subprocess
import sys
import threading
import time
from contextlib import suppress
from pathlib import Path

import pytest

from hasys.directories import control_protocol
from hasys.directories.storage import standby_read_only_mount
from hasys.model.errors import Refused
from tests.support.directories.environment import NEVER_DROPPED, create_environment, snapshot_tree, wait_until
from tests.support.directories.verdicts import SAME_VERDICT
from tests.support.messages import has_message, pattern

pytestmark = pytest.mark.skipif(os.geteuid() != 0, reason="mounting needs root")


def test_directories_form_one_replica_and_a_standby_shows_or_hides_each(tmp_path: Path) -> None:
    with create_environment(tmp_path, directories={"data": {}, "logs": {"exclude": ("local",), "hidden": True}}) as env:
        n1, n2 = env.nodes
        env.start()
        env.wait_in_sync(n1, n2)
        logs = n1.path.with_name("logs")
        (n1.path / "a").write_bytes(b"a")
        (logs / "b").write_bytes(b"b")
        (logs / "local").mkdir(exist_ok=True)
        (logs / "local" / "c").write_bytes(b"c")
        assert set(snapshot_tree(n2.path)) == {"a"}
        with pytest.raises(OSError, match="Read-only"):
            (n2.path / "a").unlink()
        assert not snapshot_tree(n2.path.with_name("logs"))  # This directory is hidden on a standby.
        n1.stop()
        n2.promote()
        assert set(snapshot_tree(n2.path.with_name("logs"))) == {"b", "local"}
        (n2.path / "a").unlink()


def test_standby_hides_and_shows_its_files_without_a_move_or_a_resync(tmp_path: Path) -> None:
    with create_environment(tmp_path, **NEVER_DROPPED) as env:
        n1, n2 = env.nodes
        env.start()
        env.wait_in_sync(n1, n2)
        worker = n2.worker
        for name, hidden, visible in (("a", True, set()), ("b", False, {"a", "b"})):
            for node, other in ((n1, n2), (n2, n1)):
                node.configure([other], {"data": {"hidden": hidden}})
                node.connect_agent()
            (n1.path / name).write_bytes(b"x")
            wait_until(lambda visible=visible: set(os.listdir(n2.path)) - {".hasys"} == visible, f"hidden={hidden}", n2)
            with pytest.raises(OSError, match="Read-only"):
                (n2.path / "stray").write_bytes(b"x")
        env.wait_in_sync(n1, n2)
        assert n2.worker is worker
        assert worker.poll() is None
        assert n2.events == []


@pytest.mark.parametrize("is_primary", [True, False])
def test_directory_rejects_writes_after_its_worker_is_killed(tmp_path: Path, is_primary: bool) -> None:
    with create_environment(tmp_path) as env:
        n1, n2 = env.nodes
        env.start()
        env.wait_in_sync(n1, n2)
        node, attempts = n1 if is_primary else n2, 0
        assert node.worker is not None
        node.worker.kill()
        node.worker.wait()
        relaunch = threading.Thread(target=node.launch)
        relaunch.start()
        while relaunch.is_alive() or node.state.role != control_protocol.Role.RECEIVING:
            with pytest.raises(OSError, match=r"Read-only|not connected|aborted"):
                (node.path / "stray").write_bytes(b"x")
            attempts += 1
        assert attempts > 100
        assert (node.path / "stray").exists() is False


def test_directory_name_can_contain_spaces_and_korean_characters(tmp_path: Path) -> None:
    with create_environment(tmp_path, directories={"영상 저장": {"exclude": ("임시 파일",)}}) as env:
        n1, n2 = env.nodes
        env.start()
        env.wait_in_sync(n1, n2)
        directory = n1.path.with_name("영상 저장")
        (directory / "1번 카메라.txt").write_text("안녕")
        assert (n2.path.with_name("영상 저장") / "1번 카메라.txt").read_text() == "안녕"
        with pytest.raises(OSError, match="Read-only"):
            (n2.path.with_name("영상 저장") / "new").write_bytes(b"x")
        n1.stop()
        n2.promote()
        assert (n2.path.with_name("영상 저장") / "1번 카메라.txt").read_text() == "안녕"


def test_periodic_verification_stays_due_across_a_restart_of_the_group(tmp_path: Path) -> None:
    with create_environment(tmp_path, compare_every=3600.0) as env:
        n1, n2 = env.nodes
        env.start()
        env.wait_in_sync(n1, n2)
        assert "was compared" not in n1.event_log()
        n1.stop()
        directory, _ = standby_read_only_mount.open_underlying_directory(str(n1.path))
        os.utime(".hasys/compared", (0, time.time() - 4000), dir_fd=directory)
        os.close(directory)
        n1.start()
        n1.promote()
        wait_until(lambda: SAME_VERDICT in n1.event_log(), "it is compared", n1)


def test_replica_is_fully_compared_after_its_view_was_made_writable(tmp_path: Path) -> None:
    with create_environment(tmp_path) as env:
        n1, n2 = env.nodes
        env.start()
        (n1.path / "a").write_bytes(b"a" * 5000)
        env.wait_in_sync(n1, n2)
        incarnation, start = n2.state.life, time.monotonic()
        subprocess.run(["mount", "-o", "remount,rw", n2.path], check=True)
        with suppress(OSError):
            (n2.path / "a").write_bytes(b"b")
        wait_until(lambda: has_message(n2.event_log(), "directory_replica.view_lost"), "it is noticed", n2)
        assert time.monotonic() - start < 1
        with pytest.raises(OSError, match="Read-only"):
            (n2.path / "a").write_bytes(b"c")
        wait_until(lambda: n2.state.life not in ("", incarnation), "another life begins", n2)
        env.wait_in_sync(n1, n2)
        assert (n2.path / "a").read_bytes() == b"a" * 5000


def test_symlink_missing_directory_and_nested_mount_are_refused_with_a_reason(tmp_path: Path) -> None:
    (tmp_path / "link").symlink_to(tmp_path)
    with pytest.raises(Refused, match=pattern("directory_replica.not_a_directory")):
        standby_read_only_mount.check_replicable(str(tmp_path / "link"))
    with pytest.raises(Refused, match=pattern("directory_replica.path_missing")):
        standby_read_only_mount.check_replicable(str(tmp_path / "none"))
    (tmp_path / "inside").mkdir()
    standby_read_only_mount.mount_view(str(tmp_path / "inside"), hidden=True)
    with pytest.raises(Refused, match=pattern("directory_replica.nested_mount")):
        standby_read_only_mount.check_replicable(str(tmp_path))
    standby_read_only_mount.unmount(str(tmp_path / "inside"))
    standby_read_only_mount.check_replicable(str(tmp_path))


def create_subvolume(path: Path) -> None:
    subprocess.run(["btrfs", "-q", "subvolume", "create", path], check=True)


@pytest.mark.parametrize("name", ["inside", "a/b/inside"])
def test_only_a_new_directory_with_a_subvolume_is_refused(tmp_path: Path, name: str) -> None:
    with create_environment(tmp_path) as env:
        env.nodes[0].create_disk(120, "btrfs")
        disk = env.nodes[0].path
        (disk / "data/a/b").mkdir(parents=True)
        (disk / "other").mkdir()
        for number in range(260):  # more than the kernel lists at once
            create_subvolume(disk / f"{'other/' * (number % 2)}{number}")
        standby_read_only_mount.check_replicable(str(disk / "data"))
        create_subvolume(disk / "data" / name)
        with pytest.raises(Refused, match=f"^{disk}/data/{name} is a Btrfs subvolume"):
            standby_read_only_mount.check_replicable(str(disk / "data"))
        standby_read_only_mount.check_replicable(str(disk / "data" / name))
        (disk / "data/.hasys").mkdir()
        standby_read_only_mount.check_replicable(str(disk / "data"))


def test_subvolume_is_not_taken_for_the_root_that_has_its_inode_number(tmp_path: Path) -> None:
    with create_environment(tmp_path) as env:
        n1, n2 = env.nodes
        n1.create_disk(120, "btrfs")
        (n1.path / ".hasys").mkdir(0o700)
        (n1.path / "file").write_bytes(b"data")
        create_subvolume(n1.path / "inside")
        env.start()
        env.wait_in_sync(n1, n2)
        with pytest.raises(OSError, match="cross-device"):
            (n1.path / "inside/file").read_bytes()
        assert (n2.path / "file").read_bytes() == b"data"
        assert not (n2.path / "inside").exists()


def test_file_symlinked_parent_and_directory_of_hasys_are_refused_with_a_reason(tmp_path: Path) -> None:
    (tmp_path / "real/data").mkdir(parents=True)
    (tmp_path / "real/file").touch()
    (tmp_path / "link").symlink_to("real")
    (tmp_path / "var").symlink_to("/var")
    with pytest.raises(Refused, match=pattern("directory_replica.is_a_file")):
        standby_read_only_mount.check_replicable(f"{tmp_path}/real/file")
    with pytest.raises(Refused, match=pattern("directory_replica.use_real_path")):
        standby_read_only_mount.check_replicable(f"{tmp_path}/link/data")
    with pytest.raises(Refused, match=pattern("protected_path.shared", path="/var/lib")):
        standby_read_only_mount.check_replicable(f"{tmp_path}/var/lib")
    with pytest.raises(Refused, match=pattern("directory_replica.contains_hasys")):
        standby_read_only_mount.check_replicable(f"{tmp_path}/real", [f"{tmp_path}/link/data"])
    standby_read_only_mount.check_replicable(f"{tmp_path}/real", [f"{tmp_path}/real-estate"])


def test_operator_mount_on_top_of_the_view_is_preserved(tmp_path: Path) -> None:
    standby_read_only_mount.mount_view(str(tmp_path), hidden=False)
    subprocess.run(["mount", "-t", "tmpfs", "own", tmp_path], check=True)
    assert not standby_read_only_mount.is_view_intact(str(tmp_path), hidden=False)
    standby_read_only_mount.restore_view(str(tmp_path), hidden=False)
    with pytest.raises(OSError, match="Read-only"):
        (tmp_path / "new").write_bytes(b"x")
    standby_read_only_mount.unmount(str(tmp_path))
    (tmp_path / "new").write_bytes(b"x")
    subprocess.run(["umount", tmp_path], check=True)
    standby_read_only_mount.unmount(str(tmp_path))


def test_directory_on_tmpfs_is_refused(tmp_path: Path) -> None:
    subprocess.run(["mount", "-t", "tmpfs", "own", tmp_path], check=True)
    with pytest.raises(Refused, match=pattern("directory_replica.in_memory")):
        standby_read_only_mount.check_replicable(str(tmp_path))
    subprocess.run(["umount", tmp_path], check=True)


@pytest.mark.parametrize("hidden", [True, False])
def test_unmount_removes_only_the_mounts_of_hasys(tmp_path: Path, hidden: bool) -> None:
    path = str(tmp_path)
    subprocess.run(["mount", "-t", "tmpfs", "own", path], check=True)
    (tmp_path / "file").write_bytes(b"x")
    standby_read_only_mount.mount_view(path, hidden)
    assert (tmp_path / "file").exists() != hidden
    with pytest.raises(OSError, match="Read-only"):
        (tmp_path / "new").write_bytes(b"x")
    standby_read_only_mount.unmount(path)
    standby_read_only_mount.unmount(path)
    (tmp_path / "new").write_bytes(b"x")
    subprocess.run(["umount", path], check=True)
    assert not os.path.ismount(path)


_PRIVATE_MOUNTS_SCRIPT = """
import subprocess, sys
from hasys.directories.storage import standby_read_only_mount as standby_view
write = ["unshare", "--mount", "--propagation", "slave", "sh", "-c", "echo; read _; echo x >$0/file", sys.argv[1]]
with subprocess.Popen(write, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as service:
    service.stdout.readline()
    standby_view.mount_view(sys.argv[1], hidden=False)
"""


def test_view_is_read_only_in_an_existing_private_mount_namespace(tmp_path: Path) -> None:
    """A systemd unit with ``PrivateTmp`` that starts before hasys has such a namespace."""
    shared = 'mount --make-rshared / && exec "$@"'
    command = ["unshare", "--mount", "sh", "-c", shared, "sh", sys.executable, "-c", _PRIVATE_MOUNTS_SCRIPT, tmp_path]
    assert "Read-only file system" in subprocess.run(command, capture_output=True, text=True, check=True).stderr
    assert list(tmp_path.iterdir()) == []


_UNCOVER = """
import os, subprocess, sys
from hasys.directories.storage import standby_read_only_mount as view
from hasys.linux import namespaces
path = sys.argv[1]
subprocess.run(["mount", "--make-rshared", "/"], check=True)
view.mount_view(path, hidden=True)
namespaces.unshare_mounts()
view.unmount_in_namespace(path)
os.rename(f"{path}/before", f"{path}/after")
"""


def test_replica_is_uncovered_in_a_namespace_on_a_machine_with_shared_mounts(tmp_path: Path) -> None:
    """systemd shares all mounts. Whatever is mounted on the view then also appears underneath it."""
    (tmp_path / "before").touch()
    subprocess.run(["unshare", "--mount", sys.executable, "-c", _UNCOVER, tmp_path], check=True)
    assert os.listdir(tmp_path) == ["after"]
