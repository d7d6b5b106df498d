"""Tests for ``hasys data volume``: the plan for two nodes, the DRBD and systemd files, and the preflight checks."""

import json
import math
import re
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import click
import pytest

from hasys.cli.commands.volume import commands
from hasys.config import Member
from hasys.model import drbd_fencing, drbd_volume_config
from hasys.model.drbd_volume_config import VolumePlan
from hasys.model.errors import Refused
from hasys.node.volumes import data_import, provisioning, step_command
from hasys.node.volumes import host_drbd_inspection as volumes_host
from hasys.workflows.volumes.private_network import explain_shared, list_candidates
from tests.proofs import proves
from tests.support.cli.fixtures import Run
from tests.support.cli.samples import group_manifest
from tests.support.cli.simulated_cluster import SimulatedCluster
from tests.support.cli.simulated_volumes import PLAN, VolumeSteps, respond_ready, volume_manifest
from tests.support.messages import has_message, pattern

CREATE_ARGS = ("data", "volume", "create", "data", "-g", "db", "--mount", "/srv/db")


@proves("D1")
def test_create_uses_minor_and_port_that_are_free_on_both_nodes(hasys: Run, simulated: SimulatedCluster) -> None:
    nodes = VolumeSteps(simulated, respond_ready)
    result = hasys(*CREATE_ARGS, "--disk", "n1=/dev/sdb1", "--disk", "n2=/dev/vg0/data")
    assert result.exit_code == 0, result.output
    assert sorted(nodes.steps[:2]) == ["check n1", "check n2"]
    assert sorted(nodes.steps[2:4]) == ["make n1", "make n2"]
    assert nodes.steps[4:] == ["first n1"]
    volume = simulated.get("ReplicatedVolume", "data", "db")
    assert (volume.spec.drbd_resource, volume.spec.device, volume.spec.mount_point) == ("data", "/dev/drbd2", "/srv/db")
    assert [node.name for node in simulated.get("Group", "db").spec.nodes] == ["n1", "n2"]


def test_new_group_gets_the_two_nodes_of_one_site(hasys: Run, simulated: SimulatedCluster) -> None:
    VolumeSteps(simulated, respond_ready)
    simulated.add_member(Member("dr1", "Observer", ("192.0.2.5",), site="busan", copies=True))
    assert hasys(*CREATE_ARGS, "--disk", "/dev/sdb1").exit_code == 0
    assert [node.name for node in simulated.get("Group", "db").spec.nodes] == ["n1", "n2"]


def respond_with_networks(*networks: str, plans: list[VolumePlan]) -> Callable[..., Any]:
    """Answer as nodes whose interfaces without a default route are in these networks, such as ``10.0.0.{}/24``."""

    def respond(step: str, node: str, arguments: dict[str, Any]) -> Any:
        if step == "make":
            plans.append(drbd_volume_config.from_json(arguments["text"]))
        reply = respond_ready(step, node, arguments)
        return {**reply, "unrouted": [each.format(node[-1]) for each in networks]} if step == "check" else reply

    return respond


PRIVATE_ADDRESSES = ("--address", "n1=10.0.0.1", "--address", "n2=10.0.0.2")


@pytest.mark.parametrize(
    ("network", "code"), [("10.9.9.{}/24", "network_routed"), ("10.0.0.{}/32", "network_not_direct")]
)
def test_shared_network_is_refused_unless_it_is_allowed(
    hasys: Run, simulated: SimulatedCluster, network: str, code: str
) -> None:
    nodes = VolumeSteps(simulated, respond_with_networks(network, plans=[]))
    refusal = hasys(*CREATE_ARGS, "--disk", "/dev/sdb1", *PRIVATE_ADDRESSES)
    assert has_message(refusal.stderr, f"volume_workflow.{code}")
    assert sorted(nodes.steps) == ["check n1", "check n2"]
    assert hasys(*CREATE_ARGS, "--disk", "/dev/sdb1", *PRIVATE_ADDRESSES, "--allow-shared-network").exit_code == 0


