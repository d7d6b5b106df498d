"""Test the file system of replicated directories on a real kernel, with a second replica that must stay identical."""

import errno
import os
import stat
import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import suppress
from pathlib import Path

import pytest

from hasys.directories.fuse import mount
from hasys.linux import selinux
from tests.support.directories.environment import wait_until
from tests.support.lab.mirror import MirroredDirectory, snapshot_tree

pytestmark = [pytest.mark.lab, pytest.mark.skipif(os.geteuid() != 0, reason="needs root")]

Serve = Callable[..., MirroredDirectory]


@pytest.fixture(params=["write-through", "write-back"])
def write_back(request: pytest.FixtureRequest) -> bool:
    """Run the test in both write modes."""
    return bool(request.param == "write-back")


@pytest.fixture
def serve(tmp_path: Path, write_back: bool) -> Iterator[Serve]:
    """Yield a function that mounts the file system with the options of :func:`tests.support.lab.mirror.main`."""
    if not os.path.exists("/dev/fuse"):
        pytest.skip("no /dev/fuse")
    started = []

    def start(*options: str) -> MirroredDirectory:
        options += ("--write-back",) if write_back else ()
        started.append(MirroredDirectory(tmp_path / "here", tmp_path / "there", *options))
        return started[-1]

    yield start
    for served in started:
        served.kill()


def run_file_operations(root: Path) -> None:
    """Perform a sample of every kind of file operation that programs use."""
    (root / "a").write_bytes(b"first")
    (root / "deep/er").mkdir(parents=True)
    os.symlink("../a", root / "deep/link")
    os.link(root / "a", root / "deep/hard")
    (root / "a").unlink()
    with open(root / "deep/hard", "ab") as file:
        file.write(b" and more")
    os.mkfifo(root / "pipe", 0o640)
    os.mknod(root / "device", stat.S_IFCHR | 0o600, os.makedev(1, 3))
    os.chown(root / "deep/link", 12, 34, follow_symlinks=False)
    shared = root / "shared"
    shared.mkdir()
    os.chown(shared, 5, 60)
    shared.chmod(0o2775)
    (shared / "below").mkdir()
    (shared / "file").write_bytes(b"x" * 300_000)
    os.truncate(shared / "file", 5000)
    os.setxattr(shared / "file", "user.color", b"blue")
    os.setxattr(shared / "file", "user.gone", b"")
    os.removexattr(shared / "file", "user.gone")
    default_acl = b"\2\0\0\0" + b"".join(
        tag.to_bytes(2, "little") + permissions.to_bytes(2, "little") + qualifier.to_bytes(4, "little", signed=True)
        for tag, permissions, qualifier in ((1, 7, -1), (2, 6, 77), (4, 5, -1), (16, 7, -1), (32, 0, -1))
    )
    os.setxattr(shared, "system.posix_acl_default", default_acl)
    capability = bytes.fromhex("01000002 00200000 00000000 00000000 00000000")
    for name in ("tool", "changed"):
        (root / name).write_bytes(b"#!/bin/true")
        (root / name).chmod(0o4755)
        os.setxattr(root / name, "security.capability", capability)
        assert os.getxattr(root / name, "security.capability") == capability
    with open(root / "changed", "ab") as file:
        file.write(b" ")  # Writing to a program clears its capabilities.
    assert "security.capability" not in os.listxattr(root / "changed")
    old_umask = os.umask(0o077)  # The umask is ignored where a default ACL is inherited.
    (shared / "listed").touch(0o666)
    (root / "private").touch(0o666)
    os.umask(old_umask)
    with open(root / "sparse", "wb") as file:
        os.posix_fallocate(file.fileno(), 0, 1 << 16)
        file.seek(1 << 20)
        file.write(b"end")
    (root / os.fsdecode(b"no \xff text")).write_bytes(b"?")
    (root / "old").write_bytes(b"old")
    (root / "new").write_bytes(b"new")
    os.replace(root / "new", root / "old")
    os.rename(root / "deep", root / "deeper")
    (root / "deeper/er/last").touch()
    os.utime(root / "old", ns=(-5, -(10**18)))
    (root / "gone").mkdir()
    (root / "gone").rmdir()


