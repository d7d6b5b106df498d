"""Tests for ``--client``, with real commands and a server on the loopback interface."""

from __future__ import annotations

import shlex
import shutil
import socket
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from hasys.features.protect.steps.proof.activity import ActivityMeter
from hasys.features.protect.steps.proof.client_request import MAX_COMMAND_CHARS, examine_client, list_client_files
from hasys.features.protect.steps.proof.monitor import build_monitor
from hasys.features.protect.steps.proof.request_choice import ProofRequest
from hasys.model.errors import Refused
from hasys.v1 import objects_pb2 as pb
from tests.support.messages import has_message

IDLE = ActivityMeter({"broker.service": list})


@pytest.fixture
def client() -> Iterator[str]:
    with socket.create_server(("127.0.0.1", 0), backlog=32) as server:
        code = f"import socket, sys; socket.create_connection((sys.argv[1], {server.getsockname()[1]}))"
        yield f"{shlex.join([sys.executable, '-ISc', code])} $HASYS_ADDRESS"


def test_client_that_needs_the_server_reaches_its_unit(client: str) -> None:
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


def test_client_that_ignores_errors_is_refused(client: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (stand_in := tmp_path / "unshare").write_text('#!/bin/sh\nshift; exec "$@"\n')  # The real one needs root.
    stand_in.chmod(0o755)
    monkeypatch.setattr("hasys.features.protect.steps.proof.client_request._PATH", f"{tmp_path}:/usr/bin:/bin")
    with pytest.raises(Refused) as caught:
        examine_client(f"{client}; true", "127.0.0.1", IDLE, "broker.service")
    assert has_message(caught.value.args[0], "proof.client_proves_nothing")


def test_monitor_gives_the_client_an_address() -> None:
    request = ProofRequest("", 0, "", ("broker.service",), is_static=False, command="client $HASYS_ADDRESS")
    address = pb.Object(virtual_ip={"spec": {"address": "192.0.2.120/24"}})
    spec = build_monitor("plant", [address], request, automatic=True).spec
    assert (list(spec.script.command), spec.at_virtual_ip) == (["sh", "-c", request.command], True)
    assert list(spec.proof.reaches) == ["broker.service"]
    spec = build_monitor("plant", [], request, automatic=True).spec
    assert (dict(spec.script.env), spec.at_virtual_ip) == ({"HASYS_ADDRESS": "127.0.0.1"}, False)


def test_standby_needs_the_programs_and_files_of_the_command(tmp_path: Path) -> None:
    (secret := tmp_path / "probe.auth").touch()
    files = list_client_files(f"timeout 5 cat {secret} {tmp_path}/missing | grep sed")
    assert [Path(path).name for path in files] == ["cat", "grep", "probe.auth"]
    assert all(map(shutil.which, files[:2]))
