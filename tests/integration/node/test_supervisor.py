"""Tests for the supervisor of ``hasys node run``: which processes stop, which keep running, and in which order.

The tests use real child processes (``tiny_child.py``) and do not sleep.
"""

import contextlib
import json
import os
import select
import signal
import socket
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from hasys.lab.shell import until
from hasys.linux import syscalls
from hasys.node.supervision import supervisor
from hasys.node.supervision.sd_notify_listener import WATCHDOG_SECONDS, NotifyListener
from hasys.util.role_lock import AlreadyRunning, ProcessIdentity, RoleLock
from tests.support.messages import has_message

pytestmark = pytest.mark.slow

_TIMEOUT_SECONDS = 20.0
"""The time after which expected output counts as missing."""


class SupervisorProcess:
    """A supervisor process. The tests synchronize on the lines that it prints."""

    def __init__(self, run_dir: Path, role_options: dict[str, dict[str, float]], modes: dict[str, list[str]]) -> None:
        roles = ["store", "guard", "agent"]
        modes_by_role = {name.replace("_", "-"): mode for name, mode in modes.items()}
        settings = json.dumps(
            {"run_dir": str(run_dir), "roles": roles, "modes": modes_by_role, "options": role_options}
        )
        command = [sys.executable, "-m", "tests.support.cli.supervisor_main", settings]
        self.run_dir = run_dir
        self.process = subprocess.Popen(command, stderr=subprocess.PIPE)
        self._unread = b""

    def expect(self, text: str) -> str:
        """Read output until a line contains ``text``, and return that line."""
        deadline = time.monotonic() + _TIMEOUT_SECONDS
        lines = []
        while (line := self._read_line(deadline)) is not None:
            lines.append(line)
            if text in line:
                return line
        raise AssertionError(f"{text!r} was not printed, but: {lines}")

    def expect_hellos(self, *roles: str) -> None:
        """Read until each of these children has printed its first line, in any order."""
        waiting = set(roles)
        while waiting:
            waiting.discard(self.expect("hello from").rsplit(" ", 1)[1])

    def _read_line(self, deadline: float) -> str | None:
        assert self.process.stderr is not None
        descriptor = self.process.stderr.fileno()
        while b"\n" not in self._unread:
            ready, _, _ = select.select([descriptor], [], [], max(0.0, deadline - time.monotonic()))
            data = os.read(descriptor, 65536) if ready else b""
            if not data:
                return None
            self._unread += data
        line, self._unread = self._unread.split(b"\n", 1)
        return line.decode()

    def journal(self) -> list[str]:
        return (self.run_dir / "journal").read_text().splitlines()

    def pid(self, role: str) -> int:
        holder = RoleLock(self.run_dir, role).holder()
        assert holder is not None, f"no process has the role {role}"
        return holder.pid

    def send_signal(self, number: signal.Signals) -> None:
        self.process.send_signal(number)

    def wait(self) -> int:
        return self.process.wait(_TIMEOUT_SECONDS)

    def clean_up(self) -> None:
        for role in ("supervisor", "store", "guard", "agent"):
            holder = RoleLock(self.run_dir, role).holder()
            if holder:
                os.kill(holder.pid, signal.SIGKILL)
        self.process.wait(_TIMEOUT_SECONDS)
        assert self.process.stderr is not None
        self.process.stderr.close()


class SupervisorFactory:
    """Starts supervisors in one run directory and tracks them for cleanup."""

    def __init__(self, run_dir: Path) -> None:
        self.run_dir = run_dir
        self.started: list[SupervisorProcess] = []

    def start(self, role_options: dict[str, dict[str, float]] | None = None, **modes: list[str]) -> SupervisorProcess:
        """Start a supervisor. ``role_options`` holds additional settings for each role."""
        node = SupervisorProcess(self.run_dir, role_options or {}, modes)
        self.started.append(node)
        return node

    def start_and_wait(self, **modes: list[str]) -> SupervisorProcess:
        """Start a supervisor and wait until all three children have printed their first line."""
        node = self.start(None, **modes)
        node.expect_hellos("store", "guard", "agent")
        return node


