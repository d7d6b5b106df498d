"""Homes of a cluster on loopback, with a real door; each door ends with its test."""

from __future__ import annotations

import os
import re
import signal
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
from click.testing import Result

from hasys.cli import dooropen
from tests.ports import free_port
from tests.unit.cli.conftest import Run


class JoinableCluster:
    """``base_dir`` is the one of n1, where init ran; n2 and w may join."""

    def __init__(self, hasys: Run, base_dir: Path, port: int, kill: Callable[[], None]) -> None:
        self._hasys, self.base_dir, self.port, self.kill = hasys, base_dir, port, kill
        nodes = [f"--node=n{i}=127.0.0.{i}:21411" for i in (1, 2)]
        result = hasys("init", "--cluster", "demo", *nodes, "--witness=w=127.0.0.3:21411", "--out", base_dir)
        assert result.exit_code == 0, result.output

    def invite(self, *names: str) -> list[str]:
        """Their tokens."""
        result = self.run("invite", *names, "--door-port", self.port)
        assert result.exit_code == 0, result.output
        return re.findall(r"hasys join (\S+)", result.stdout)

    def run(self, *args: object) -> Result:
        """A command on n1."""
        return self._hasys("--context", self.base_dir / "client" / "client.yaml", *args)


class JoinServerPids(list[int]):
    """Of the doors that were opened."""

    def kill(self) -> None:
        """None is left."""
        while self:
            pid = self.pop()
            os.kill(pid, signal.SIGKILL)
            os.waitpid(pid, 0)


@pytest.fixture
def doors_end(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[JoinServerPids]:
    """No door outlives the test, and no systemd seems to run."""
    pids = JoinServerPids()
    spawn = dooropen._spawn_join_server
    monkeypatch.setattr(dooropen, "_spawn_join_server", lambda *args: pids.append(spawn(*args)))
    monkeypatch.setattr("hasys.cli.systemd.RUNTIME_DIR", tmp_path / "none")
    yield pids
    pids.kill()


@pytest.fixture
def joinable(hasys: Run, tmp_path: Path, doors_end: JoinServerPids) -> JoinableCluster:
    return JoinableCluster(hasys, tmp_path / "first", free_port(), doors_end.kill)
