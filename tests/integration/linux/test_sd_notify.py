"""Tests for systemd notifications over a real socket. Sending must never block or fail."""

import os
import socket
from collections.abc import Iterator
from pathlib import Path

import pytest

from hasys.linux.sd_notify import ALIVE, READY, Notifier, inherited_fds


@pytest.fixture
def listener(tmp_path: Path) -> Iterator[socket.socket]:
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as sock:
        sock.setblocking(False)
        sock.bind(str(tmp_path / "notify"))
        yield sock


def test_notify_variables_are_consumed_from_environment(listener: socket.socket) -> None:
    environment = {"NOTIFY_SOCKET": listener.getsockname(), "WATCHDOG_USEC": "3000000", "HOME": "/"}
    notifier = Notifier.from_environment(environment)
    notifier.send(READY)
    assert listener.recv(100) == b"READY=1"
    assert (notifier.period, environment) == (1.0, {"HOME": "/"})
    notifier.close()


def test_abstract_socket_address_is_supported() -> None:
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as sock:
        sock.bind(f"\0hasys-test-{os.getpid()}")
        notifier = Notifier(f"@hasys-test-{os.getpid()}")
        notifier.send(ALIVE)
        assert sock.recv(100) == b"WATCHDOG=1"
        notifier.close()


@pytest.mark.parametrize(
    ("environment", "period"),
    [
        ({}, 0.0),
        ({"WATCHDOG_USEC": "x"}, 0.0),
        ({"WATCHDOG_USEC": "6000000", "WATCHDOG_PID": "1"}, 0.0),
        ({"WATCHDOG_USEC": "6000000", "WATCHDOG_PID": str(os.getpid())}, 2.0),
    ],
)
def test_watchdog_period_applies_only_to_process_in_watchdog_pid(environment: dict[str, str], period: float) -> None:
    assert Notifier.from_environment(environment).period == period


def test_missing_listener_is_not_an_error(tmp_path: Path) -> None:
    for notifier in (Notifier(str(tmp_path / "nothing")), Notifier()):
        notifier.send(READY)
        notifier.close()
        notifier.send(READY)


def test_send_does_not_block_when_listener_does_not_read(listener: socket.socket) -> None:
    notifier = Notifier(listener.getsockname())
    for _ in range(100_000):  # More than any socket queue can hold.
        notifier.send(ALIVE)
    assert listener.recv(100) == b"WATCHDOG=1"
    notifier.close()


def test_missed_ready_is_resent_with_next_keepalive(tmp_path: Path) -> None:
    notifier = Notifier(str(tmp_path / "notify"))
    notifier.send(READY)
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as late_listener:
        late_listener.bind(str(tmp_path / "notify"))
        for _ in range(2):
            notifier.send(ALIVE)
        assert [late_listener.recv(100) for _ in range(3)] == [b"READY=1", b"WATCHDOG=1", b"WATCHDOG=1"]
    notifier.close()


def test_named_descriptor_is_added_to_and_removed_from_fd_store(listener: socket.socket) -> None:
    notifier = Notifier.from_environment({"NOTIFY_SOCKET": listener.getsockname(), "FDSTORE": "2"})
    read, write = os.pipe()
    notifier.send(READY, watchdog=write)
    os.close(write)
    message, descriptors, _, _ = socket.recv_fds(listener, 100, 4)
    assert message == b"READY=1\nFDSTORE=1\nFDNAME=watchdog"
    os.write(descriptors[0], b"still open")
    assert os.read(read, 100) == b"still open"
    notifier.send(ALIVE, watchdog=None)
    assert listener.recv(100) == b"WATCHDOG=1\nFDSTOREREMOVE=1\nFDNAME=watchdog"
    for descriptor in (read, *descriptors):
        os.close(descriptor)
    notifier.close()


def test_descriptor_is_not_sent_without_fd_store(listener: socket.socket) -> None:
    """systemd before 254 does not announce its descriptor store, and logs a warning for each descriptor it cannot
    keep.
    """
    notifier = Notifier.from_environment({"NOTIFY_SOCKET": listener.getsockname()})
    notifier.send(READY, watchdog=0)
    message, descriptors, _, _ = socket.recv_fds(listener, 100, 4)
    assert (message, descriptors) == (b"READY=1", [])
    notifier.close()


@pytest.mark.parametrize("environment", [{}, {"LISTEN_FDS": "1", "LISTEN_FDNAMES": "watchdog", "LISTEN_PID": "1"}])
def test_descriptors_stored_for_another_process_are_not_inherited(environment: dict[str, str]) -> None:
    assert inherited_fds(environment) == {}
    assert not environment


def test_default_period_applies_when_watchdog_is_disabled(listener: socket.socket) -> None:
    """The periodic message ensures that a listener without a watchdog still learns that the process is ready."""
    notifier = Notifier.from_environment({"NOTIFY_SOCKET": listener.getsockname()})
    assert notifier.period == 10.0
    notifier.close()