def test_both_replicas_match_plain_file_system(serve: Serve, tmp_path: Path) -> None:
    served = serve()
    run_file_operations(served.primary)
    (tmp_path / "plain").mkdir()
    (tmp_path / "plain/.hasys").mkdir()
    run_file_operations(tmp_path / "plain")
    assert served.stop() == []
    snapshot = snapshot_tree(served.primary)
    assert snapshot == snapshot_tree(served.secondary)
    assert _without_times_and_ids(snapshot) == _without_times_and_ids(snapshot_tree(tmp_path / "plain"))


def _without_times_and_ids(snapshot: dict[bytes, tuple[object, ...]]) -> dict[bytes, tuple[object, ...]]:
    """Return the snapshot without timestamps and file IDs."""

    def strip_id(value: object) -> object:
        return {k: v for k, v in value.items() if k != "trusted.hasys.id"} if isinstance(value, dict) else value

    return {path: tuple(map(strip_id, (*attributes[:4], *attributes[5:]))) for path, attributes in snapshot.items()}


def test_writes_through_shared_mapping_reach_both_replicas(serve: Serve) -> None:
    served = serve()
    program = (
        "import mmap, sys; f = open(sys.argv[1], 'w+b'); f.truncate(9000); m = mmap.mmap(f.fileno(), 0);"
        "m[:5] = b'hello'; m[8000:8002] = b'ho'; m.flush(); f.seek(0); assert f.read()[8000:8002] == b'ho'"
    )
    subprocess.run([sys.executable, "-c", program, served.primary / "shared"], check=True, timeout=30)
    assert served.stop() == []
    for root in (served.primary, served.secondary):
        assert (root / "shared").read_bytes()[:6] == b"hello\0"


def test_file_that_is_not_in_page_cache_is_read(serve: Serve, tmp_path: Path) -> None:
    (tmp_path / "here").mkdir()
    data = os.urandom(3 << 20) + b"end"
    with open(tmp_path / "here/cold", "wb") as file:
        file.write(data)
        file.flush()
        os.fsync(file.fileno())
        os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
    served = serve()
    assert (served.primary / "cold").read_bytes() == data


def test_readers_see_writes_to_new_file_immediately(serve: Serve) -> None:
    served = serve()
    path = served.primary / "log"
    writer = os.open(path, os.O_CREAT | os.O_WRONLY | os.O_APPEND)
    reader = os.open(path, os.O_RDONLY)
    for number in range(5):
        os.write(writer, b"%d" % number * 3000)
        assert os.pread(reader, 3000, number * 3000) == b"%d" % number * 3000
    os.pwrite(writer, b"x", 0)  # O_APPEND overrides the offset.
    assert os.pread(reader, 9, 14_995) == b"44444x"
    os.close(writer)
    os.close(reader)
    assert served.stop() == []
    assert snapshot_tree(served.primary) == snapshot_tree(served.secondary)


def test_unlinked_file_stays_usable_while_open(serve: Serve) -> None:
    served = serve()
    with open(served.primary / "a", "w+b") as file:
        os.link(served.primary / "a", served.primary / "b")
        os.unlink(served.primary / "a")
        file.write(b"by the other name")
        file.flush()
        os.unlink(served.primary / "b")
        file.write(b", by none")
        file.flush()
        assert os.pread(file.fileno(), 100, 0) == b"by the other name, by none"
        assert os.fstat(file.fileno()).st_nlink == 0
    assert served.stop() == []
    assert snapshot_tree(served.secondary).keys() == {b"/."}


def test_write_after_unlink_reaches_hard_link_that_was_never_looked_up(serve: Serve) -> None:
    served = serve()
    (served.primary / "deep").mkdir()
    (served.primary / "a").write_bytes(b"old")
    os.link(served.primary / "a", served.primary / "deep/b")
    served.stop()
    served = serve()
    with open(served.primary / "a", "rb+", buffering=0) as file:
        os.unlink(served.primary / "a")
        file.write(b"new")
    assert served.stop() == []
    assert (served.secondary / "deep/b").read_bytes() == b"new"


def test_link_after_unlink_starts_from_hard_link_that_was_never_looked_up(serve: Serve) -> None:
    served = serve()
    (served.primary / "deep").mkdir()
    (served.primary / "a").write_bytes(b"old")
    os.link(served.primary / "a", served.primary / "deep/b")
    served.stop()
    served = serve()
    with open(served.primary / "a", "rb") as file:
        os.unlink(served.primary / "a")
        # With a directory descriptor, which the absolute path leaves unused, Python calls linkat().
        os.link(f"/proc/self/fd/{file.fileno()}", served.primary / "c", src_dir_fd=file.fileno())
    assert served.stop() == []
    assert (served.secondary / "c").samefile(served.secondary / "deep/b")


