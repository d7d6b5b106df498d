"""Test the write-back mode with real mounts: what waits for the other replica, and what survives a move or a crash."""

import ctypes
import mmap
import os
import signal
import struct
import subprocess
from collections.abc import Callable, Iterator
from concurrent.futures import Future, ThreadPoolExecutor, wait
from contextlib import contextmanager, suppress
from dataclasses import replace
from functools import partial
from pathlib import Path

import pytest

from hasys.directories import control_protocol
from hasys.directories.control_protocol import Role
from hasys.directories.fuse import mount
from hasys.linux.syscalls import call_libc
from tests.support.directories.environment import (
    BIND_LOW_PORTS,
    CAPABILITY,
    NEVER_DROPPED,
    NOBODY_UID,
    TIMEOUT_SECONDS,
    Environment,
    Node,
    create_environment,
    snapshot_tree,
    wait_until,
)

pytestmark = pytest.mark.skipif(os.geteuid() != 0, reason="mounting needs root")
MS_SYNC = 4
IN_ACCESS = 1
UTIME_OMIT = (1 << 30) - 2


@pytest.fixture(params=["on", pytest.param("off", marks=pytest.mark.deep)])
def fastpath(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> None:
    """Run the test with and without the native fast path."""
    monkeypatch.setenv("HASYS_FASTPATH", request.param)


@pytest.fixture
def pair(tmp_path: Path) -> Iterator[Environment]:
    """Yield two in-sync replicas in write-back mode, with the first node as the primary."""
    with create_environment(tmp_path, write_back=("data",), loss_timeout=20.0, slow_timeout=20.0) as env:
        env.start()
        env.wait_in_sync(*env.nodes)
        yield env


@contextmanager
def frozen(node: Node) -> Iterator[None]:
    """Stop the worker of a node for the duration of the block."""
    assert node.worker is not None
    node.worker.send_signal(signal.SIGSTOP)
    try:
        yield
    finally:
        node.worker.send_signal(signal.SIGCONT)


@pytest.mark.deep
def test_replicas_become_identical(fastpath: None, pair: Environment) -> None:
    n1, n2 = pair.nodes
    assert n1.state.write_back == ("data",)
    (n1.path / "directory").mkdir()
    (n1.path / "directory/large").write_bytes(os.urandom(40 << 20))
    with (n1.path / "log").open("ab", buffering=0) as log:
        for _ in range(1000):
            log.write(b"line\n")
    (n1.path / "log").rename(n1.path / "directory/log")
    assert set(pair.assert_identical()) == {"directory", "directory/large", "directory/log"}
    assert (n2.path / "directory/log").read_bytes() == b"line\n" * 1000


def start_thread(call: Callable[[], object]) -> Future[object]:
    """Run a call that may block in a thread."""
    executor = ThreadPoolExecutor(1)
    future = executor.submit(call)
    executor.shutdown(wait=False)
    return future


def fsync(path: Path) -> None:
    fd = os.open(path, os.O_RDONLY)
    try:
        os.fsync(fd)
    finally:
        os.close(fd)


def write(path: Path, flags: int) -> None:
    fd = os.open(path, os.O_WRONLY | flags)
    try:
        with mmap.mmap(-1, 4096) as aligned:
            os.write(fd, aligned)
    finally:
        os.close(fd)


def msync(path: Path) -> None:
    with path.open("r+b") as file, mmap.mmap(file.fileno(), 0) as mapping:
        mapping[:1] = b"m"
        # mmap.flush() would block all other threads of the test.
        call_libc("msync", ctypes.byref(ctypes.c_char.from_buffer(mapping)), ctypes.c_size_t(1), MS_SYNC)


def fsync_removed(path: Path) -> None:
    with path.open("rb") as file:
        path.unlink()
        os.fsync(file.fileno())


def test_only_syncs_and_direct_writes_wait_for_the_replica(fastpath: None, pair: Environment) -> None:
    n1, n2 = pair.nodes
    calls: dict[str, Callable[[Path], None]] = {
        "fsync": fsync,
        "o_sync": lambda path: write(path, os.O_SYNC),
        "o_dsync": lambda path: write(path, os.O_DSYNC),
        "o_direct": lambda path: write(path, os.O_DIRECT),
        "msync": msync,
        "directory": lambda path: fsync(path.parent),
        "removed": fsync_removed,
    }
    for name in calls:
        (n1.path / name).mkdir()
        (n1.path / name / "new").write_bytes(b"data")
    fsync(n1.path)
    with frozen(n2):
        start_thread(lambda: (n1.path / "early").write_bytes(b"data")).result(TIMEOUT_SECONDS)
        futures = {name: start_thread(partial(call, n1.path / name / "new")) for name, call in calls.items()}
        wait(futures.values(), timeout=0.3)
        assert [name for name, future in futures.items() if future.done()] == []
        assert not (n2.path / "early").exists()
    for future in futures.values():
        future.result(TIMEOUT_SECONDS)
    assert (n2.path / "early").read_bytes() == b"data"
    assert set(pair.store.replica_set.members) == {"n1", "n2"}


def test_change_of_mode_ends_early_replies_at_once(pair: Environment) -> None:
    n1, n2 = pair.nodes
    assert n1.settings is not None
    n1.settings = replace(n1.settings, write_back=())
    n1.connect_agent()
    wait_until(lambda: n1.state.role == Role.WRITING, "the worker has the new settings", n1)
    assert n1.state.write_back == ("data",)
    with frozen(n2):
        future = start_thread((n1.path / "directory").mkdir)
        assert not wait([future], timeout=0.3).done
    future.result(TIMEOUT_SECONDS)


def test_requests_that_depend_on_dirty_pages_see_them(pair: Environment) -> None:
    n1, n2 = pair.nodes
    (n1.path / "config").write_bytes(b"old")
    with (
        (n1.path / "config.new").open("wb", buffering=0) as config,
        (n1.path / "program").open("wb", buffering=0) as program,
        (n1.path / "sparse").open("wb", buffering=0) as sparse,
    ):
        config.write(b"new")
        (n1.path / "config.new").replace(n1.path / "config")
        fsync(n1.path)
        assert (n2.path / "config").read_bytes() == b"new"
        program.write(b"code")
        os.setxattr(program.fileno(), CAPABILITY, BIND_LOW_PORTS)
        sparse.truncate(2 << 20)
        os.pwrite(sparse.fileno(), b"data", 1 << 20)
        assert os.lseek(sparse.fileno(), 0, os.SEEK_DATA) == 1 << 20
    pair.assert_identical()
    assert CAPABILITY in os.listxattr(n2.path / "program")


def test_stop_replicates_the_dirty_pages_of_files_that_are_still_open(pair: Environment, tmp_path: Path) -> None:
    n1, n2 = pair.nodes
    with (n1.path / "busy").open("wb", buffering=0) as file:
        file.write(b"unsynced")
        n1.send(control_protocol.Stop())
        wait_until(lambda: "in use" in n1.state.trouble, "the unmount fails", n1)
        assert (n2.path / "busy").read_bytes() == b"unsynced"
    # A container keeps its own mount of the directory, which does not make the unmount fail.
    (container := tmp_path / "container").mkdir()
    subprocess.run(["mount", "--bind", "--make-private", n1.path, container], check=True)
    fd = os.open(container / "contained", os.O_CREAT | os.O_WRONLY)
    try:
        os.write(fd, b"unsynced")
        n1.stop()
        assert (n2.path / "contained").read_bytes() == b"unsynced"
    finally:
        with suppress(OSError):
            os.close(fd)
        mount.force_unmount(str(container))


def test_fence_ends_a_blocked_writer_and_the_resync_preserves_new_files(pair: Environment) -> None:
    n1, n2 = pair.nodes
    (n1.path / "deleted later").write_bytes(b"replicated")
    n1.stop()
    n1.start()
    n1.promote()
    (n1.path / "synced").write_bytes(b"synced")
    fsync(n1.path)
    n2.proxy.unplug()
    (n1.path / "unsynced").write_bytes(b"only on n1")
    fd = os.open(n1.path / "synced", os.O_WRONLY | os.O_APPEND)

    def append_and_sync() -> None:
        os.write(fd, bytes(64 << 20))
        os.fsync(fd)

    writer = start_thread(append_and_sync)
    assert not wait([writer], timeout=0.3).done
    n1.kill()
    assert isinstance(writer.exception(TIMEOUT_SECONDS), OSError)
    with suppress(OSError):
        os.close(fd)
    n2.promote()
    n2.proxy.plug_in()
    (n2.path / "deleted later").unlink()
    n1.start()
    assert set(pair.assert_identical()) == {"synced"}
    assert (n1.path / "synced").read_bytes() == b"synced"
    assert {file.name: file.read_bytes() for file in n1.path.glob(".hasys/kept-*/*")} == {"unsynced": b"only on n1"}


def allocate(path: Path) -> None:
    with path.open("r+b") as file:
        os.posix_fallocate(file.fileno(), 0, 8192)


def test_times_and_modes_that_the_application_saw_survive_a_move(fastpath: None, pair: Environment) -> None:
    n1, n2 = pair.nodes
    (n1.path / "old").write_bytes(b"x" * 10_000)
    (n1.path / "setuid").write_bytes(b"x")
    (n1.path / "setuid").chmod(0o6777)
    subprocess.run(["sh", "-c", "echo >>setuid"], cwd=n1.path, user=NOBODY_UID, check=True)
    with (n1.path / "old").open("r+b", buffering=0) as old, (n1.path / "dated").open("wb", buffering=0) as dated:
        old.write(b"y" * 100_000)
        dated.write(b"z")
        os.utime(dated.fileno(), (1, 2))
        os.fchmod(dated.fileno(), 0o4755)
        dated.write(b"root keeps the setuid bit")
    for name, change in (("truncated", lambda path: os.truncate(path, 0)), ("allocated", allocate)):
        (n1.path / name).touch()
        os.utime(n1.path / name, (1, 2))
        change(n1.path / name)
    seen = snapshot_tree(n1.path)
    assert (seen["setuid"][0], seen["dated"][0]) == (0o100777, 0o104755)
    n1.stop()
    n2.promote()
    assert snapshot_tree(n2.path) == seen


@pytest.mark.deep
def test_open_file_is_complete_after_a_rename_from_an_excluded_name(tmp_path: Path) -> None:
    with create_environment(tmp_path, directories={"data": {"exclude": ("*.tmp",)}}, write_back=("data",)) as env:
        n1, n2 = env.nodes
        env.start()
        env.wait_in_sync(n1, n2)
        with (n1.path / "upload.tmp").open("wb", buffering=0) as file:
            file.write(b"before")
            (n1.path / "upload.tmp").rename(n1.path / "upload")
            assert (n2.path / "upload").read_bytes() == b"before"
            file.write(b" and after")
        assert set(env.assert_identical()) == {"upload"}
        assert (n2.path / "upload").read_bytes() == b"before and after"


def test_removing_a_hard_link_does_not_search_for_the_other_names(tmp_path: Path) -> None:
    with create_environment(tmp_path, write_back=("data",), **NEVER_DROPPED) as env:
        n1, n2 = env.nodes
        (n1.path / "unvisited").mkdir()
        for name in ("removed", "replaced", "touched", "chmodded"):
            (n1.path / name).write_bytes(b"data")
            os.link(n1.path / name, n1.path / "unvisited" / name)
        # This descriptor bypasses the mount, and so does inotify. It reports each listing by the worker.
        unvisited = os.open(n1.path / "unvisited", os.O_PATH)
        env.start()
        env.wait_in_sync(n1, n2)
        with open(call_libc("inotify_init1", os.O_NONBLOCK | os.O_CLOEXEC), "rb", buffering=0) as listings:
            call_libc("inotify_add_watch", listings.fileno(), b"/proc/self/fd/%d" % unvisited, IN_ACCESS)
            os.close(unvisited)
            (n1.path / "removed").unlink()
            (n1.path / "new").touch()
            (n1.path / "new").rename(n1.path / "replaced")
            assert listings.read(4096) is None
            with (n1.path / "touched").open("rb") as touched, (n1.path / "chmodded").open("rb") as chmodded:
                (n1.path / "touched").unlink()
                (n1.path / "chmodded").unlink()
                call_libc("futimens", touched.fileno(), struct.pack("4l", 0, UTIME_OMIT, 5, 0))
                os.chmod(chmodded.fileno(), 0o400)
            assert listings.read(4096)
        env.assert_identical()
        assert (n2.path / "unvisited/touched").stat().st_mtime == 5
        assert (n2.path / "unvisited/chmodded").stat().st_mode & 0o777 == 0o400
