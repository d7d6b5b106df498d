"""Test replicated directories without the system calls of newer kernels, which a seccomp filter takes away."""

import errno
import os
import subprocess
import sys
from pathlib import Path

import pytest

from hasys.directories import control_protocol, kernel_support
from hasys.directories.fs import syscalls as fs_syscalls
from hasys.directories.storage import standby_read_only_mount
from hasys.linux.disks import process_holders
from tests.support import old_kernel
from tests.support.directories.environment import Node, create_environment, snapshot_tree, wait_until
from tests.support.directories.package_upgrade import begin_upgrade, end_upgrade
from tests.support.messages import has_message

pytestmark = pytest.mark.skipif(os.geteuid() != 0, reason="mounting needs root")


def _assert_read_only(directory: Path) -> None:
    with pytest.raises(OSError, match="Read-only"):
        (directory / "stray").touch()


def _restart(node: Node) -> None:
    node.kill()
    node.start()


@pytest.mark.parametrize(("kernel", "write_back"), [("5.10", False), ("4.18-with-syncfs-fix", True)])
def test_replica_survives_a_killed_worker_a_scratch_layer_and_a_takeover(
    tmp_path: Path, kernel: str, write_back: bool
) -> None:
    directories = {"data": {}, "logs": {"hidden": True}}
    with create_environment(tmp_path, directories=directories, write_back=("data",) * write_back) as env:
        n1, n2 = env.nodes
        for node in env.nodes:
            node.command_prefix = old_kernel.prefix(kernel)
        (n1.path / "old/deep").mkdir(parents=True)
        (n1.path / "old/deep/file").write_text("before")
        env.start()
        env.wait_in_sync(n1, n2)
        assert bool(n1.state.write_back) == write_back
        (n1.path.with_name("logs") / "log").write_text("line")
        assert not snapshot_tree(n2.path.with_name("logs"))
        _assert_read_only(n2.path)

        incarnation = n2.state.life
        begin_upgrade(n2)
        try:
            _restart(n2)
            (n2.path / "junk").write_text("from a package")
            (n1.path / "table").write_text("rows")
        finally:
            end_upgrade(n2)
        assert n2.state.life == incarnation
        assert set(env.assert_identical()) == {"old", "old/deep", "old/deep/file", "table"}
        _assert_read_only(n2.path)

        n1.kill()
        n2.promote()
        assert (n2.path.with_name("logs") / "log").read_text() == "line"
        (n2.path / "old").rename(n2.path / "new")
        n1.start()
        assert "new/deep/file" in env.assert_identical()
        _assert_read_only(n1.path)


def test_disk_that_was_mounted_again_starts_a_new_incarnation_despite_its_reused_mount_id(tmp_path: Path) -> None:
    with create_environment(tmp_path, count=1) as env:
        (node,) = env.nodes
        node.command_prefix = old_kernel.prefix("5.10")
        node.start()
        incarnation = node.state.life
        node.kill()
        standby_read_only_mount.unmount(str(node.path))  # This is the only trace that such a disk leaves.
        node.start()
        assert node.state.life != incarnation


_CHECKS = """
import anyio
from hasys.model.service_protection import Prerequisites
from hasys.features.protect.steps.services.prerequisites import check_prerequisites
from hasys.node.doctor.directories import check_directory_support
from hasys.resources.replicated_directory.kind_registration import REPLICATED_DIRECTORY
finding = check_directory_support(needed=True)
print(finding.state, finding.detail)
print(anyio.run(REPLICATED_DIRECTORY.preflight, None, None))
print(*check_prerequisites(Prerequisites("n1", "shop", directories=("/srv",)), None, has_unit=True).obstacles)
"""


def test_kernel_whose_syncfs_hides_errors_is_refused_before_anything_is_changed(tmp_path: Path) -> None:
    code = "directory_replica.syncfs_hides_errors"
    with create_environment(tmp_path, count=1) as env:
        (node,) = env.nodes
        node.command_prefix = old_kernel.prefix("4.18")
        node.launch()
        wait_until(lambda: has_message(node.state.trouble, code), "the refusal", node)
        assert node.state.role != control_protocol.Role.RECEIVING
        assert not os.listdir(node.path)
        assert not standby_read_only_mount.is_write_protected(str(node.path))
    output = subprocess.check_output([*node.command_prefix, sys.executable, "-c", _CHECKS], text=True)
    doctor, preflight, protect = output.splitlines()
    assert doctor == f"bad {preflight}" == f"bad {protect}"
    assert has_message(preflight, code)


