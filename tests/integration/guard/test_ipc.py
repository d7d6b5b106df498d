"""Test the guard socket and its authorization, with real sockets, the guard's event loop and a fake kernel."""

import json
import os
import shutil
import socket
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from hasys.guard import socket_server
from hasys.guard.event_loop import EventLoop
from hasys.guard.request_handler import AgentChannel, RequestHandler
from hasys.guard.socket_server import SOCKET_CHECK_SECONDS, SocketServer
from tests.proofs import proves
from tests.support.guard.fakes import GuardHarness
from tests.support.messages import english, has_message


class IpcHarness:
    """A request handler and its socket server. :meth:`connect` opens a client connection."""

    def __init__(self, path: Path) -> None:
        self.path = path
        self.guard_harness = GuardHarness()
        self.guard_harness.guard.start()
        self.time = 0.0
        self.loop = EventLoop(lambda: self.time)
        self.channel = AgentChannel()
        self.handler = RequestHandler(self.guard_harness.guard, self.channel, "demo-n1", Path("/cg/hasys.demo-n1"), [])
        self.server = SocketServer(path, self.loop, self.handler.on_request, self.handler.on_closed)
        self.peers: list[socket.socket] = []

    def connect(self) -> socket.socket:
        sock = socket.socket(socket.AF_UNIX)
        sock.settimeout(2)
        sock.connect(str(self.path))
        self.peers.append(sock)
        self.loop.run_once()
        return sock

    def request(self, sock: socket.socket, **message: Any) -> dict[str, Any]:
        return self.send_line(sock, json.dumps({"id": 1, **message}).encode() + b"\n")

    def send_line(self, sock: socket.socket, line: bytes) -> dict[str, Any]:
        sock.sendall(line)
        self.loop.run_once()
        reply: dict[str, Any] = json.loads(sock.recv(65536).partition(b"\n")[0])
        return reply

    def connect_agent(self) -> socket.socket:
        sock = self.connect()
        assert self.request(sock, op="hello", pid=os.getpid(), cgroup="/cg/hasys.demo-n1/agent")["ok"]
        return sock


@pytest.fixture
def harness(tmp_path: Path) -> Iterator[IpcHarness]:
    harness = IpcHarness(tmp_path / "guard.sock")
    yield harness
    harness.server.close()
    for sock in harness.peers:
        sock.close()


@proves("T49")
def test_only_owner_may_connect(harness: IpcHarness) -> None:
    assert harness.path.stat().st_mode & 0o777 == 0o600


def test_only_status_is_answered_before_hello(harness: IpcHarness) -> None:
    sock = harness.connect()
    assert harness.request(sock, op="permit", group="web", epoch=1)["error"] == english("guard.hello_required")
    assert harness.request(sock, op="status")["instance"] == "demo-n1"


@proves("T50")
def test_hello_with_pid_of_another_process_is_refused(harness: IpcHarness) -> None:
    assert has_message(
        harness.request(harness.connect(), op="hello", pid=1, cgroup="")["error"], "guard.pid_mismatch", claimed_pid=1
    )


@pytest.mark.parametrize("cgroup", ["/cg", "/cg/hasys.demo-n1", "/cg/hasys.demo-n1/agent/x", "/cg/hasys.demo-n2/agent"])
def test_hello_with_wrong_cgroup_is_refused(harness: IpcHarness, cgroup: str) -> None:
    reply = harness.request(harness.connect(), op="hello", pid=os.getpid(), cgroup=cgroup)
    assert reply["error"] == english("guard.wrong_cgroup", path=cgroup, expected="/cg/hasys.demo-n1/agent")


def test_new_agent_replaces_old_one(harness: IpcHarness) -> None:
    old = harness.connect_agent()
    new = harness.connect_agent()
    assert old.recv(1) == b""
    assert harness.request(new, op="permit", group="web", epoch=1)["state"] == "pending"
    assert harness.guard_harness.guard.agent_connected


def test_agent_is_disconnected_when_it_closes_socket(harness: IpcHarness) -> None:
    harness.connect_agent().close()
    harness.loop.run_once()
    assert not harness.guard_harness.guard.agent_connected


def test_malformed_line_gets_error_reply_and_connection_stays_usable(harness: IpcHarness) -> None:
    sock = harness.connect_agent()
    assert harness.send_line(sock, b"nonsense\n") == {
        "id": 0,
        "ok": False,
        "error": "line is not valid JSON",
        "code": "refused",
    }
    assert harness.request(sock, op="status")["ok"]