def test_private_network_needs_no_permission(hasys: Run, simulated: SimulatedCluster) -> None:
    plans: list[VolumePlan] = []
    VolumeSteps(simulated, respond_with_networks("10.0.0.{}/24", plans=plans))
    assert has_message(hasys(*CREATE_ARGS, "--disk", "/dev/sdb1").stderr, "volume_workflow.network_routed")
    assert hasys(*CREATE_ARGS, "--disk", "/dev/sdb1", *PRIVATE_ADDRESSES).exit_code == 0
    assert [side.address for side in plans[0].sides] == ["10.0.0.1", "10.0.0.2"]


def test_network_with_a_virtual_ip_is_passed_over_for_the_next_one() -> None:
    known = {"n1": ["192.0.2.1", "fd00::1"], "n2": ["192.0.2.2", "fd00::2"]}
    unrouted = {node: [f"{first}/24", f"{second}/64"] for node, (first, second) in known.items()}
    first, second = (explain_shared(each, unrouted, ["192.0.2.50/32"]) for each in list_candidates(known, {}))
    assert has_message(first, "volume_workflow.network_has_clients", address="192.0.2.50")
    assert not second


def test_network_of_an_older_node_does_not_count_as_private() -> None:
    reason = explain_shared({"n1": "10.0.0.1", "n2": "10.0.0.2"}, {"n1": ["10.0.0.1/24"], "n2": None}, [])
    assert has_message(reason, "volume_workflow.network_unknown", node="n2")


def test_interface_with_a_default_route_is_not_listed(monkeypatch: pytest.MonkeyPatch) -> None:
    assert "127.0.0.1/8" in volumes_host.list_unrouted_addresses()
    monkeypatch.setattr(volumes_host, "read_gateways", lambda: {"lo": ("127.0.0.254",)})
    assert "127.0.0.1/8" not in volumes_host.list_unrouted_addresses()


def test_second_volume_can_be_created_in_same_group(hasys: Run, simulated: SimulatedCluster) -> None:
    for name, minors in (("data", []), ("logs", [0])):
        checked: dict[str, Any] = {"drbd": 8, "disk": f"/dev/{name}", "size": 1 << 30, "ports": [], "minors": minors}
        checked["unrouted"] = ["192.0.2.1/29", "192.0.2.2/29"]
        VolumeSteps(simulated, lambda _, node, __, response=checked: {**response, "host": node})
        args = ("--mount", f"/srv/{name}", "--disk", f"/dev/{name}")
        result = hasys("data", "volume", "create", name, "-g", "db", *args)
        assert result.exit_code == 0, result.output
    assert simulated.names("ReplicatedVolume") == ["data", "logs"]


def test_failed_checks_of_both_nodes_are_reported_and_nothing_is_changed(
    hasys: Run, simulated: SimulatedCluster
) -> None:
    nodes = VolumeSteps(simulated, lambda step, node, _: f"{step} fails there")
    result = hasys(*CREATE_ARGS, "--disk", "/dev/sdb1")
    assert result.exit_code == 1
    assert result.stderr.splitlines() == ["hasys: n1: check fails there", "n2: check fails there"]
    assert {step.split()[0] for step in nodes.steps} == {"check"}
    assert not simulated.names("ReplicatedVolume")


