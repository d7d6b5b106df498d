"""Test that the worker's event loop leaves reading the disk to threads."""

from __future__ import annotations

import os
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from tests.support.directories.environment import wait_until
from tests.support.directories.slow_disk import slow_primary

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
        root = node.path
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


@pytest.mark.parametrize("fastpath", ["off"])
def test_other_requests_are_answered_while_the_disk_stands_still(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, fastpath: str
) -> None:
    monkeypatch.setenv("HASYS_FASTPATH", fastpath)
    with slow_primary(tmp_path) as rig, ThreadPoolExecutor() as clients:
        node = rig.env.nodes[0]
        (node.path / "deep").mkdir()
        (node.path / "link").touch()
        os.link(node.path / "link", node.path / "deep/other")
        rig.env.start()
        rig.env.wait_in_sync(*rig.env.nodes)
        in_flight = Path("/sys/block", Path(rig.disk.device).name, "inflight")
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
                rig.disk.set_speed(latency=1000)
                try:
                    waiting = clients.submit(request)
                    wait_until(lambda: int(in_flight.read_text().split()[0]) > 0, "the disk is read")
                    wait_until(clients.submit(os.statvfs, node.path).done, "the worker answers")
                    assert not waiting.done()
                finally:
                    rig.disk.set_speed()
                waiting.result()
        rig.env.assert_identical()
