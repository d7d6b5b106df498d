"""Test how the kvm module's freeze and thaw scripts judge the replies of a guest's agent, with a stand-in for virsh."""

import base64
import json
import subprocess
from pathlib import Path

import pytest

from hasys.api.schema.manifest import load
from hasys.modules import templates
from hasys.modules.builtin import builtin_modules
from hasys.v1 import objects_pb2 as pb

VIRSH = r"""#!/bin/sh
request=$(printf %s "$5" | cut -d '"' -f 4) && request=${request##*-}
printf '%s\n' "$5" >>"$(dirname "$0")/calls"
reply=$(printenv "$request") && echo "{\"return\":$reply}" && exit
echo "error: ${error:-Guest agent is not responding}" >&2
exit 1
"""
LINUX = {"ping": "{}", "osinfo": '{"id":"debian"}'}


def render(directory: Path, **answers: str) -> pb.ApplicationSpec:
    values = {"domain": "erp", "folder": str(directory), "data": "directory", "write-mode": "WriteBack", "move": "live"}
    manifest = templates.render_manifest(builtin_modules()["kvm"], values | answers, "vm", ["a"])
    (spec,) = (item.application.spec for item in load([("kvm", manifest)]).objects if item.HasField("application"))
    return spec


@pytest.mark.parametrize("move", ["live", "restart"])
def test_only_a_guest_with_an_agent_is_frozen(tmp_path: Path, move: str) -> None:
    assert render(tmp_path, agent="yes", move=move).HasField("quiesce")
    assert not render(tmp_path, agent="no", move=move).HasField("quiesce")


@pytest.mark.parametrize(
    ("script", "environment", "status", "calls"),
    [
        ("freeze", LINUX | {"freeze": "2"}, 0, "ping osinfo freeze"),
        ("freeze", LINUX | {"freeze": "0"}, 1, "ping osinfo freeze"),
        ("freeze", LINUX, 1, "ping osinfo freeze"),
        ("freeze", {"ping": "{}", "freeze": "2"}, 1, "ping osinfo"),
        ("freeze", {}, 1, "ping"),
        ("thaw", {"HASYS_FROZEN": "1", "thaw": "2"}, 0, "thaw"),
        ("thaw", {"HASYS_FROZEN": "1", "thaw": "0"}, 1, "thaw"),
        ("thaw", {"HASYS_FROZEN": "1"}, 1, "thaw"),
        ("thaw", {"status": '"thawed"'}, 0, "status"),
        ("thaw", {"status": '"frozen"', "thaw": "0"}, 0, "status thaw"),
        ("thaw", {}, 1, "status"),
        ("thaw", {"error": "Command guest-fsfreeze-status has been disabled"}, 0, "status"),
    ],
)
def test_verdict(tmp_path: Path, script: str, environment: dict[str, str], status: int, calls: str) -> None:
    result, requests = run(tmp_path, script, environment)
    assert (result.returncode, [request["execute"].split("-")[-1] for request in requests]) == (status, calls.split())


@pytest.mark.parametrize(
    ("version", "value", "advice"),
    [
        ("8.0.0", "0x5", ""),
        ("10.1.2", "0x5", ""),
        ("109.1.0", "0x5", ""),
        ("109.1.0", "0x1", "set VssOption to 5"),  # The default, to which an update of the agent returns.
        ("109.1.0", "0x51", "set VssOption to 5"),
        ("109.1.0", "", "set VssOption to 5"),
        ("109.1.0", None, "set VssOption to 5"),  # guest-exec is blocked.
        ("7.2.0", "0x5", "update the guest's agent"),  # It ignores the value.
        ("105.0.2", "0x5", "update the guest's agent"),
    ],
)
def test_windows_is_frozen_only_for_a_copy_only_backup(tmp_path, version, value, advice) -> None:
    output = f"\r\nHKEY_LOCAL_MACHINE\r\n    VssOption    REG_DWORD    {value}\r\n" if value else "오류: 값이 없습니다."
    replies = {
        "ping": "{}",
        "osinfo": '{"name":"Microsoft Windows","id":"mswindows"}',
        "info": f'{{"version":"{version}"}}',
        "status": f'{{"exitcode":0,"out-data":"{base64.b64encode(output.encode("cp949")).decode()}","exited":true}}',
        "freeze": "2",
    }
    result, requests = run(tmp_path, "freeze", replies | ({} if value is None else {"exec": '{"pid":4120}'}))
    is_frozen = {"execute": "guest-fsfreeze-freeze"} in requests
    assert (result.returncode, is_frozen) == ((1, False) if advice else (0, True))
    assert advice in result.stdout
    if is_frozen:
        key = r"HKLM\SYSTEM\CurrentControlSet\Services\QEMU Guest Agent VSS Provider"
        assert requests[3]["arguments"]["arg"] == ["query", key, "/v", "VssOption"]
        assert requests[4]["arguments"] == {"pid": 4120}


def run(directory: Path, script: str, replies: dict[str, str]) -> tuple[subprocess.CompletedProcess[str], list[dict]]:
    """Run a script against an agent with these replies, and return the requests that it has sent."""
    (directory / "virsh").write_text(VIRSH)
    (directory / "virsh").chmod(0o755)
    command = list(getattr(render(directory, agent="yes").quiesce, script))
    environment = {"PATH": f"{directory}:/usr/bin:/bin", **replies}
    result = subprocess.run(command, env=environment, check=False, timeout=60, capture_output=True, text=True)
    return result, [json.loads(line) for line in (directory / "calls").read_text().splitlines()]