def test_interrupted_create_resumes_with_existing_plan(hasys: Run, simulated: SimulatedCluster) -> None:
    plans: list[VolumePlan] = []

    def respond(step: str, node: str, arguments: dict[str, Any]) -> dict[str, Any] | str:
        if step == "make":
            plans.append(drbd_volume_config.from_json(arguments["text"]))
        response = respond_ready(step, node, arguments)
        assert isinstance(response, dict)
        return {**response, "plan": PLAN.to_json()} if step == "check" and node == "n1" else response

    VolumeSteps(simulated, respond)
    other = hasys(*CREATE_ARGS[:3], "data", "-g", "new", "--mount", "/srv/db", "--disk", "/dev/sdc")
    first_conflict = pattern("volume_plan.other_disk", node="n1", path="/dev/sdb1")
    assert has_message(other.stderr, "volume_workflow.partly_created", conflicts=re.compile(f"{first_conflict}.*"))
    assert hasys(*CREATE_ARGS, "--disk", "n1=/dev/sdb1", "--disk", "n2=/dev/vg0/data").exit_code == 0
    assert plans == [PLAN, PLAN]


def test_interrupted_create_identifies_disk_by_stable_name(monkeypatch: pytest.MonkeyPatch) -> None:
    """Otherwise ``--disk /dev/sdb1`` would not match the disk in the plan."""
    monkeypatch.setattr(step_command, "stable_name", lambda path, _: f"/dev/disk/by-id/wwn-{path[-4:]}")
    monkeypatch.setattr("shutil.which", lambda name: f"/sbin/{name}")
    for name, response in {"drbd_version": 8, "minors_and_ports_in_use": ([], []), "read_plan": PLAN}.items():
        monkeypatch.setattr(volumes_host, name, lambda *_, response=response: response)
    response = step_command.check("data", "/dev/sdb1", 0, "ext4")
    assert (response["disk"], response["plan"]) == ("/dev/disk/by-id/wwn-sdb1", PLAN.to_json())


@pytest.mark.parametrize(
    ("args", "message"),
    [
        ([], pattern("cli_volume.disk_or_size")),
        (["--disk", "/dev/sdb", "--size", "10G"], pattern("cli_volume.disk_or_size")),
        (["--size", "10"], pattern("cli_volume.invalid_size")),
        (["--disk", "/dev/sdb", "--disk", "/dev/sdc"], pattern("cli_volume.invalid_per_node_option")),
        (["--disk", "/dev/sdb", "--address", "192.0.2.1"], pattern("cli_volume.address_per_node")),
        (["--disk", "/dev/sdb", "--reconnect", "1h"], pattern("cli_volume.invalid_reconnect")),
    ],
    ids=["neither", "disk-and-size", "size", "disk", "address", "reconnect"],
)
def test_invalid_options_are_refused_before_contacting_nodes(hasys: Run, args: list[str], message: str) -> None:
    result = hasys(*CREATE_ARGS, *args)
    assert (result.exit_code, bool(re.search(message, result.stderr))) == (2, True), result.stderr


def test_resource_file_embeds_plan_and_disables_automatic_drbd_decisions() -> None:
    for version in (8, 9):
        versioned_plan = replace(PLAN, drbd=version)
        text = drbd_volume_config.render_resource_file(versioned_plan)
        assert drbd_volume_config.from_resource_file(text) == versioned_plan
        assert text.count("disconnect;") == 4
        assert "address ipv6 [fd00::2]:7789;" in text
        assert ("auto-promote no;" in text) is (version == 9)
        assert re.search(("net" if version == 9 else "disk") + r" \{[^}]*fencing resource-and-stonith;", text)
        assert drbd_fencing.waits_for_hold(PLAN.minor, text, text)
        assert not drbd_fencing.waits_for_hold(PLAN.minor + 1, text, text)
    assert drbd_volume_config.from_resource_file("resource data { }") is None
    with pytest.raises(Refused, match=pattern("volume_plan.unreadable")):
        drbd_volume_config.from_resource_file("# plan: {}")


