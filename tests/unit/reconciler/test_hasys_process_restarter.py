"""Tests for an operator's restart of one of hasys's own processes (C11), in virtual time."""

import json
import os
import signal
from pathlib import Path

import anyio
import pytest

from hasys.guard import agent_restart
from hasys.model.errors import Refused
from hasys.monitors.hasys_processes import list_own_processes
from hasys.reconciler.host.process_restarter import KILL_GRACE_SECONDS, RESTART_TIMEOUT_SECONDS, ProcessRestarter
from hasys.util.role_lock import ProcessIdentity, RoleLock
from tests.support.messages import english, pattern

pytestmark = pytest.mark.anyio


def _identity_of(pid: int) -> ProcessIdentity:
    identity = ProcessIdentity.of_live_process(pid)
    assert identity is not None
    return identity


OLD, NEW = _identity_of(os.getpid()), _identity_of(os.getppid())
"""Two processes that stay alive for the whole test."""


class FakeNode:
    """A run directory whose old guard exits on the ``fatal`` signal, after which a new guard takes the role."""

    def __init__(self, run_dir: Path, fatal: signal.Signals | None) -> None:
        self.run_dir, self._fatal = run_dir, fatal
        self.sent: list[tuple[float, signal.Signals]] = []
        self.write_pid_file("supervisor", OLD)
        self.write_pid_file("guard", OLD, starts=3)

    def write_pid_file(self, role: str, identity: ProcessIdentity, starts: int = 1) -> None:
        record = {"pid": identity.pid, "startTime": identity.start_time, "starts": starts}
        (self.run_dir / f"{role}.pid").write_text(json.dumps(record))

    def send(self, process: ProcessIdentity, number: signal.Signals) -> None:
        assert process == OLD
        self.sent.append((anyio.current_time(), number))
        if number is self._fatal:
            self.write_pid_file("guard", NEW, starts=4)

    async def restart(self, role: str = "guard") -> str:
        return await ProcessRestarter(self.run_dir, self.send).restart(role)


@pytest.fixture(autouse=True)
def no_systemd(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delenv("INVOCATION_ID", raising=False)


async def test_restart_sends_sigterm_and_reports_new_pid(tmp_path: Path) -> None:
    node = FakeNode(tmp_path, signal.SIGTERM)
    assert await node.restart() == english("agent.process_replaced", old_pid=OLD.pid, new_pid=NEW.pid)
    assert [number for _, number in node.sent] == [signal.SIGTERM]


@pytest.mark.parametrize("role", ["agent", "guard"])
async def test_restart_of_agent_is_announced_before_the_signal(tmp_path: Path, role: str) -> None:
    def send(process: ProcessIdentity, number: signal.Signals) -> None:
        announcements.append(agent_restart.announced_at(tmp_path) > 0)
        node.write_pid_file(role, NEW)

    node, announcements = FakeNode(tmp_path, None), list[bool]()
    node.write_pid_file(role, OLD)
    await ProcessRestarter(tmp_path, send).restart(role)
    assert announcements == [role == "agent"]


async def test_hung_process_is_killed_after_grace_period(tmp_path: Path) -> None:
    node = FakeNode(tmp_path, signal.SIGKILL)
    started_at = anyio.current_time()
    await node.restart()
    assert [number for _, number in node.sent] == [signal.SIGTERM, signal.SIGKILL]
    assert node.sent[1][0] - started_at == pytest.approx(KILL_GRACE_SECONDS, abs=0.1)


async def test_restart_fails_when_no_new_process_appears(tmp_path: Path) -> None:
    node = FakeNode(tmp_path, None)
    started_at = anyio.current_time()
    with pytest.raises(
        Refused, match=pattern("agent.process_not_replaced", process="guard", seconds=f"{RESTART_TIMEOUT_SECONDS:g}")
    ):
        await node.restart()
    assert anyio.current_time() - started_at == pytest.approx(RESTART_TIMEOUT_SECONDS)


async def test_restart_is_refused_when_process_is_not_running(tmp_path: Path) -> None:
    with pytest.raises(Refused, match=pattern("agent.process_not_running", process="store")):
        await FakeNode(tmp_path, signal.SIGTERM).restart("store")


async def test_restart_is_refused_without_supervisor_or_systemd(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    node = FakeNode(tmp_path, signal.SIGTERM)
    (tmp_path / "supervisor.pid").unlink()
    with pytest.raises(Refused, match=pattern("agent.process_unsupervised", process="guard")):
        await node.restart()
    assert node.sent == []
    monkeypatch.setenv("INVOCATION_ID", "x")  # systemd restarts the process
    await node.restart()


def test_own_processes_are_listed_with_pid_uptime_restarts_and_memory(tmp_path: Path) -> None:
    node = FakeNode(tmp_path, None)
    supervisor, store, guard = list_own_processes(tmp_path, ("store", "guard"))
    assert (supervisor.role, supervisor.pid, supervisor.restarts) == ("supervisor", OLD.pid, 0)
    assert (store.role, store.pid, store.memory) == ("store", 0, 0)
    assert (guard.role, guard.pid, guard.restarts) == ("guard", OLD.pid, 2)
    assert guard.memory > 1 << 20
    assert 0 <= guard.uptime.seconds < 86_400
    node.write_pid_file("supervisor", ProcessIdentity(OLD.pid, OLD.start_time + 1))  # The pid was reused.
    assert [process.role for process in list_own_processes(tmp_path, ("guard",))] == ["guard"]


@pytest.mark.parametrize("content", ["", "no json", "[]", '{"pid": "x"}', '{"pid": -1, "startTime": 0}'])
def test_unreadable_pid_file_has_no_holder(tmp_path: Path, content: str) -> None:
    (tmp_path / "guard.pid").write_text(content)
    lock = RoleLock(tmp_path, "guard")
    assert (lock.recorded_holder(), lock.read_acquisition_count()) == (None, 0)