@pytest.fixture
def nodes(tmp_path: Path) -> Iterator[SupervisorFactory]:
    nodes = SupervisorFactory(tmp_path / "run")
    yield nodes
    for node in nodes.started:
        node.clean_up()


def test_children_stop_in_reverse_order_after_handover(nodes: SupervisorFactory) -> None:
    node = nodes.start_and_wait(hand_over=["ends"])
    node.send_signal(signal.SIGTERM)
    assert node.wait() == 0
    order = [line for line in node.journal() if "asked" in line or "hand-over" in line]
    assert [line.split(" ")[0] for line in order] == ["hand-over", "hand-over", "agent", "guard", "store"]
    assert order[1] == "hand-over ended"


def test_killed_child_is_restarted(nodes: SupervisorFactory) -> None:
    node = nodes.start_and_wait()
    before = node.pid("store")
    os.kill(before, signal.SIGKILL)
    node.expect("ended by SIGKILL")
    node.expect("hello from store")
    assert node.pid("store") != before
    assert [RoleLock(node.run_dir, role).read_acquisition_count() for role in ("store", "guard")] == [2, 1]


def test_witness_is_supervised_without_pidfd(nodes: SupervisorFactory, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("HASYS_TEST_NO_PIDFD", "1")
    node = nodes.start_and_wait()
    os.kill(node.pid("store"), signal.SIGKILL)
    node.expect("ended by SIGKILL")
    node.expect("hello from store")
    node.send_signal(signal.SIGTERM)
    assert node.wait() == 0


def test_child_that_exited_before_inspection_still_has_an_identity() -> None:
    """Its exit status can still be reported, and its start is counted once."""
    child = subprocess.Popen(["/bin/true"])
    os.waitid(os.P_PID, child.pid, os.WEXITED | os.WNOWAIT)
    assert ProcessIdentity.of_live_process(child.pid) is None
    identity = ProcessIdentity.of_child(child.pid)
    assert identity.pid == child.pid
    assert not identity.alive
    child.wait()


def test_crash_looping_child_is_restarted_with_backoff(nodes: SupervisorFactory) -> None:
    node = nodes.start(store=["ends"])
    assert "restarting" not in node.expect("with status 3")
    assert "restarting in 0.2 s" in node.expect("with status 3")
    assert "restarting in 0.5 s" in node.expect("with status 3")


def test_backoff_is_capped_per_role(nodes: SupervisorFactory) -> None:
    node = nodes.start({"agent": {"max_restart_delay": 0.1}}, agent=["ends"])
    assert "restarting" not in node.expect("agent: pid")
    for _ in range(3):
        assert "restarting in 0.1 s" in node.expect("with status 3")


def test_children_outlive_killed_supervisor_and_are_adopted_by_the_next(nodes: SupervisorFactory) -> None:
    first = nodes.start_and_wait()
    pids = {role: first.pid(role) for role in ("store", "guard", "agent")}
    first.send_signal(signal.SIGKILL)
    first.wait()
    second = nodes.start()
    for role, pid in pids.items():
        second.expect(f"{role}: adopted pid {pid}")
    assert {role: second.pid(role) for role in pids} == pids
    second.send_signal(signal.SIGTERM)
    assert second.wait() == 0
    assert [line for line in second.journal() if "asked" in line] == [
        "agent asked to stop", "guard asked to stop", "store asked to stop",
    ]  # fmt: skip


def test_adopted_child_is_restarted_when_it_exits(nodes: SupervisorFactory) -> None:
    first = nodes.start_and_wait()
    first.send_signal(signal.SIGKILL)
    first.wait()
    second = nodes.start()
    second.expect("agent: adopted")
    os.kill(second.pid("guard"), signal.SIGKILL)
    second.expect("guard: started")
    second.expect("hello from guard")


def test_stored_descriptors_are_passed_to_restarted_child(nodes: SupervisorFactory) -> None:
    node = nodes.start_and_wait(guard=["keeps"])
    pids = [node.pid("guard")]
    for _ in range(2):
        os.kill(pids[-1], signal.SIGKILL)
        node.expect("hello from guard")
        pids.append(node.pid("guard"))
    assert (node.run_dir / "kept").read_text().split() == [str(pid) for pid in pids]


def test_adopting_supervisor_takes_over_stored_descriptors(nodes: SupervisorFactory) -> None:
    first = nodes.start_and_wait(guard=["keeps"])
    first.send_signal(signal.SIGKILL)
    first.wait()
    second = nodes.start(guard=["keeps"])
    second.expect("guard: adopted")
    descriptors = Path(f"/proc/{second.process.pid}/fd")
    until(lambda: any(d.is_symlink() and d.resolve().name == "kept" for d in descriptors.iterdir()), 20, "its word")
    os.kill(second.pid("guard"), signal.SIGKILL)
    second.expect("hello from guard")
    assert len((second.run_dir / "kept").read_text().split()) == 2


def test_second_supervisor_is_refused_while_first_is_running(nodes: SupervisorFactory) -> None:
    nodes.start_and_wait()
    second = nodes.start()
    assert second.wait() != 0
    assert has_message(second.expect("AlreadyRunning: "), "role_lock.already_running")


def test_child_that_does_not_stop_is_killed_after_grace_period(nodes: SupervisorFactory) -> None:
    node = nodes.start_and_wait(guard=["stubborn"])
    node.send_signal(signal.SIGTERM)
    node.expect("guard: did not stop in time, killed")
    assert node.wait() == 0


def test_second_interrupt_aborts_hanging_handover(nodes: SupervisorFactory) -> None:
    node = nodes.start_and_wait(hand_over=[])
    node.send_signal(signal.SIGINT)
    node.expect("handing over the groups")
    node.send_signal(signal.SIGINT)
    node.expect("stopping immediately")
    assert node.wait() == 0
    assert ProcessIdentity.of_live_process(node.process.pid) is None
    assert RoleLock(node.run_dir, "store").holder() is None


def test_unread_terminal_does_not_block_supervisor(nodes: SupervisorFactory) -> None:
    node = nodes.start_and_wait()
    overflow_bytes = 3 * 65536
    with (node.run_dir / "store.log").open("a") as log:
        log.write(("y" * 99 + "\n") * (overflow_bytes // 100))
    os.kill(node.pid("agent"), signal.SIGKILL)
    pidfd = syscalls.pidfd_open(node.pid("guard"))
    os.kill(node.pid("guard"), signal.SIGKILL)
    assert select.select([pidfd], [], [], _TIMEOUT_SECONDS)[0]
    os.close(pidfd)
    node.expect_hellos("guard", "agent")  # First read; the unprinted output was retained.


@pytest.fixture
def notify_socket(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[socket.socket]:
    """Return the socket that a ``Type=notify`` service reports to. It expects a watchdog ping every 0.1 s."""
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as listener:
        listener.settimeout(_TIMEOUT_SECONDS)
        listener.bind(str(tmp_path / "notify"))
        monkeypatch.setenv("NOTIFY_SOCKET", str(tmp_path / "notify"))
        monkeypatch.setenv("WATCHDOG_USEC", "300000")
        yield listener


def _receive_until(listener: socket.socket, expected: bytes) -> set[bytes]:
    """Receive messages until ``expected`` arrives, and return those that came before it."""
    before = set()
    while (message := listener.recv(100)) != expected:
        before.add(message)
    return before


def test_systemd_is_notified_ready_once_every_child_is_ready(
    nodes: SupervisorFactory, notify_socket: socket.socket
) -> None:
    node = nodes.start({"guard": {"vital": True}}, agent=["waits"])
    assert notify_socket.recv(100) == b"WATCHDOG=1"  # The guard's ping; the agent is not ready yet.
    node.expect_hellos("store", "guard", "agent")
    os.kill(node.pid("agent"), signal.SIGUSR1)
    assert _receive_until(notify_socket, b"READY=1") <= {b"WATCHDOG=1"}
    node.send_signal(signal.SIGTERM)
    assert _receive_until(notify_socket, b"STOPPING=1") <= {b"WATCHDOG=1"}


def test_notifications_of_adopted_children_are_still_received(
    nodes: SupervisorFactory, notify_socket: socket.socket
) -> None:
    first = nodes.start({"guard": {"vital": True}})
    _receive_until(notify_socket, b"READY=1")
    first.send_signal(signal.SIGKILL)
    first.wait()
    nodes.start({"guard": {"vital": True}}).expect("guard: adopted")
    _receive_until(notify_socket, b"READY=1")


def test_hanging_vital_child_is_not_reported_alive(tmp_path: Path) -> None:
    listener = NotifyListener(tmp_path / "guard.notify")
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as child:
        child.connect(listener.child_environment["NOTIFY_SOCKET"])
        listener.process_notifications(100.0, is_running=True)
        assert not listener.is_child_responsive(100.0)
        child.send(b"READY=1")
        child.send(b"WATCHDOG=1\nSTATUS=fine")
        listener.process_notifications(101.0, is_running=True)
        assert (
            listener.ready,
            listener.is_child_responsive(101.0 + WATCHDOG_SECONDS - 0.1),
            listener.is_child_responsive(101.0 + WATCHDOG_SECONDS),
        ) == (True, True, False)
        listener.on_child_exit()
        assert not listener.is_child_responsive(101.0)
    listener.close()
    assert not listener.path.exists()


def test_hung_child_is_replaced(nodes: SupervisorFactory) -> None:
    node = nodes.start({"guard": {"max_silence": 3.0}})
    node.expect_hellos("store", "guard", "agent")
    hung, store = node.pid("guard"), node.pid("store")
    os.kill(hung, signal.SIGSTOP)
    node.expect_hellos("guard")
    assert node.pid("guard") != hung
    assert node.pid("store") == store


def test_silence_excludes_the_start_a_pause_of_the_machine_and_a_deleted_socket(tmp_path: Path) -> None:
    def silence_after(*times: float) -> float:
        for now in times:
            listener.process_notifications(now, is_running=True)
        return listener.silence

    listener = NotifyListener(tmp_path / "guard.notify")
    with contextlib.closing(listener), socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as child:
        child.connect(str(listener.path))
        assert silence_after(*range(100)) == 0
        child.send(b"READY=1")
        assert silence_after(100, 101, 102) == 2
        assert silence_after(160) == 3
        child.send(b"WATCHDOG=1")
        assert silence_after(161, 162) == 1
        listener.path.unlink()
        assert silence_after(163) == 0


def test_running_child_counts_as_alive_when_socket_cannot_be_created(tmp_path: Path) -> None:
    listener = NotifyListener(tmp_path / ("x" * 120))
    assert "NOTIFY_SOCKET" not in listener.child_environment
    listener.process_notifications(5.0, is_running=True)
    assert listener.is_child_responsive(5.0)
    listener.process_notifications(6.0, is_running=False)
    assert not listener.is_child_responsive(6.0)


def test_role_lock_names_its_holder_and_is_released_when_holder_dies(tmp_path: Path) -> None:
    code = (
        "import sys; from pathlib import Path; from hasys.util.role_lock import RoleLock\n"
        "RoleLock(Path(sys.argv[1]), 'agent').acquire(); print('held', flush=True); sys.stdin.read()"
    )
    lock = RoleLock(tmp_path, "agent")
    with subprocess.Popen(
        [sys.executable, "-c", code, str(tmp_path)], stdin=subprocess.PIPE, stdout=subprocess.PIPE
    ) as other:
        assert other.stdout is not None
        assert other.stdout.readline() == b"held\n"
        assert lock.holder() == ProcessIdentity.of_live_process(other.pid)
        with pytest.raises(AlreadyRunning, match=f"pid {other.pid}"):
            lock.acquire()
        other.kill()
        other.wait()
        assert lock.holder() is None
    lock.acquire()
    assert lock.holder() == ProcessIdentity.of_live_process(os.getpid())


def test_program_that_cannot_be_executed_is_retried(tmp_path: Path, capfd: pytest.CaptureFixture[str]) -> None:
    role = supervisor.RoleSpec("store", [str(tmp_path / "missing")])
    running = supervisor.Supervisor(supervisor.SupervisorConfig([role], tmp_path))
    child = supervisor._Child(role, tmp_path, running._terminal, running._config.log)
    running._children = [child]
    with running._wakeup_reader, running._wakeup_writer, contextlib.closing(child.listener):
        for _ in range(2):
            running._start_due_children(1.0)
    assert child.start_at == 1.2
    assert "store: cannot start" in capfd.readouterr().err