def test_directory_listing_survives_concurrent_changes(serve: Serve) -> None:
    served = serve()
    names = {f"{number:04}" for number in range(400)}
    for name in names:
        (served.primary / name).touch()
    listed = []
    with os.scandir(served.primary) as entries:
        for entry in entries:
            listed.append(entry.name)
            if len(listed) == 50:
                for name in names - set(listed) - {"0000", "0200", "0399"}:
                    (served.primary / name).unlink()
                (served.primary / "later").touch()
    assert len(listed) == len(set(listed))
    assert {"0000", "0200", "0399"} <= set(listed)


def test_excluded_directories_stay_local(serve: Serve) -> None:
    served = serve("--exclude", "data/log")
    inside, outside = served.primary / "data/log", served.primary / "data"
    inside.mkdir(parents=True)
    (inside / "a").write_text("here alone")
    (outside / "b").write_text("everywhere")
    for call, source, target in (
        (os.rename, inside / "a", outside / "a"),
        (os.rename, outside / "b", inside / "b"),
        (os.link, inside / "a", outside / "a"),
        (os.link, outside / "b", inside / "b"),
        (os.rename, inside, outside / "moved"),
        (os.rename, outside, served.primary / "moved"),
    ):
        with pytest.raises(OSError, match="cross-device") as refused:
            call(source, target)
        assert refused.value.errno == errno.EXDEV
    (inside / "a").unlink()
    with pytest.raises(OSError, match="busy"):
        inside.rmdir()
    (inside / "c").touch()
    assert served.stop() == []
    assert os.listdir(served.secondary / "data/log") == []
    assert os.listdir(served.primary / "data/log") == ["c"]
    assert (served.secondary / "data/b").read_text() == "everywhere"


def test_replica_metadata_is_hidden(serve: Serve) -> None:
    served = serve()
    (served.primary / "a").touch()
    assert os.listdir(served.primary) == ["a"]
    assert os.listxattr(served.primary / "a") == []
    with pytest.raises(FileNotFoundError):
        os.stat(served.primary / ".hasys/aside")
    with pytest.raises(PermissionError):
        (served.primary / ".hasys").mkdir()
    os.setxattr(served.primary / "a", "trusted.hasys.id", b"1")  # Restoring a backup of another replica does this.
    assert os.listxattr(served.primary / "a") == []


def test_selinux_label_is_not_replicated(serve: Serve) -> None:
    if selinux.mode():
        pytest.skip("only a primary without SELinux receives the attribute, for example from a restored backup")
    served = serve()
    (served.primary / "a").touch()
    os.setxattr(served.primary / "a", selinux.XATTR, b"system_u:object_r:unknown_t:s0")
    assert selinux.XATTR not in os.listxattr(served.secondary / "a")


def test_full_disk_is_reported_by_write_or_by_fsync_and_close(serve: Serve, tmp_path: Path, write_back: bool) -> None:
    (tmp_path / "here").mkdir()
    subprocess.run(["mount", "-t", "tmpfs", "-o", "size=1m", "none", tmp_path / "here"], check=True)
    try:
        served = serve()
        fd = os.open(served.primary / "a", os.O_CREAT | os.O_WRONLY)
        if write_back:
            os.write(fd, b"x")
            os.fsync(fd)
            for report in (os.fsync, os.close):
                os.pwrite(fd, bytes(1 << 20), 4096)  # The disk accepts a part of this.
                with pytest.raises(OSError, match="No space"):
                    report(fd)
        else:
            assert 0 < os.write(fd, bytes(2 << 20)) <= 1 << 20
            with pytest.raises(OSError, match="No space"):
                os.write(fd, bytes(1 << 20))
            os.close(fd)
        assert os.statvfs(served.primary).f_bavail == 0
        os.truncate(served.primary / "a", 10)
        (served.primary / "a").write_bytes(b"there is room again")
        served.stop()
        assert (served.secondary / "a").read_bytes() == b"there is room again"
    finally:
        subprocess.run(["umount", "-l", tmp_path / "here"], check=True)


