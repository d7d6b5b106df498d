"""Test fencing in levels, with the lab's power switch and with agents of Debian's package against files."""

import re
import shutil
from collections.abc import Iterator
from itertools import count
from pathlib import Path
from types import SimpleNamespace

import pytest

from hasys.api.schema import fence_levels
from hasys.api.schema.node_fencing import explain_missing_fencing
from hasys.api.schema.protobuf_time_conversion import duration
from hasys.lab.powerswitch import PowerSwitch
from hasys.node.doctor import fence_devices
from hasys.node.doctor.fence_devices import check_fencings
from hasys.node.doctor.host_checks import GOOD, WARN
from hasys.resources.fence_agent import FenceFailed
from hasys.resources.fence_sequence import fence
from hasys.v1 import objects_pb2 as pb
from hasys.workflows.manifests.warnings import find_warnings
from tests.proofs import proves
from tests.support.messages import has_message

pytestmark = [pytest.mark.anyio, proves("K4")]


@pytest.fixture
def anyio_backend() -> str:
    return "asyncio"


@pytest.fixture(autouse=True)
def no_delays(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(fence_levels, "RETRY_SECONDS", 0.0)
    monkeypatch.setattr(fence_levels, "POWER_OFF_SECONDS", 0.0)


class Rack:
    """The outlets of one power switch. Those in ``stuck`` ignore it."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.on = {"a": True, "b": True, "bmc": True}
        self.stuck: set[str] = set()
        self.switch = PowerSwitch(directory, self._power, self.on.__getitem__, "open-sesame")

    def _power(self, plug: str, on: bool) -> None:
        if plug not in self.stuck:
            self.on[plug] = on

    def device(self, plug: str, password: str = "open-sesame") -> pb.FencingDevice:
        secret = self.directory / f"{plug}.secret"
        secret.write_text(f"password={password}\n")
        secret.chmod(0o600)
        return pb.FencingDevice(agent=str(self.switch.agent), options={"plug": plug}, secret_file=str(secret))

    def script(self, name: str, actions: str, body: str = "") -> pb.FencingDevice:
        """Return a device whose agent advertises ``actions``, and logs every other action before it runs ``body``."""
        agent, listed = self.directory / name, "".join(f'<action name="{action}"/>' for action in actions.split())
        agent.write_text(f"""#!/bin/sh
action=$(sed -n 's/^action=//p')
[ "$action" = metadata ] && echo '{listed}' && exit
echo "$action" >>{agent}.log
[ "$action" = status ] && exit 2
{body or "true"}
""")
        agent.chmod(0o755)
        return pb.FencingDevice(agent=str(agent))

    def actions(self, name: str) -> list[str]:
        return (self.directory / f"{name}.log").read_text().split()

    def switched(self) -> str:
        return ", ".join(f"{action} {plug}" for action, plug in self.switch.asked if action != "status")


@pytest.fixture
def rack(tmp_path: Path) -> Iterator[Rack]:
    rack = Rack(tmp_path)
    with rack.switch:
        yield rack


def levels(*devices: list[pb.FencingDevice], off: bool = False) -> pb.FencingSpec:
    action = pb.FencingSpec.Off if off else pb.FencingSpec.Reboot
    return pb.FencingSpec(levels=[pb.FencingLevel(devices=level) for level in devices], action=action)


async def test_later_levels_are_not_used_after_a_success(rack: Rack) -> None:
    summary = await fence(levels([rack.device("bmc")], [rack.device("a"), rack.device("b")]))
    assert rack.switched() == "reboot bmc"
    assert summary.startswith("level 1 ")


async def test_all_power_supplies_are_off_before_any_is_on(rack: Rack) -> None:
    summary = await fence(levels([rack.device("bmc", "swordfish")], [rack.device("a"), rack.device("b")]))
    assert rack.switch.asked == [(action, plug) for action in ("off", "status", "on") for plug in "ab"]
    assert re.fullmatch(r"level 2 .*: off, on .*; failed before: level 1, device 1 .* with \*\*\*", summary)


async def test_action_off_leaves_all_devices_off(rack: Rack) -> None:
    await fence(levels([rack.device("a"), rack.device("b")], off=True))
    assert rack.switched() == "off a, off b"


async def test_level_with_a_live_power_supply_fails_and_restores_the_power(rack: Rack) -> None:
    rack.stuck.add("b")
    summary = await fence(levels([rack.device("a"), rack.device("b")], [rack.device("bmc")]))
    assert rack.switched() == "off a, off b, on a, on b, reboot bmc"
    assert re.search(r"level 1, device 2 .* the power is still on", summary)


@pytest.mark.parametrize(("agent", "error"), [("fence_of_nobody", "not installed"), ("/no/fence", "not executable")])
async def test_nothing_of_a_level_is_switched_if_one_agent_is_missing(rack: Rack, agent: str, error: str) -> None:
    with pytest.raises(FenceFailed, match=rf"level 1, device 2 \({agent}\): .* {error}"):
        await fence(levels([rack.device("a"), pb.FencingDevice(agent=agent)]))
    assert rack.switched() == ""


async def test_each_round_tries_every_level_once(rack: Rack) -> None:
    order = rack.directory / "order"
    first, second = (rack.script(name, "reboot", f"echo {name} >>{order}; exit 1") for name in ("one", "two"))
    with pytest.raises(FenceFailed, match=r"level 1, device 1 .*; level 2, device 1 .* \(3 attempts\)"):
        await fence(levels([first], [second]))
    assert order.read_text().split() == ["one", "two"] * 3


async def test_node_is_fenced_although_a_device_does_not_come_back_on(rack: Rack) -> None:
    summary = await fence(levels([rack.script("pdu", "off on reboot", '[ "$action" != on ]'), rack.device("b")]))
    assert rack.actions("pdu") == ["off", "status", "on", "on"]
    assert rack.on["b"]
    assert re.search(r"level 1, device 1 .* on: exit status 1", summary)


async def test_fabric_device_is_never_switched_on(rack: Rack) -> None:
    summary = await fence(levels([rack.script("san1", "off on"), rack.script("san2", "off on")]))
    assert rack.actions("san1") == rack.actions("san2") == ["off", "status"]
    assert summary.count("stays off") == 2
    await fence(levels([rack.script("kdump", "off")]))
    assert rack.actions("kdump") == ["off", "status"]


async def test_device_that_hangs_costs_its_own_timeout(rack: Rack) -> None:
    hung = rack.script("hung", "reboot", "exec sleep 1000")
    hung.timeout.CopyFrom(duration(0.2))
    assert "timed out after 0.2 s" in await fence(levels([hung], [rack.device("a")]))


def test_leader_waits_for_all_levels() -> None:
    device = pb.FencingDevice(agent="fence_apc", timeout=duration(10))
    assert fence_levels.max_fence_seconds(pb.FencingSpec(agent="fence_apc")) == 6 * 60
    assert fence_levels.max_fence_seconds(levels([pb.FencingDevice()], [device, device])) == 3 * (3 * 60 + 5 * 20)


async def test_doctor_queries_every_device_and_switches_none(rack: Rack) -> None:
    rack.on["b"] = False
    spec = levels([rack.device("bmc", "swordfish")], [rack.device("a"), rack.device("b")], [rack.script("k", "off")])
    spec.wait.CopyFrom(duration(60))
    fencings = [pb.Fencing(metadata=pb.Metadata(name="n1"), spec=spec)]
    assert await check_fencings(fencings, "n1") == []
    findings = await check_fencings(fencings, "n2")
    assert [finding.state for finding in findings] == [WARN, GOOD, WARN, GOOD, WARN]
    assert "swordfish" not in str(findings)
    assert (rack.switched(), rack.actions("k")) == ("", ["monitor"])


@pytest.mark.parametrize(("timeout", "state"), [(None, WARN), (120, GOOD)])
async def test_doctor_warns_of_a_device_that_is_too_slow_for_its_timeout(
    rack: Rack, monkeypatch: pytest.MonkeyPatch, timeout: float | None, state: str
) -> None:
    monkeypatch.setattr(fence_devices, "time", SimpleNamespace(monotonic=count(0, 13).__next__))
    spec = levels([rack.device("a")])
    if timeout:
        spec.timeout.CopyFrom(duration(timeout))
    (finding,) = await check_fencings([pb.Fencing(metadata=pb.Metadata(name="n1"), spec=spec)], "n2")
    assert finding.state == state
    assert state == GOOD or has_message(str(finding), "doctor.fence_device_slow")


async def test_real_agents_fall_back_from_a_dead_board_to_two_outlets(tmp_path: Path) -> None:
    """``fence_ipmilan`` gets a fake ``ipmitool``, and the device of ``fence_dummy`` is a file."""
    if not shutil.which("/usr/sbin/fence_dummy"):
        pytest.skip("/usr/sbin/fence_dummy is not there: apt-get install fence-agents")
    tool, outlets = tmp_path / "ipmitool", [tmp_path / "a", tmp_path / "b"]
    tool.write_text("#!/bin/sh\necho 'Unable to establish IPMI v2 / RMCP+ session' >&2\nexit 1\n")
    tool.chmod(0o755)
    for outlet in outlets:
        outlet.write_text("on")
    board = pb.FencingDevice(agent="fence_ipmilan", options={"ip": "127.0.0.1", "ipmitool_path": str(tool)})
    dummies = [pb.FencingDevice(agent="fence_dummy", options={"status_file": str(outlet)}) for outlet in outlets]
    summary = await fence(levels([board], dummies))
    assert re.match(r"level 2 \(fence_dummy \+ fence_dummy\): off, on \S+ s; failed before: level 1, device 1", summary)
    assert "DeprecationWarning" not in summary
    assert [outlet.read_text() for outlet in outlets] == ["on", "on"]


async def test_doctor_apply_and_status_warn_if_two_nodes_have_the_same_levels(rack: Rack) -> None:
    shared = pb.FencingSpec(levels=[pb.FencingLevel(devices=[rack.device(plug)]) for plug in "ab"])
    fencings = [pb.Fencing(metadata=pb.Metadata(name=name), spec=shared) for name in ("n1", "n2")]
    assert has_message(str(await check_fencings(fencings, "n1")), "fence_levels.shared")
    assert has_message(find_warnings(pb.Object(fencing=fencing) for fencing in fencings)[0], "fence_levels.shared")
    group = pb.Group(spec=pb.GroupSpec(nodes=[pb.GroupNode(name="n1"), pb.GroupNode(name="n2")]))
    stored = {fencing.metadata.name: pb.Object(fencing=fencing) for fencing in fencings}
    warning = explain_missing_fencing(pb.SystemdUnit(), group, lambda ref: stored[ref.name])
    assert has_message(warning, "fence_levels.shared")


def test_levels_whose_secret_files_name_the_machine_may_look_the_same() -> None:
    devices = [pb.FencingDevice(agent=agent, secret_file=f"/etc/{agent}") for agent in ("fence_ipmilan", "fence_apc")]
    shared = pb.FencingSpec(levels=[pb.FencingLevel(devices=[device]) for device in devices])
    other = pb.Fencing(metadata=pb.Metadata(name="n1"), spec=shared)
    assert fence_levels.explain_shared_levels("n2", shared, [other]) == ""


def single_board(node: str, ip: str = "bmc", wait: int = 86400, runners: tuple[str, ...] = ()) -> pb.Fencing:
    """Return a Fencing as version 0.3.0 imported it from a management board that lists several nodes."""
    spec = pb.FencingSpec(agent="fence_ipmilan", options={"ip": ip}, secret_file="/etc/board", nodes=runners)
    spec.wait.FromSeconds(wait)
    return pb.Fencing(metadata=pb.Metadata(name=node), spec=spec)


@pytest.mark.parametrize(
    ("target", "other", "is_refused"),
    [
        (single_board("n2"), single_board("n1"), True),
        (single_board("n2", runners=("n3",)), single_board("n1"), True),
        (single_board("n2", runners=("n1",)), single_board("n1", runners=("n2",)), False),
        (single_board("n2", ip="other"), single_board("n1"), False),
        (single_board("n2", wait=60), single_board("n1", wait=60), False),
    ],
)
def test_single_imported_device_of_two_nodes_is_refused(
    target: pb.Fencing, other: pb.Fencing, is_refused: bool
) -> None:
    assert bool(fence_levels.explain_shared_levels("n2", target.spec, [target, other])) == is_refused
    group = pb.Group(spec=pb.GroupSpec(nodes=[pb.GroupNode(name="n1"), pb.GroupNode(name="n2")]))
    stored = {"n1": pb.Object(fencing=other), "n2": pb.Object(fencing=target)}
    warning = explain_missing_fencing(pb.SystemdUnit(), group, lambda ref: stored[ref.name])
    assert has_message(warning, "fence_levels.shared") == is_refused
