"""Block the network traffic of real cgroups, and find what would bypass that."""

import socket
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack, closing
from pathlib import Path

import pytest

from hasys.linux import cgroup
from hasys.linux.cgroup_firewall import Firewall
from hasys.reconciler.groups.firewall_bypasses import find_bypass
from tests.support.lab.environment import lab_or_skip
from tests.support.lab.exclusive_resources import is_filtered
from tests.support.messages import has_message

pytestmark = pytest.mark.lab

INTERPRETER = """
import os, socket, sys
def reaches(address):
    try:
        old.sendto(b"x", (address, 7000))
        return old.recv(1) == b"x"
    except OSError:
        return False
def receives():
    try:
        return bool(old.recv(1))
    except OSError:
        return False
for line in sys.stdin:
    print(eval(line), flush=True)
"""
ECHO = """
import socket
server = socket.socket(type=socket.SOCK_DGRAM)
server.bind(("", 7000))
print(flush=True)
for _ in range(100):
    server.sendto(*server.recvfrom(1))
"""


def evaluate(process: subprocess.Popen[bytes], expression: str) -> str:
    process.stdin.write(f"{expression}\n".encode())
    process.stdin.flush()
    return process.stdout.readline().decode().strip()


def test_existing_socket_reaches_only_its_own_machine_while_the_cgroup_is_blocked() -> None:
    with ExitStack() as stack:
        lab = stack.enter_context(lab_or_skip())
        machine, peer = lab.machine("n1", 1, ("sleep", "600")), lab.client
        for each in (machine, peer):
            stack.enter_context(each.spawn(sys.executable, "-ISc", ECHO, output=subprocess.PIPE).stdout).readline()
        command = machine._in_cgroup(machine.command(sys.executable, "-ISc", INTERPRETER))
        program = stack.enter_context(subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE))
        evaluate(program, "(old := socket.socket(type=socket.SOCK_DGRAM)).bind(('', 7001))")
        evaluate(program, "old.settimeout(1)")
        send = f"import socket; socket.socket(type=socket.SOCK_DGRAM).sendto(b'y', ({machine.address()!r}, 7001))"
        with closing(Firewall([str(machine.cgroup), f"{machine.cgroup}/missing"])):
            assert evaluate(program, f"reaches({peer.address()!r})") == "False"
            assert evaluate(program, f"reaches('127.0.0.1'), reaches({machine.address()!r})") == "(True, True)"
            assert is_filtered(Path(f"/proc/{program.pid}"))
            peer.run(sys.executable, "-ISc", send)
            assert evaluate(program, "receives()") == "False"
        assert evaluate(program, f"reaches({peer.address()!r})") == "True"
        assert not is_filtered(Path(f"/proc/{program.pid}"))


@pytest.fixture
def directory() -> Iterator[Path]:
    with lab_or_skip() as lab:
        path = lab.client.cgroup / "program"
        path.mkdir()
        yield path
        cgroup.kill(path)


@pytest.mark.parametrize(
    ("expression", "is_inherited", "is_bypass"),
    [
        ("socket.create_server(('127.0.0.1', 0)), socket.socketpair(), open('/dev/urandom')", False, False),
        ("None", True, True),
        ("socket.socket(socket.AF_PACKET, socket.SOCK_RAW)", False, True),
        ("open('/dev/net/tun')", False, True),
    ],
    ids=["ordinary files", "socket activation", "packet socket", "virtual machine"],
)
def test_file_that_the_filter_misses_is_found(
    directory: Path, expression: str, is_inherited: bool, is_bypass: bool
) -> None:
    with (
        socket.create_server(("127.0.0.1", 0)) as foreign,
        subprocess.Popen(
            [sys.executable, "-ISc", INTERPRETER],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.DEVNULL,
            pass_fds=[foreign.fileno()] * is_inherited,
        ) as program,
    ):
        (directory / "cgroup.procs").write_text(str(program.pid))
        assert evaluate(program, f"(kept := ({expression}))")
        bypass = find_bypass([str(directory)])
    assert has_message(bypass, "frozen_stop.unfiltered_file") if is_bypass else bypass == ""


SERVER = """
import socket
server = socket.create_server(("", 7000))
print(flush=True)
client = server.accept()[0]
client.settimeout(3)
try:
    print(client.recv(9), flush=True)
except OSError:
    print(b"", flush=True)
"""
SENDER = """
import os, socket, sys
from hasys.linux import cgroup, cgroup_firewall
path = cgroup.mount_point() / "program"
path.mkdir()
(path / "cgroup.procs").write_text(str(os.getpid()))
connection = socket.create_connection((sys.argv[1], 7000))
firewall = cgroup_firewall.Firewall([str(path)])
connection.send(b"stale")
connection.close()
if sys.argv[2] == "close":
    firewall.close()
"""
"""Sends data while its cgroup is blocked. The filter also ends with its exit, which discards nothing."""


@pytest.mark.parametrize(("end", "received"), [("close", b""), ("exit", b"stale")])
def test_closing_discards_the_data_that_tcp_has_queued(end: str, received: bytes) -> None:
    with lab_or_skip() as lab:
        machine = lab.machine("n1", 1, ("sleep", "600"))
        with lab.client.spawn(sys.executable, "-ISc", SERVER, output=subprocess.PIPE).stdout as server:
            server.readline()
            machine.run(sys.executable, "-c", SENDER, lab.client.address(), end)
            assert server.readline().decode().strip() == repr(received)


LOCK_SERVER = """
import socket
server = socket.create_server(("", 7000))
print(flush=True)
client = server.accept()[0]
client.settimeout(60)
try:
    client.recv(1)
except OSError as error:
    print(type(error).__name__, flush=True)
"""
LOCK_HOLDER = """
import os, socket, sys
from hasys.guard.remote_locks import find_remote_lock
from hasys.linux import cgroup, cgroup_firewall
path = cgroup.mount_point() / "program"
path.mkdir()
(path / "cgroup.procs").write_text(str(os.getpid()))
remote, server = socket.create_connection((sys.argv[1], 7000)), socket.create_server(("", 7001))
local = [socket.create_connection((address, 7001)) for address in ("127.0.1.1", sys.argv[2])]
print(find_remote_lock([os.getpid()], []))
cgroup_firewall.reset_connections([str(path)])
print(find_remote_lock([os.getpid()], []) or "none", *(connection.send(b"x") for connection in local))
"""


def test_reset_ends_the_connections_to_other_machines_and_no_local_one() -> None:
    with lab_or_skip() as lab:
        machine, peer = lab.machine("n1", 1, ("sleep", "600")), lab.client
        with peer.spawn(sys.executable, "-ISc", LOCK_SERVER, output=subprocess.PIPE).stdout as server:
            server.readline()
            output = machine.run(sys.executable, "-c", LOCK_HOLDER, peer.address(), machine.address())
            assert output.split() == [peer.address(), "none", "1", "1"]
            assert server.readline().strip() == b"ConnectionResetError"