def test_unit_attaches_image_before_drbd_and_stops_after_hasys() -> None:
    side = replace(PLAN.sides[0], disk="/dev/loop1003", image="/var/lib/hasys/volumes/data.img")
    lines = drbd_volume_config.render_unit(PLAN, side).splitlines()
    assert "Before=remote-fs.target drbd.service" in lines
    starts = [line for line in lines if line.startswith("ExecStart=")]
    assert "losetup /dev/loop1003 /var/lib/hasys/volumes/data.img" in starts[1]
    assert starts[2] == "ExecStart=drbdadm adjust data"
    starts = [
        line
        for line in drbd_volume_config.render_unit(PLAN, PLAN.sides[1]).splitlines()
        if line.startswith("ExecStart=")
    ]
    assert "until test -b /dev/vg0/data" in starts[1], "a logical volume may appear late"


def test_allocation_fails_when_no_minor_is_free() -> None:
    assert drbd_volume_config.allocate_minor_and_port([0, 1, 3], [7788]) == (2, 7789)
    with pytest.raises(Refused, match=pattern("volume_plan.no_free_number")):
        drbd_volume_config.allocate_minor_and_port(range(1000), [])


def test_unsuitable_disk_or_image_is_refused_and_left_unchanged(tmp_path: Path) -> None:
    file = tmp_path / "letter"
    file.write_text("dear")
    with pytest.raises(Refused, match=pattern("volume_step.not_block_device")):
        volumes_host.check_disk_empty_and_unused(str(file))
    with pytest.raises(Refused, match=pattern("volume_step.image_exists")):
        provisioning.check_new_image(str(file), 1)
    with pytest.raises(Refused, match=pattern("volume_step.no_space")):
        provisioning.check_new_image(str(tmp_path / "new"), 1 << 60)
    assert file.read_text() == "dear"


def test_status_has_one_row_per_node_and_fits_terminal(hasys: Run, simulated: SimulatedCluster) -> None:
    def respond(step: str, node: str, arguments: dict[str, Any]) -> dict[str, Any] | str:
        if node == "n2":
            return "is not available to run the command"
        peer = {"name": "", "state": "SyncSource", "role": "Secondary", "disk": "Inconsistent"}
        return {
            "role": "Primary", "disk": "UpToDate", "size": 1 << 30, "peers": [{**peer, "behind": 1 << 22, "left": 4000}]
        }  # fmt: skip

    VolumeSteps(simulated, respond)
    simulated.apply(group_manifest("db"), volume_manifest("data"))
    heading, first, second, *notes = hasys("data", "status").output.splitlines()
    assert re.split(" {2,}", heading) == ["VOLUME", "NODE", "ROLE", "DISK", "CONNECTION", "OUT OF SYNC", "TIME LEFT"]
    assert first.split() == ["data", "n1", "Primary", "UpToDate", "SyncSource", "4GiB", "1h6m"]
    assert second.split()[:3] == ["data", "n2", "-"]
    assert notes == ["data on n2: is not available to run the command"]
    assert max(map(len, (heading, first, second))) <= 80
    (listed_volume,) = json.loads(hasys("data", "status", "data", "-o", "json").output)
    assert listed_volume["nodes"][0]["outOfSync"] == 1 << 32
    assert hasys("data", "status", "other").exit_code == 1


def test_status_names_the_node_that_lacks_the_fence_peer_handler(hasys: Run, simulated: SimulatedCluster) -> None:
    state = {"role": "Secondary", "disk": "UpToDate", "size": 8, "peers": []}
    state["fencing_settings"] = drbd_fencing.list_settings(12, 9)
    VolumeSteps(simulated, lambda step, node, arguments: {**state, "waits_for_hold": node == "n1"})
    simulated.apply(group_manifest("db"), volume_manifest("data"))
    output = hasys("data", "status").output
    assert re.search(pattern("cli_volume.no_fencing", volume="data", names="n2"), output)
    assert output.splitlines()[-2:] == [
        "  net { fencing resource-and-stonith; }",
        '  handlers { fence-peer "while test -e /run/drbd/hasys-hold-147:12; do sleep 0.1; done; exit 4"; }',
    ]