_VIEW = """
import os, subprocess, sys
from hasys.directories.fuse.mount import mount_table
from hasys.directories.storage import standby_read_only_mount as view
propagation, path = sys.argv[1:]
subprocess.run(["mount", "-t", "tmpfs", "-o", "nosuid,noexec,noatime", "disk", path], check=True)
subprocess.run(["mount", f"--make-r{propagation}", "/"], check=True)
before, flags = mount_table(), os.statvfs(path).f_flag
write = ["unshare", "--mount", "--propagation", "slave", "sh", "-c", "echo; read _; echo x >$0/service", path]
with subprocess.Popen(write, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as service:
    service.stdout.readline()
    view.mount_view(path, hidden=False)
    directory, _ = view.open_underlying_directory(path)
os.mkdir("worker", dir_fd=directory)
assert (os.statvfs(path).f_flag, os.statvfs(directory).f_flag) == (flags | os.ST_RDONLY, flags)
assert len(mount_table()) == len(before) + 1
view.unmount(path)
assert [m.id for m in mount_table()] == [m.id for m in before]
print(*sorted(os.listdir(path)))
"""


@pytest.mark.parametrize(
    ("kernel", "propagation", "writers"),
    [("5.10", "shared", "worker"), ("old-container", "shared", "worker"), ("5.10", "private", "service worker")],
)
def test_view_reaches_other_namespaces_read_only_and_keeps_the_mount_options(
    tmp_path: Path, kernel: str, propagation: str, writers: str
) -> None:
    """Nothing propagates from a private mount on any kernel, so an older namespace still writes there."""
    command = ["unshare", "--mount", *old_kernel.prefix(kernel), sys.executable, "-c", _VIEW, propagation]
    assert subprocess.check_output([*command, tmp_path], text=True).strip() == writers


@pytest.mark.parametrize("has_openat2", [True, False])
def test_no_path_leaves_the_directory(tmp_path: Path, has_openat2: bool, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(fs_syscalls, "_HAS_OPENAT2", has_openat2)
    for name in ("outside/below", "root/inside/below", "root/mounted"):
        (tmp_path / name).mkdir(parents=True)
    (tmp_path / "root/link").symlink_to("../outside")
    subprocess.run(["mount", "--bind", tmp_path / "outside", tmp_path / "root/mounted"], check=True)
    root = os.open(tmp_path / "root", os.O_RDONLY)
    try:
        upward = ("..", "inside/..", "inside/../..")
        for path in (*upward, "/etc", "link", "link/", "link/below", "mounted", "mounted/below"):
            with pytest.raises(OSError) as raised:  # noqa: PT011
                fs_syscalls.open_beneath(root, path.encode(), os.O_RDONLY)
            assert raised.value.errno in (errno.EXDEV, errno.ELOOP, errno.ENOTDIR)
        for path, flags in ((".", os.O_RDONLY), ("inside/below", os.O_RDONLY), ("link", os.O_PATH)):
            fd = fs_syscalls.open_beneath(root, path.encode(), flags)
            assert os.path.samestat(os.fstat(fd), os.lstat(tmp_path / "root" / path))
            assert not os.get_inheritable(fd)
            os.close(fd)
    finally:
        os.close(root)
        subprocess.run(["umount", tmp_path / "root/mounted"], check=True)


def test_mount_of_an_open_file_is_found_without_the_help_of_statx(monkeypatch: pytest.MonkeyPatch) -> None:
    expected = process_holders.stat_link("/proc/self/cwd")
    monkeypatch.setattr(process_holders, "_STATX_MNT_ID", 0)
    assert process_holders.stat_link("/proc/self/cwd") == expected


def test_probe_accepts_a_kernel_whose_syncfs_reports_errors() -> None:
    assert kernel_support._run_probe() == (0, "")
