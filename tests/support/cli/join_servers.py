"""Fixtures for a loopback cluster with a real join server, which is killed when the test ends."""

import os
import re
import signal
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
from click.testing import Result

from hasys.node.membership import join_server_launcher
from tests.support.cli.fixtures import Run
from tests.support.ports import free_port


class JoinableCluster:
    """A cluster that n2 and w can join. ``base_dir`` is the base directory of n1, where ``hasys init`` ran."""

    def __init__(self, hasys: Run, base_dir: Path, port: int, kill: Callable[[], None]) -> None:
        self._hasys, self.base_dir, self.port, self.kill = hasys, base_dir, port, kill
        nodes = [f"--node=n{i}=127.0.0.{i}:21411" for i in (1, 2)]
        result = hasys("init", "--cluster", "demo", *nodes, "--witness=w=127.0.0.3:21411", "--save-to", base_dir)
        assert result.exit_code == 0, result.output

    def invite(self, *names: str) -> list[str]:
        """Invite the named members and return their join tokens."""
        result = self.run("node", "invite", *names, "--join-port", self.port)
        assert result.exit_code == 0, result.output
        return re.findall(r"hasys join (\S+)", result.stdout)

    def run(self, *args: object, text: str | None = None) -> Result:
        """Run a command on n1, with ``text`` as its input."""
        return self._hasys("--context", self.base_dir / "client" / "client.yaml", *args, text=text)


class JoinServerPids(list[int]):
    """The process IDs of the join servers that a test started."""

    def kill(self) -> None:
        """Kill and reap all of the join servers."""
        while self:
            pid = self.pop()
            os.kill(pid, signal.SIGKILL)
            os.waitpid(pid, 0)


@pytest.fixture
def join_server_pids(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[JoinServerPids]:
    """Track the join servers that the test starts and kill them afterwards. Make systemd appear absent."""
    pids = JoinServerPids()
    spawn = join_server_launcher._spawn_join_server
    monkeypatch.setattr(join_server_launcher, "_spawn_join_server", lambda *args: pids.append(spawn(*args)))
    monkeypatch.setattr("hasys.util.systemd.RUNTIME_DIR", tmp_path / "none")
    yield pids
    pids.kill()


@pytest.fixture
def joinable(hasys: Run, tmp_path: Path, join_server_pids: JoinServerPids) -> JoinableCluster:
    return JoinableCluster(hasys, tmp_path / "first", free_port(), join_server_pids.kill)