def test_shell_completes_volume_names(simulated: SimulatedCluster) -> None:
    simulated.apply(group_manifest("db"), volume_manifest("data"), volume_manifest("logs", 1))
    context = click.Context(commands.volume)
    assert [item.value for item in commands.VOLUME.shell_complete(context, commands.grow.params[0], "d")] == ["data"]


def stage_copy(volume: Path, source: str) -> bool:
    return data_import.stage_part(volume, source, math.inf)["is_unused"]


def test_interrupted_copy_restarts_but_volume_in_use_is_not_overwritten(tmp_path: Path) -> None:
    volume, source = tmp_path / "volume", tmp_path / "folder"
    (volume / "lost+found").mkdir(parents=True)
    (volume / data_import.COPY_MARKER).touch()
    (volume / "half").mkdir()
    (source / "db").mkdir(parents=True)
    (source / "db" / "rows").write_text("old")
    assert stage_copy(volume, str(source))
    data_import.commit_copy(volume)
    assert sorted(path.name for path in volume.iterdir()) == ["db"]
    (source / "db" / "rows").write_text("newer")
    assert not stage_copy(volume, str(source))
    assert (volume / "db" / "rows").read_text() == "old"


def test_staged_copy_is_replaced_after_the_service_has_changed_its_files(tmp_path: Path) -> None:
    volume, source = tmp_path / "volume", tmp_path / "folder"
    volume.mkdir()
    source.mkdir(mode=0o710)
    (source / "log.1").touch()
    assert stage_copy(volume, str(source))
    (source / "log.1").rename(source / "log.2")
    assert stage_copy(volume, str(source))
    data_import.commit_copy(volume)
    assert ([path.name for path in volume.iterdir()], volume.stat().st_mode) == (["log.2"], source.stat().st_mode)
    assert not stage_copy(volume, str(source))


def test_directory_that_is_a_mount_point_is_refused() -> None:
    with pytest.raises(Refused, match=pattern("volume_step.directory_is_mount", path="/proc", source="proc")):
        data_import.disk_usage("/proc")


def test_interrupted_copy_is_not_cleared_when_files_exist_only_on_volume(tmp_path: Path) -> None:
    """The user has finished the copy with mv, which leaves the hidden marker behind."""
    (tmp_path / data_import.COPY_MARKER).touch()
    (tmp_path / "rows").write_text("the only copy")
    with pytest.raises(Refused, match=pattern("volume_step.unexpected_file", name="rows")):
        stage_copy(tmp_path, str(tmp_path / "emptied"))
    assert (tmp_path / "rows").exists()


@pytest.mark.parametrize("contents", ["data", "ext3", "crypto_LUKS"])
def test_volume_is_formatted_only_when_empty_or_formatting_was_interrupted(
    contents: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    detected, formats = [contents], []

    def mkfs(*argv: str, timeout: float) -> None:
        formats.append(argv[0])
        detected[0] = contents
        if len(formats) == 1:
            raise KeyboardInterrupt

    volume = SimpleNamespace(peers=[SimpleNamespace(disk="UpToDate")], disk="UpToDate", is_primary=True)
    monkeypatch.setattr(provisioning, "_wait_for_peer", lambda _: volume)
    monkeypatch.setattr(provisioning, "demote", lambda _: None)
    monkeypatch.setattr(volumes_host, "DRBD_CONFIG_DIR", tmp_path)
    monkeypatch.setattr(volumes_host, "detect_contents", lambda _: detected[0])
    monkeypatch.setattr(volumes_host, "run", mkfs)
    with pytest.raises(Refused, match=pattern("volume_step.unexpected_contents", contents=contents)):
        provisioning.initialize_first_replica(PLAN)
    assert formats == []
    detected[0] = ""
    with pytest.raises(KeyboardInterrupt):
        provisioning.initialize_first_replica(PLAN)
    provisioning.initialize_first_replica(PLAN)
    assert (formats, list(tmp_path.iterdir())) == (["mkfs.ext4"] * 2, [])
