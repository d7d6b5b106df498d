"""Tests for ``--client``, with real commands and a server on the loopback interface."""

import shlex
import socket
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from hasys.comparison.machine import Machine
from hasys.features.protect.steps.proof.activity import ActivityMeter
from hasys.features.protect.steps.proof.client_request import MAX_COMMAND_CHARS, examine_client, find_client_files
from hasys.features.protect.steps.proof.monitor import build_monitor
from hasys.features.protect.steps.proof.request_choice import ProofRequest
from hasys.model.errors import Refused
from hasys.v1 import objects_pb2 as pb
from tests.integration.comparison.machines import Node
from tests.support.messages import has_message

IDLE = ActivityMeter({"broker.service": list})


@pytest.fixture
def client() -> Iterator[str]:
    with socket.create_server(("127.0.0.1", 0), backlog=32) as server:
        code = f"import socket, sys; socket.create_connection((sys.argv[1], {server.getsockname()[1]}))"
        yield f"{shlex.join([sys.executable, '-ISc', code])} $HASYS_ADDRESS"


@pytest.fixture
def programs(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Stand-ins for the programs that need root. The server is out of reach because the address changes."""
    for name, script in (("unshare", 'shift; ISOLATED=1 HASYS_ADDRESS=127.0.0.2 exec "$@"'), ("ip", "")):
        (tmp_path / name).write_text(f"#!/bin/sh\n{script}\n")
        (tmp_path / name).chmod(0o755)
    monkeypatch.setattr("hasys.features.protect.steps.proof.client_request._PATH", f"{tmp_path}:/usr/bin:/bin")
    return tmp_path


def test_client_that_needs_the_server_reaches_its_unit(client: str, programs: Path) -> None:
    request = examine_client(client, "127.0.0.1", IDLE, "broker.service")
    assert (request.command, request.url, request.reaches) == (client, "", ("broker.service",))


@pytest.mark.parametrize(
    ("command", "code"),
    [
        ("echo access denied >&2; exit 3", "proof.client_fails"),
        ("no-such-client", "proof.client_fails"),
        ("true\0", "proof.client_invalid"),
        ("#" * (MAX_COMMAND_CHARS + 1), "proof.client_invalid"),
    ],
    ids=["fails", "missing", "binary", "long"],
)
def test_unusable_command_is_refused(command: str, code: str) -> None:
    with pytest.raises(Refused) as caught:
        examine_client(command, "127.0.0.1", IDLE, "broker.service")
    assert has_message(caught.value.args[0], code)


def assert_proves_nothing(command: str) -> None:
    with pytest.raises(Refused) as caught:
        examine_client(command, "127.0.0.1", IDLE, "broker.service")
    assert has_message(caught.value.args[0], "proof.client_proves_nothing")


def test_client_that_ignores_errors_is_refused(client: str, programs: Path) -> None:
    assert_proves_nothing(f"{client}; true")


def test_client_of_a_fixed_address_is_refused(client: str, programs: Path) -> None:
    assert_proves_nothing(f'[ -z "$ISOLATED" ] && {client.replace("$HASYS_ADDRESS", "127.0.0.1")}')


@pytest.mark.parametrize("broken", ["unshare", "ip"])
def test_failure_to_isolate_the_client_shows_nothing(programs: Path, broken: str) -> None:
    (programs / broken).write_text("#!/bin/sh\nexit 1\n")
    assert_proves_nothing("true $HASYS_ADDRESS")


def test_command_that_needs_only_the_address_is_refused(client: str) -> None:
    assert_proves_nothing(client.replace("create_connection", "socket(type=socket.SOCK_DGRAM).connect"))


def test_monitor_gives_the_client_an_address() -> None:
    request = ProofRequest("", 0, "", ("broker.service",), is_static=False, command="client $HASYS_ADDRESS")
    address = pb.Object(virtual_ip={"spec": {"address": "192.0.2.120/24"}})
    spec = build_monitor("plant", [address], request, automatic=True).spec
    assert (list(spec.script.command), spec.at_virtual_ip) == (["sh", "-c", request.command], True)
    assert list(spec.proof.reaches) == ["broker.service"]
    spec = build_monitor("plant", [], request, automatic=True).spec
    assert (dict(spec.script.env), spec.at_virtual_ip) == ({"HASYS_ADDRESS": "127.0.0.1"}, False)


def test_standby_gets_only_the_files_that_the_comparison_keeps_equal(tmp_path: Path) -> None:
    node = Node(tmp_path, "n1", "192.0.2.11")
    node.write("/usr/bin/client", "", 0o755)
    for path in ("/etc/probe.auth", "/root/probe.auth", "/etc/hostname"):
        node.write(path, "text")
    command = "timeout 5 client -A /etc/probe.auth -A /root/probe.auth /etc/missing --put /etc/hostname >/dev/null"
    files = find_client_files(command, Machine(str(node.root)))
    assert files == (["/usr/bin/client", "/etc/probe.auth"], ["/root/probe.auth"])