def test_inode_cache_stays_bounded_under_many_lookups(serve: Serve) -> None:
    served = serve("--most", "200")
    kept_file = served.primary / "kept"
    kept_file.write_text("read, so it stays")
    for number in range(800):
        (served.secondary / f"{number}").touch()
    served.stop()
    primary, secondary = served.secondary, served.primary
    swapped = MirroredDirectory(primary, secondary, "--most", "200")
    try:
        for number in range(800):
            assert os.stat(primary / f"{number}").st_size == 0
        with open(primary / "kept", "rb") as file:
            assert file.read() == b"read, so it stays"
        wait_until(lambda: swapped.cached_node_count() < 500, "the cache shrinks")
    finally:
        swapped.kill()


def test_inode_cache_stays_bounded_under_many_creations(serve: Serve) -> None:
    served = serve("--most", "200", "--open", "50")
    for number in range(800):
        (served.primary / f"{number}").write_bytes(b"x")
    wait_until(lambda: served.cached_node_count() < 500, "the cache shrinks")
    assert (served.primary / "0").read_bytes() == b"x"


@pytest.mark.parametrize("options", [(), ("--old-protocol",)], ids=["prune", "remount"])
def test_cache_limit_evicts_directories_but_nothing_that_is_in_use(
    serve: Serve, tmp_path: Path, options: tuple[str, ...]
) -> None:
    root = tmp_path / "here"
    for number in range(600):
        (root / f"tree/{number}").mkdir(parents=True)
    served = serve("--most", "200", *options)
    subprocess.run(["mount", "-o", "remount,bind,nosuid,noexec,noatime", root], check=True)
    flags = os.statvfs(root).f_flag
    (root / "etc").mkdir()
    (root / "etc/app.conf").write_text("sample")
    (tmp_path / "own.conf").write_text("production")
    script = "mount --bind ../../own.conf app.conf; exec 3>log; echo; read _; cat app.conf; readlink /proc/$$/fd/3"
    with subprocess.Popen(
        ["unshare", "--mount", "sh", "-ec", f"{script}; env pwd -P"],
        cwd=root / "etc", stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True,
    ) as container:  # fmt: skip
        assert container.stdout is not None
        container.stdout.readline()
        for name in ("", "absent"):  # A cached absent name keeps its directory from being pruned.
            for number in range(600):
                assert (root / f"tree/{number}" / name).exists() == (not name)
            wait_until(lambda: served.cached_node_count() < 300, "the cache shrinks")
        assert container.communicate("\n")[0] == f"production{root}/etc/log\n{root}/etc\n"
    assert os.statvfs(root).f_flag == flags


def test_forced_unmount_fails_calls_on_open_files(serve: Serve, write_back: bool) -> None:
    served = serve()
    (served.primary / "a").write_text("a")
    fd = os.open(served.primary / "a", os.O_RDWR)
    if write_back:
        os.write(fd, b"b")  # The page stays dirty in the kernel.
    mount.force_unmount(str(served.primary))
    with pytest.raises(OSError, match=r"not connected|abort|Input/output"):
        os.fsync(fd) if write_back else os.write(fd, b"b")
    with suppress(OSError):
        os.close(fd)
    assert (served.primary / "a").read_text() == "a"


def test_old_fuse_protocol_serves_everything_and_an_acl_cannot_keep_a_foreign_setgid_bit(
    serve: Serve, tmp_path: Path
) -> None:
    served, root = serve("--old-protocol"), tmp_path / "here"
    run_file_operations(root)
    assert "shared" in os.listdir(root)
    acl = b"\2\0\0\0" + b"".join(bytes([tag, 0, 7, 0]) + b"\xff" * 4 for tag in (1, 4, 32))
    for group, mode in ((77, 0o2777), (78, 0o777)):
        with open(root / f"program{group}", "wb") as program:
            os.fchown(program.fileno(), 77, group)
            os.fchmod(program.fileno(), 0o2700)
            script = f"import os; os.setgid(77); os.setuid(77); os.setxattr(0, 'system.posix_acl_access', {acl!r})"
            subprocess.run([sys.executable, "-I", "-S", "-c", script], stdin=program, check=True)
            assert stat.S_IMODE(os.fstat(program.fileno()).st_mode) == mode
    assert served.stop() == []
    assert snapshot_tree(served.primary) == snapshot_tree(served.secondary)
