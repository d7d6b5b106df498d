"""Tests for the requests that modules send to a cloud.

Stubs replace the Azure CLI and the OCF agents, record calls and contact nothing. tests/e2e/modules/test_ocf_modules.py
runs the real agents.
"""

import json
import os
import subprocess
import sys
from collections.abc import Callable, Sequence
from pathlib import Path

import pytest

from hasys.modules.builtin import find_shared_part

FILES = find_shared_part("cloud").files  # type: ignore[union-attr]
STUB_CLI = f"""#!{sys.executable}
import json, pathlib, sys
directory = pathlib.Path(__file__).parent
with (directory / "calls").open("a") as calls:
    calls.write(json.dumps([pathlib.Path(__file__).name, *sys.argv[1:]]) + chr(10))
responses = json.loads((directory / "responses").read_text())
for args, response in responses.items():
    if set(args.split()) <= set(sys.argv[1:]):
        if response is None:
            sys.exit("ERROR: it is gone")
        print(json.dumps(response))
"""
MoveAddress = Callable[..., tuple[int, str, list[list[str]]]]


@pytest.fixture
def move_address(tmp_path: Path) -> MoveAddress:
    """Return a function that moves an address to n2 and returns the exit status, stderr and the cloud CLI calls."""
    (tmp_path / "az").write_text(STUB_CLI)
    (tmp_path / "az").chmod(0o755)

    def run(arguments: Sequence[str], responses: object = None) -> tuple[int, str, list[list[str]]]:
        (tmp_path / "responses").write_text(json.dumps(responses or {}))
        environment = {"PATH": str(tmp_path), "HASYS_NODE": "n2", "HASYS_GROUP": "db"}
        command = [sys.executable, "-c", FILES["scripts/azure_address.py"], *arguments]
        process = subprocess.run(command, capture_output=True, text=True, check=False, env=environment)
        call_log = tmp_path / "calls"
        lines = call_log.read_text().splitlines() if call_log.exists() else []
        return process.returncode, process.stderr.strip(), [json.loads(line) for line in lines]

    return run


def run_with_stub_agent(root: Path, cloud: str, agent: str, *arguments: str) -> list[str]:
    """Return the action and parameters of each call of an agent that fails if its host list has "gone"."""
    path = root / "resource.d/heartbeat" / agent
    path.parent.mkdir(parents=True)
    path.write_text(
        '#!/bin/sh\necho "$1" $(env | sed -n s/^OCF_RESKEY_//p | sort)\n! echo "$OCF_RESKEY_hostlist" | grep -q gone\n'
    )
    path.chmod(0o755)
    command = ["dash", "-c", FILES[f"scripts/{cloud}_address.sh"], agent, *arguments]
    return subprocess.check_output(command, text=True, env={"PATH": os.defpath, "OCF_ROOT": str(root)}).splitlines()


def test_aws_agent_gets_the_address_without_its_prefix(tmp_path: Path) -> None:
    calls = run_with_stub_agent(tmp_path, "aws", "awsvip", "10.0.0.9/24")
    assert calls == ["start awscli=aws secondary_private_ip=10.0.0.9"]


@pytest.mark.parametrize(
    ("servers", "host_lists"),
    [
        ("n1=zone-b/one, n2=zone-c/two", [" hostlist=one two"]),
        ("n1=zone-b/gone,n2=zone-c/two", [" hostlist=gone two", ""]),
        ("auto", [""]),
    ],
)
def test_google_agent_searches_the_project_only_if_it_must(tmp_path: Path, servers: str, host_lists: list[str]) -> None:
    calls = run_with_stub_agent(tmp_path, "google", "gcp-vpc-move-vip", "10.0.0.9/24", servers)
    assert calls == [f"start alias_ip=10.0.0.9/32{hosts}" for hosts in host_lists]


def test_azure_removes_address_from_other_interface_first(move_address: MoveAddress) -> None:
    status, _, calls = move_address(["10.0.0.9/24", "n1=shop/nic-1,n2=shop/nic-2"])
    assert status == 0
    assert [(args[4], args[8]) for args in calls] == [("delete", "nic-1"), ("create", "nic-2")]
    assert calls[-1][-4:] == ["--name", "hasys-db", "--private-ip-address", "10.0.0.9"]


def test_deleted_server_does_not_block_move(move_address: MoveAddress) -> None:
    status, _, calls = move_address(["10.0.0.9/24", "n1=shop/nic-1,n2=shop/nic-2"], {"delete": None})
    assert (status, calls[-1][4]) == (0, "create")


def test_cloud_error_is_reported_verbatim(move_address: MoveAddress) -> None:
    assert move_address(["10.0.0.9/24", "n2=shop/nic-2"], {"create": None})[:2] == (1, "az: ERROR: it is gone")


@pytest.mark.parametrize("servers", ["n1=shop/nic-1", "n1=nic-1,n2=nic-2", "auto"])
def test_invalid_server_list_is_refused_before_any_request(move_address: MoveAddress, servers: str) -> None:
    status, stderr, calls = move_address(["10.0.0.9/24", servers])
    assert (status, calls) == (1, [])
    assert "hasys module upgrade db --set cloud-servers=n2=" in stderr


def test_azure_survives_output_in_euc_kr(move_address: MoveAddress, tmp_path: Path) -> None:
    (tmp_path / "az").write_text(f"{STUB_CLI}sys.stderr.buffer.write({'경고'.encode('euc-kr')!r})\n")
    status, _, calls = move_address(["10.0.0.9/24", "n1=shop/nic-1,n2=shop/nic-2"])
    assert (status, calls[-1][4]) == (0, "create")
