"""Test running fence agents: their input, which results are trusted, and that secrets stay hidden.

The tests use the lab's power switch and, where it is installed, the agents of Debian's package.
"""

import re
import shutil
import signal
import subprocess
import xml.etree.ElementTree as ET
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import anyio
import pytest

from hasys.lab.powerswitch import PowerSwitch
from hasys.resources import fence_agent
from hasys.resources.fence_agent import FenceFailed, fence
from hasys.util import commands
from hasys.v1 import objects_pb2 as pb
from tests.support.messages import english, pattern

pytestmark = pytest.mark.anyio


@pytest.fixture
def anyio_backend() -> str:
    return "asyncio"


@pytest.fixture(autouse=True)
def no_retry_delay(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(fence_agent, "RETRY_SECONDS", 0.0)


class Rack:
    """Power outlets that are on or off. While ``stuck`` is set, switching has no effect."""

    def __init__(self) -> None:
        self.on = {"n1": True}
        self.stuck = False

    def power(self, plug: str, on: bool) -> None:
        if not self.stuck:
            self.on[plug] = on


@pytest.fixture
def rack() -> Rack:
    return Rack()


@pytest.fixture
def switch(tmp_path: Path, rack: Rack) -> Iterator[PowerSwitch]:
    with PowerSwitch(tmp_path, rack.power, lambda plug: rack.on[plug], "open-sesame") as power_switch:
        yield power_switch


@pytest.fixture
def secret(tmp_path: Path) -> Path:
    file = tmp_path / "n1.secret"
    file.write_text("# of the power switch\npassword=open-sesame\n")
    file.chmod(0o600)
    return file


def make_world_readable(file: Path) -> None:
    file.chmod(0o644)


def rewrite(file: Path, text: str) -> None:
    file.write_text(text)


def make_spec(switch: PowerSwitch, secret: Path, **fields: object) -> pb.FencingSpec:
    return pb.FencingSpec(agent=str(switch.agent), options={"plug": "n1"}, secret_file=str(secret), **fields)  # type: ignore[arg-type]


async def test_reboot_is_one_action_and_is_trusted(switch: PowerSwitch, secret: Path, rack: Rack) -> None:
    summary = await fence(make_spec(switch, secret))
    assert switch.asked == [("reboot", "n1")]
    assert re.search(r": reboot \d+\.\d s$", summary)
    assert rack.on["n1"]


async def test_off_is_verified_by_status(switch: PowerSwitch, secret: Path, rack: Rack) -> None:
    summary = await fence(make_spec(switch, secret, action=pb.FencingSpec.Off))
    assert switch.asked == [("off", "n1"), ("status", "n1")]
    assert re.search(r": off \d+\.\d s, status \d+\.\d s$", summary)
    assert not rack.on["n1"]


async def test_fence_fails_when_agent_reports_success_but_power_is_on(
    switch: PowerSwitch, secret: Path, rack: Rack
) -> None:
    rack.stuck = True
    with pytest.raises(FenceFailed, match=pattern("fence_agent.power_still_on")):
        await fence(make_spec(switch, secret, action=pb.FencingSpec.Off))


async def test_failure_is_retried_and_reported_without_secret(switch: PowerSwitch, tmp_path: Path) -> None:
    wrong = tmp_path / "wrong"
    wrong.write_text("password=swordfish\n")
    wrong.chmod(0o600)
    with pytest.raises(
        FenceFailed,
        match=pattern(
            "fence_agent.attempts_exhausted",
            error=re.compile(pattern("fence_agent.action_failed", status=1) + r": login .* with \*\*\*"),
            count=3,
        ),
    ):
        await fence(make_spec(switch, wrong))


async def test_world_readable_secret_file_is_refused(switch: PowerSwitch, secret: Path) -> None:
    make_world_readable(secret)
    with pytest.raises(FenceFailed, match=pattern("private_file.accessible")):
        await fence(make_spec(switch, secret))
    assert switch.asked == []


@pytest.mark.parametrize("line", ["password", "action=on"])
async def test_invalid_line_in_secret_file_is_reported(switch: PowerSwitch, secret: Path, line: str) -> None:
    rewrite(secret, f"login=x\n{line}\n")
    with pytest.raises(FenceFailed, match=pattern("fence_agent.invalid_secret_line", line=2)):
        await fence(make_spec(switch, secret))


@pytest.fixture
def long_kill_timeout(monkeypatch: pytest.MonkeyPatch) -> None:
    """On a busy machine, a killed process may linger for a while without being hung in the kernel."""
    monkeypatch.setattr(commands, "KILL_TIMEOUT_SECONDS", 30.0)


@pytest.mark.usefixtures("long_kill_timeout")
async def test_hung_agent_is_killed(tmp_path: Path) -> None:
    agent = tmp_path / "fence_hung"
    agent.write_text("#!/bin/sh\nexec sleep 1000\n")
    agent.chmod(0o755)
    result = await fence_agent.run_agent(str(agent), {"action": "off"}, 0.05)
    assert (result.code, result.output) == (124, english("fence_agent.timeout", seconds="0.05"))


@pytest.mark.usefixtures("long_kill_timeout")
async def test_agent_that_times_out_while_starting_is_reaped(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Otherwise its exit status is never collected and it remains a zombie."""
    started: list[subprocess.Popen[bytes]] = []
    original_init = subprocess.Popen.__init__

    def recording_init(process: subprocess.Popen[bytes], *args: Any, **kwargs: Any) -> None:
        original_init(process, *args, **kwargs)
        started.append(process)

    monkeypatch.setattr(subprocess.Popen, "__init__", recording_init)
    agent = tmp_path / "fence_slow"
    agent.write_text("#!/bin/sh\nexec sleep 1000\n")
    agent.chmod(0o755)
    assert (await fence_agent.run_agent(str(agent), {"action": "off"}, 0)).code == 124
    assert [process.returncode for process in started] == [-signal.SIGKILL]


async def test_agent_that_exits_before_reading_options_fails_cleanly(tmp_path: Path) -> None:
    """An agent whose libraries are missing behaves this way. The options are larger than a pipe's buffer."""
    agent = tmp_path / "fence_broken"
    agent.write_text("#!/bin/sh\necho No module named fencing\nexit 1\n")
    agent.chmod(0o755)
    result = await fence_agent.run_agent(str(agent), {"action": "off", "more": "x" * 200_000}, 5.0)
    assert (result.code, result.output) == (1, "No module named fencing")


async def test_missing_agent_is_reported(tmp_path: Path) -> None:
    with pytest.raises(FenceFailed, match=pattern("fence_agent.not_installed", agent="fence_of_nobody")):
        await fence(pb.FencingSpec(agent="fence_of_nobody"))
    with pytest.raises(FenceFailed, match="No such file"):
        await fence(pb.FencingSpec(agent=str(tmp_path / "gone")))


# ---------------------------------------------------------------- agents from Debian's package
def require_agent(agent: str) -> str:
    path = Path("/usr/sbin") / agent
    if not path.is_file():
        pytest.skip(f"{path} is not there: apt-get install fence-agents")
    return agent


async def test_real_agent_switches_its_device_off(tmp_path: Path) -> None:
    """``fence_dummy`` is the package's own test agent, whose device is a file."""
    device = tmp_path / "power"
    device.write_text("on")
    options = {"status_file": str(device), "type": "file"}
    summary = await fence(
        pb.FencingSpec(agent=require_agent("fence_dummy"), options=options, action=pb.FencingSpec.Off)
    )
    assert device.read_text() == "off"
    assert summary.startswith("fence_dummy: off ")
    assert (await fence_agent.run_agent("/usr/sbin/fence_dummy", {**options, "action": "status"}, 30)).code == 2


async def test_real_ipmi_agent_receives_secret_and_address(tmp_path: Path) -> None:
    """Run ``fence_ipmilan`` with a fake ``ipmitool`` that keeps the power state in a file."""
    power, tool = tmp_path / "power", tmp_path / "ipmitool"
    power.write_text("on")
    tool.write_text(f"""#!/bin/sh
echo "$@" >>{tmp_path}/calls
case "$*" in
  *"power status"*) echo "Chassis Power is $(cat {power})";;
  *"power off"*) echo off >{power};;
  *"power on"*) echo on >{power};;
esac
""")
    tool.chmod(0o755)
    secret = tmp_path / "secret"
    secret.write_text("password=swordfish\n")
    secret.chmod(0o600)
    options = {"ip": "192.0.2.11", "username": "hasys", "lanplus": "1", "ipmitool_path": str(tool), "power_wait": "0"}
    spec = pb.FencingSpec(
        agent=require_agent("fence_ipmilan"), options=options, secret_file=str(secret), action=pb.FencingSpec.Off
    )
    await fence(spec)
    assert power.read_text().strip() == "off"
    calls = (tmp_path / "calls").read_text()
    assert "-H 192.0.2.11" in calls
    assert "-U hasys" in calls


@pytest.mark.parametrize("agent", ["fence_dummy", "fence_ipmilan", "fence_virsh", "fence_apc", "fence_sbd"])
async def test_real_agents_advertise_the_actions_that_hasys_uses(agent: str) -> None:
    actions = await advertised_actions(f"/usr/sbin/{require_agent(agent)}")
    assert {"off", "reboot", "status"} <= actions


async def test_lab_agent_advertises_standard_actions(switch: PowerSwitch) -> None:
    assert {"on", "off", "reboot", "status", "monitor", "metadata"} <= await advertised_actions(str(switch.agent))


async def advertised_actions(program: str) -> set[str]:
    """Return the names of the actions in an agent's metadata."""
    assert shutil.which(program)
    result = await anyio.run_process([program], input=b"action=metadata\n")
    return {action.attrib["name"] for action in ET.fromstring(result.stdout).iter("action")}
