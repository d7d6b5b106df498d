"""Test the write-back mode with real mounts: what waits for the other replica, and what survives a move or a crash."""

from __future__ import annotations

import os
import signal
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from tests.support.directories.environment import Environment, Node, create_environment

pytestmark = pytest.mark.skipif(os.geteuid() != 0, reason="mounting needs root")


@pytest.fixture(params=["on", "off"])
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