@proves("T52")
def test_unterminated_line_closes_connection_at_size_limit(harness: IpcHarness) -> None:
    sock = harness.connect()
    for chunk in [b"x" * 16384] * 4 + [b"x"]:
        sock.sendall(chunk)
        harness.loop.run_once()
    assert b"line longer than 65536 bytes" in sock.recv(4096)
    assert sock.recv(1) == b""


def test_pipelined_requests_are_answered_in_order(harness: IpcHarness) -> None:
    sock = harness.connect_agent()
    sock.sendall(
        b"".join(json.dumps({"id": n, "op": "permit", "group": "web", "epoch": n}).encode() + b"\n" for n in range(5))
    )
    harness.loop.run_once()
    replies = [json.loads(line) for line in sock.recv(65536).splitlines()]
    assert [a["id"] for a in replies] == [0, 1, 2, 3, 4]


@proves("T52")
def test_peer_that_does_not_read_is_disconnected_and_guard_keeps_serving(
    harness: IpcHarness, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(socket_server, "MAX_UNSENT_BYTES", 4096)
    stalled = harness.connect_agent()
    for _ in range(10_000):
        harness.channel.push({"event": "revoked", "group": "web", "epoch": 1, "reason": "x" * 200})
    assert not harness.guard_harness.guard.agent_connected
    assert harness.request(harness.connect(), op="status")["ok"]
    stalled.close()


def test_removed_socket_file_is_recreated_and_connections_stay_open(harness: IpcHarness) -> None:
    agent = harness.connect_agent()
    shutil.rmtree(harness.path.parent)
    harness.time += SOCKET_CHECK_SECONDS
    harness.loop.run_once()
    assert harness.request(harness.connect(), op="status")["ok"]
    assert harness.request(agent, op="status")["agent"]["connected"]


@proves("T52")
def test_connections_beyond_limit_are_closed(harness: IpcHarness) -> None:
    peers = [harness.connect() for _ in range(socket_server.MAX_CONNECTIONS + 1)]
    assert peers[-1].recv(1) == b""
    assert harness.request(peers[0], op="status")["ok"]


def test_plan_with_cgroup_of_another_group_is_refused_before_storing(harness: IpcHarness) -> None:
    entry = {"kind": "cgroup", "path": "/cg/hasys.demo-n1/groups/db/x", "resource": "x"}
    reply = harness.request(harness.connect_agent(), op="plan", group="web", epoch=1, version=1, entries=[entry])
    assert reply["error"] == english(
        "guard.cgroup_outside", path="/cg/hasys.demo-n1/groups/db/x", expected="/cg/hasys.demo-n1/groups/web/"
    )
    assert harness.guard_harness.state_file.saved.plans == {}


@pytest.mark.parametrize(
    ("path", "accepted"),
    [
        ("system.slice/web.service", True),
        ("a.slice/a-b.slice/_memory.service", True),
        ("system.slice/system-my\\x2dapp.slice/my-app@1.service", True),
        ("web.service", True),
        ("system.slice/hasys-demo-n1-guard.service", False),
        ("system.slice", False),
        ("hasys.demo-n1/agent/x.service", False),
        ("system.slice/../init.scope/x.service", False),
    ],
)
def test_only_service_cgroups_of_systemd_are_accepted_in_plans(harness: IpcHarness, path: str, accepted: bool) -> None:
    entry = {"kind": "cgroup", "path": f"/cg/{path}", "resource": "x"}
    assert (
        harness.request(harness.connect_agent(), op="plan", group="web", epoch=1, version=1, entries=[entry])["ok"]
        is accepted
    )


def test_blocked_release_names_its_blockers(harness: IpcHarness) -> None:
    sock = harness.connect_agent()
    entry = {"kind": "address", "interface": "eth0", "address": "10.0.0.5/24", "resource": "ip"}
    assert harness.request(sock, op="plan", group="web", epoch=1, version=1, entries=[entry])["state"] == "pending"
    harness.guard_harness.machine.existing.add("10.0.0.5")
    reply = harness.request(sock, op="release", group="web", epoch=1)
    assert (reply["code"], reply["error"]) == ("blocked", "ip: address 10.0.0.5 is still on eth0")


def test_hello_returns_plans_and_permits_to_new_agent(harness: IpcHarness) -> None:
    sock = harness.connect_agent()
    harness.guard_harness.grant(web=(1, 1))
    assert harness.request(sock, op="plan", group="web", epoch=1, version=1, entries=[])["state"] == "permitted"
    reply = harness.request(harness.connect(), op="hello", pid=os.getpid(), cgroup="")
    assert reply["permitted"] == [["web", 1]]
    assert reply["plans"] == [{"group": "web", "epoch": 1, "version": 1, "entries": []}]
    assert reply["lease"]["valid"] is True
