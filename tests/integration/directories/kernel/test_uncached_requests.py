"""Test that the worker's event loop leaves reading the disk to threads."""

import os
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from hasys.directories.fs.allocation import MIN_STEP_BYTES
from hasys.directories.fs.syscalls import allocate
from tests.support.directories.environment import NEVER_DROPPED, TIMEOUT_SECONDS, create_environment, wait_until
from tests.support.directories.slow_disk import slow_primary
from tests.support.directories.worker_overrides import WITHOUT_TIMERS

pytestmark = pytest.mark.skipif(os.geteuid() != 0, reason="mounting needs root")


def _bytes_read(task: str) -> int:
    return int(Path(f"/proc/{task}/io").read_text().partition("read_bytes:")[2].split()[0])


@pytest.mark.parametrize(("fastpath", "write_back"), [("on", ()), ("off", ("data",))])
def test_only_threads_read_the_disk(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, fastpath: str, write_back: tuple[str, ...]
) -> None:
    monkeypatch.setenv("HASYS_FASTPATH", fastpath)
    with slow_primary(tmp_path, write_back=write_back) as rig:
        node = rig.env.nodes[0]
        root, node.command_prefix = node.path, WITHOUT_TIMERS
        for name in "abcdef":
            (root / name).mkdir()
            (root / name / "file").write_bytes(b"x" * 100)
        os.symlink("./" * 100 + "file", root / "d/link")
        rig.env.start()
        rig.env.wait_in_sync(*rig.env.nodes)
        assert node.worker is not None
        process, loop = f"{node.worker.pid}", f"{node.worker.pid}/task/{node.worker.pid}"
        os.setxattr(root / "c/file", "user.note", b"n" * 500)
        rig.drop_pages()
        requests: dict[str, Callable[[], bool]] = {
            "lookup": lambda: (root / "a/file").stat().st_size == 100,
            "absent name": lambda: not (root / "e/absent").exists(),
            "listing": lambda: os.listdir(root / "b") == ["file"],
            "xattr": lambda: os.getxattr(root / "c/file", "user.note") == b"n" * 500,
            "link": lambda: os.readlink(root / "d/link").endswith("./file"),
        }
        for name, request in requests.items():
            rig.empty_caches()
            before = _bytes_read(process), _bytes_read(loop)
            assert request(), name
            assert _bytes_read(process) > before[0], name
            assert _bytes_read(loop) == before[1], name
        rig.env.assert_identical()


@pytest.mark.parametrize("fastpath", ["on", "off"])
def test_other_requests_are_answered_while_the_disk_stands_still(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, fastpath: str
) -> None:
    monkeypatch.setenv("HASYS_FASTPATH", fastpath)
    with slow_primary(tmp_path) as rig, ThreadPoolExecutor() as clients:
        node = rig.env.nodes[0]
        node.command_prefix = WITHOUT_TIMERS
        (node.path / "deep").mkdir()
        (node.path / "link").touch()
        os.link(node.path / "link", node.path / "deep/other")
        rig.env.start()
        rig.env.wait_in_sync(*rig.env.nodes)
        with (node.path / "pages").open("wb", buffering=0) as pages, (node.path / "link").open("rb") as linked:
            pages.write(b"x" * 8192)
            (node.path / "link").unlink()
            requests: tuple[Callable[[], object], ...] = (
                lambda: os.pwrite(pages.fileno(), b"part", 100),
                lambda: os.fchmod(linked.fileno(), 0o600),
            )
            for request in requests:
                rig.drop_pages()
                rig.empty_caches()
                wait_until(lambda: not rig.pending_reads(), "no earlier read can be mistaken for that of the request")
                rig.disk.set_speed(latency=1000)
                try:
                    waiting = clients.submit(request)
                    wait_until(lambda: rig.pending_reads() > 0, "the disk is read")
                    assert clients.submit(os.statvfs, node.path).result(TIMEOUT_SECONDS).f_blocks
                    assert not waiting.done()
                finally:
                    rig.disk.set_speed()
                waiting.result()
        rig.env.assert_identical()


def test_lookup_overtakes_an_uncached_one_in_the_same_directory(tmp_path: Path) -> None:
    with slow_primary(tmp_path, count=1) as rig, ThreadPoolExecutor() as clients:
        (node,) = rig.env.nodes
        node.command_prefix = WITHOUT_TIMERS
        (node.path / "flat").mkdir()
        (node.path / "flat/cached").write_text("abc")
        rig.env.start()
        with (rig.disk.path / "data/flat/cached").open():
            rig.empty_caches()
            wait_until(lambda: not rig.pending_reads(), "no earlier read can be mistaken for that of the request")
            rig.disk.set_speed(latency=1000)
            try:
                waiting = clients.submit((node.path / "flat/absent").exists)
                wait_until(lambda: rig.pending_reads() > 0, "the disk is read")
                assert clients.submit(os.stat, node.path / "flat/cached").result(TIMEOUT_SECONDS).st_size == 3
                assert not waiting.done()
            finally:
                rig.disk.set_speed()
        assert not waiting.result()


@pytest.mark.parametrize("write_back", [(), ("data",)])
def test_allocation_in_steps_changes_exactly_its_range(tmp_path: Path, write_back: tuple[str, ...]) -> None:
    size, punch_hole = 4 * MIN_STEP_BYTES + 5, 3
    offsets = (0, MIN_STEP_BYTES - 1, 2 * MIN_STEP_BYTES - 1, 3 * MIN_STEP_BYTES - 1, size - 2)
    with create_environment(tmp_path, write_back=write_back, **NEVER_DROPPED) as env:
        env.start()
        env.wait_in_sync(*env.nodes)
        paths = [node.path / "image" for node in env.nodes]
        with paths[0].open("wb") as file:
            allocate(file.fileno(), 0, 3, size - 3)
            for offset in offsets:
                os.pwrite(file.fileno(), b"xx", offset)
            os.fsync(file.fileno())
            assert paths[1].stat().st_blocks * 512 >= size
            allocate(file.fileno(), punch_hole, 1, size - 2)
            os.fsync(file.fileno())
        for path in paths:
            with path.open("rb") as copy:
                assert b"".join(os.pread(copy.fileno(), 2, offset) for offset in offsets) == b"x" + bytes(8) + b"x"
            assert path.stat().st_size == size
        assert paths[1].stat().st_blocks < 100
