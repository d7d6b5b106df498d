"""Tests for the requests that modules send to a cloud.

Stubs replace the cloud CLIs, record calls and contact nothing.
"""

from __future__ import annotations

import json
import subprocess
import sys
from collections.abc import Callable, Sequence
from pathlib import Path

import pytest

from hasys.modules.builtin import find_shared_part

SCRIPT = find_shared_part("cloud").files["scripts/cloud_address.py"]  # type: ignore[union-attr]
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
    for name in ("aws", "gcloud", "az"):
        (tmp_path / name).write_text(STUB_CLI)
        (tmp_path / name).chmod(0o755)

    def run(arguments: Sequence[str], responses: object = None) -> tuple[int, str, list[list[str]]]:
        (tmp_path / "responses").write_text(json.dumps(responses or {}))
        environment = {"PATH": str(tmp_path), "HASYS_NODE": "n2", "HASYS_GROUP": "db"}
        command = [sys.executable, "-c", SCRIPT, *arguments]
        process = subprocess.run(command, capture_output=True, text=True, check=False, env=environment)
        call_log = tmp_path / "calls"
        lines = call_log.read_text().splitlines() if call_log.exists() else []
        return process.returncode, process.stderr.strip(), [json.loads(line) for line in lines]

    return run


def test_aws_moves_address_in_one_request(move_address: MoveAddress) -> None:
    status, _, calls = move_address(["aws", "10.0.0.9/24", "n1=eni-1,n2=eni-2"])
    request = "aws ec2 assign-private-ip-addresses --allow-reassignment --network-interface-id eni-2"
    assert (status, calls) == (0, [[*request.split(), "--private-ip-addresses", "10.0.0.9"]])


def test_google_keeps_other_aliases_of_both_instances(move_address: MoveAddress) -> None:
    other = {"ipCidrRange": "172.16.0.1/32", "subnetworkRangeName": "r1"}
    responses = {
        "describe one": {"networkInterfaces": [{"aliasIpRanges": [other, {"ipCidrRange": "10.0.0.9/32"}]}]},
        "describe two": {"networkInterfaces": [{"aliasIpRanges": [{"ipCidrRange": "10.0.0.8/32"}]}]},
    }
    status, _, calls = move_address(["google", "10.0.0.9/24", "n1=zone-b/one, n2=zone-c/two"], responses)
    updates = [args[-3:] for args in calls if "update" in args]
    assert status == 0
    assert updates == [
        ["one", "--zone=zone-b", "--aliases=r1:172.16.0.1/32"],
        ["two", "--zone=zone-c", "--aliases=10.0.0.8/32;10.0.0.9/32"],
    ]


def test_azure_removes_address_from_other_interface_first(move_address: MoveAddress) -> None:
    status, _, calls = move_address(["azure", "10.0.0.9/24", "n1=shop/nic-1,n2=shop/nic-2"])
    assert status == 0
    assert [(args[4], args[8]) for args in calls] == [("delete", "nic-1"), ("create", "nic-2")]
    assert calls[-1][-4:] == ["--name", "hasys-db", "--private-ip-address", "10.0.0.9"]


def test_deleted_server_does_not_block_move(move_address: MoveAddress) -> None:
    status, _, calls = move_address(["azure", "10.0.0.9/24", "n1=shop/nic-1,n2=shop/nic-2"], {"delete": None})
    assert (status, calls[-1][4]) == (0, "create")


def test_cloud_error_is_reported_verbatim(move_address: MoveAddress) -> None:
    assert move_address(["aws", "10.0.0.9/24", "n1=eni-1,n2=eni-2"], {"ec2": None})[:2] == (1, "aws: ERROR: it is gone")


@pytest.mark.parametrize(("cloud", "servers"), [("aws", "n1=eni-1"), ("azure", "n1=nic-1,n2=nic-2"), ("google", "x")])
def test_invalid_server_list_is_refused_before_any_request(move_address: MoveAddress, cloud: str, servers: str) -> None:
    status, stderr, calls = move_address([cloud, "10.0.0.9/24", servers])
    assert (status, calls) == (1, [])
    assert "hasys module upgrade db --set cloud-servers=n2=" in stderr
