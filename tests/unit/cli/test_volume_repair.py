"""Tests for resolving a split brain, and for verifying, growing and removing a volume with ``hasys data volume``."""

import fcntl
import os
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import pytest

from hasys.api.schema.kinds import Ref
from hasys.linux import drbd
from hasys.model.drbd_status import Peer, Volume
from hasys.model.errors import Refused
from hasys.node.volumes import host_drbd_inspection as volumes_host
from hasys.node.volumes import repair as volumes_repair
from hasys.node.volumes import resize_remove
from hasys.resources.volume.drbd import DrbdAdmin
from hasys.v1 import objects_pb2 as pb
from hasys.workflows.volumes import lookup
from tests.proofs import proves
from tests.support.cli.fixtures import Run
from tests.support.cli.samples import group_manifest
from tests.support.cli.simulated_cluster import SimulatedCluster
from tests.support.cli.simulated_volumes import PLAN, VolumeSteps, volume_manifest
from tests.support.fake_volume import IN_SYNC, STAND_ALONE
from tests.support.messages import english, has_message, pattern

Responses = dict[str, Any]


def replica_state(role: str = "Secondary", connection: str = "StandAlone", behind: int = 0) -> Responses:
    """Return the state of the volume as one node reports it."""
    peer = {"name": "", "state": connection, "role": "Unknown", "disk": "UpToDate", "behind": behind, "left": None}
    return {"role": role, "disk": "UpToDate", "size": 1 << 20, "peers": [peer]}


@pytest.fixture
def prepare_replies(simulated: SimulatedCluster) -> Callable[..., VolumeSteps]:
    """Apply the volume ``data`` in the group ``db``, and return a function that prepares the replies of its nodes.

    The keyword arguments give the response to each step, as ``STEP`` for both nodes or ``STEP_NODE`` for one.
    """

    simulated.apply(group_manifest("db"), volume_manifest("data"))

    def make(**responses: Any) -> VolumeSteps:
        def respond(step: str, node: str, _: Responses) -> Responses | str:
            response = responses.get(f"{step}_{node}", responses.get(step, {}))
            return response.pop(0) if isinstance(response, list) else response

        return VolumeSteps(simulated, respond)

    return make


def executed_steps(nodes: VolumeSteps) -> list[str]:
    return [step for step in nodes.steps if not step.startswith("state ")]


@proves("D1")
def test_split_brain_is_reported_with_command_to_resolve_it(
    hasys: Run, prepare_replies: Callable[..., VolumeSteps]
) -> None:
    prepare_replies(connect_n1={"why": "split brain"}, connect_n2={"why": ""}, state=replica_state())
    result = hasys("data", "volume", "connect", "data")
    assert result.exit_code == 1
    assert result.stderr.endswith(english("volume_workflow.split_brain", volume="data", names="n1|n2") + "\n")


@pytest.mark.parametrize(
    ("flags", "code"),
    [
        ("--accept-loss", "recover.choose_side"),
        ("--to n1", "recover.not_confirmed"),
        ("--to n2 --accept-loss", "recover.volume_in_use"),
        ("--to n1 --accept-loss", ""),
    ],
)
def test_recover_discards_only_the_side_that_the_operator_gives_up(
    hasys: Run,
    simulated: SimulatedCluster,
    prepare_replies: Callable[..., VolumeSteps],
    monkeypatch: pytest.MonkeyPatch,
    cluster_dir: Path,
    flags: str,
    code: str,
) -> None:
    nodes = prepare_replies(set_aside={"done": 1, "size": 1, "image": "/image"}, quarantine={"id": "q1"})
    respond = nodes.respond

    def respond_until_resolved(step: str, node: str, arguments: Responses) -> Responses | str:
        if "discard n2" in nodes.steps:
            replies = {"state": replica_state(connection="Connected"), "connect": {"why": ""}}
        else:  # Often only one side gives up.
            state = replica_state("Primary", "WFConnection") if node == "n1" else replica_state()
            replies = {"state": state, "connect": {"why": "split brain"}}
        return replies.get(step) or respond(step, node, arguments)

    nodes.respond = respond_until_resolved
    with simulated.nodes.editing(Ref("Group", "", "db")) as status:  # The Active has recorded that it has no partner.
        volume = simulated.get("ReplicatedVolume", "data", "db").metadata.uid
        status.copies["data"].MergeFrom(pb.Copies(system=volume, primary="n1", epoch=status.assignment.epoch))
    monkeypatch.setattr("hasys.portable.host.is_administrator", lambda: False)
    result = hasys("recover", "db", "--yes", "--context", cluster_dir / "client" / "client.yaml", *flags.split())
    assert (result.exit_code, has_message(result.output, code or "recover.volume_loss")) == (bool(code), True), (
        result.output
    )
    changes = [step for step in nodes.steps if step.startswith(("set_aside", "discard"))]
    assert changes == ([] if code else ["set_aside n2", "discard n2"])


@proves("D1")
def test_victims_data_is_backed_up_before_it_is_discarded(
    hasys: Run, prepare_replies: Callable[..., VolumeSteps]
) -> None:
    half = {"done": 1 << 29, "size": 1 << 30, "image": ""}
    complete = {"done": 1 << 30, "size": 1 << 30, "image": "/var/lib/hasys/set-aside/data-1.img"}
    states = {
        "state_n1": [replica_state(), replica_state(connection="SyncTarget")],
        "state_n2": [replica_state("Primary"), replica_state("Primary", "SyncSource")],
    }
    nodes = prepare_replies(**states, set_aside=[half, complete], quarantine={"id": "q1"}, connect={"why": ""})
    result = hasys("data", "volume", "resolve", "data", "--victim", "n1")
    assert result.exit_code == 0, result.output
    assert executed_steps(nodes)[:5] == ["let_go n1", "set_aside n1", "set_aside n1", "quarantine n1", "discard n1"]
    assert has_message(result.output, "volume_workflow.image_quarantined", entry="q1")
    assert has_message(
        result.output, "volume_workflow.victim_backed_up", victim="n1", image="/var/lib/hasys/set-aside/data-1.img"
    )


@pytest.mark.parametrize(
    ("responses", "message", "expected_steps"),
    [
        (
            {"state": replica_state(connection="Connected")},
            english("volume_workflow.no_split_brain", volume="data"),
            [],
        ),
        (
            {"state": replica_state(connection="WFConnection")},
            english("volume_workflow.no_split_brain", volume="data"),
            [],
        ),
        ({"state_n1": replica_state(), "state_n2": "is not there"}, "n2: is not there", []),
        ({"state": replica_state(), "set_aside": "no room"}, "n1: no room", ["let_go n1", "set_aside n1"]),
        (
            {
                "state_n1": replica_state("Primary"),
                "state_n2": replica_state(),
                "let_go": "held open",
                "connect": {"why": ""},
            },
            english("volume_workflow.victim_is_active", group="db", victim="n1", survivor="n2"),
            ["let_go n1", "connect n2"],
        ),
    ],
)
def test_nothing_is_discarded_when_a_precondition_fails(
    hasys: Run,
    prepare_replies: Callable[..., VolumeSteps],
    responses: Responses,
    message: str,
    expected_steps: list[str],
) -> None:
    nodes = prepare_replies(**responses)
    result = hasys("data", "volume", "resolve", "data", "--victim", "n1")
    assert (result.exit_code, message in result.stderr, executed_steps(nodes)) == (1, True, expected_steps), (
        result.output
    )


def test_victim_must_be_a_node_of_the_group(hasys: Run, prepare_replies: Callable[..., VolumeSteps]) -> None:
    nodes = prepare_replies(state=replica_state())
    assert has_message(
        hasys("data", "volume", "resolve", "data", "--victim", "w").stderr,
        "volume_workflow.unknown_victim",
        node="w",
        group="db",
        names="n1, n2",
    )
    assert nodes.steps == []


def test_verify_fails_on_differing_blocks_and_repair_copies_from_active(
    hasys: Run, prepare_replies: Callable[..., VolumeSteps]
) -> None:
    prepare_replies(
        state_n1=replica_state(connection="Connected"),
        state_n2=replica_state("Primary", "Connected"),
        verify=replica_state(connection="Connected", behind=4),
        renew=replica_state(),
    )
    result = hasys("data", "verify", "data")
    assert (
        result.exit_code,
        has_message(result.stderr, "volume_workflow.replicas_differ", volume="data", amount="4KiB"),
    ) == (1, True)
    assert has_message(hasys("data", "verify", "data", "--repair").stdout, "volume_workflow.repaired", node="n2")


def test_free_space_is_checked_on_both_nodes_before_either_grows(
    hasys: Run, prepare_replies: Callable[..., VolumeSteps]
) -> None:
    connected = {"state_n1": replica_state("Primary", "Connected"), "state_n2": replica_state(connection="Connected")}
    nodes = prepare_replies(**connected, may_extend_n2="the volume group of /dev/vg0/data has 1GiB left")
    result = hasys("data", "volume", "grow", "data", "--size", "20G")
    assert "n2: the volume group" in result.stderr
    assert {step.split()[0] for step in executed_steps(nodes)} == {"may_extend"}
    nodes = prepare_replies(**connected, grow={"before": 1 << 30, "after": 1 << 31})
    grown = english("volume_workflow.grown", volume="data", old_size="1GiB", size="2GiB")
    assert hasys("data", "volume", "grow", "data", "--size", "2G").stdout == f"{grown}\n"
    assert executed_steps(nodes)[-1] == "grow n1"


def test_remove_keeps_data_unless_volume_name_is_repeated(
    hasys: Run, simulated: SimulatedCluster, prepare_replies: Callable[..., VolumeSteps]
) -> None:
    assert hasys("data", "volume", "remove", "data", "--erase", "yes").exit_code == 2
    prepare_replies(known={"plan": PLAN.to_json()}, unmake={"left": "/dev/sdb1"})
    result = hasys("data", "volume", "remove", "data")
    assert (simulated.names("Group"), simulated.names("ReplicatedVolume")) == (["db"], [])
    assert has_message(result.stdout, "volume_workflow.data_kept", node="n1", path="/dev/sdb1"), result.output


VOLUME_BYTES = (3 << 20) + 8192


@pytest.fixture
def backing_disk(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Return the backing disk of a volume that is StandAlone and Secondary."""
    disk, size = tmp_path / "disk", VOLUME_BYTES
    disk.write_bytes(os.urandom(1 << 20) + bytes(1 << 20) + os.urandom((1 << 20) + 8192) + b"metadata" * 512)
    volume = Volume("Secondary", "UpToDate", size // 1024, (Peer("", "StandAlone", "Unknown", "DUnknown", 4),))
    monkeypatch.setattr(volumes_host, "read_status", lambda *_: volume)
    monkeypatch.setattr(volumes_host, "run", lambda *_: f"{disk}\n")
    monkeypatch.setattr(volumes_host, "check_free_space", lambda *_: None)
    return disk


def test_backup_image_is_byte_identical_and_resumable(
    tmp_path: Path, backing_disk: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    backup_dir = tmp_path / "aside"
    done, _, image = volumes_repair.back_up_replica("data", "/dev/drbd0", str(backup_dir), 0, 0.0)
    assert (done, image) == (0, "")
    done, _, image = volumes_repair.back_up_replica("data", "/dev/drbd0", str(backup_dir), done, 60.0)
    assert Path(image).read_bytes() == backing_disk.read_bytes()[:VOLUME_BYTES]
    assert list(backup_dir.iterdir()) == [Path(image)]
    monkeypatch.setattr(volumes_host, "read_status", lambda *_: Volume("Primary", "UpToDate", 4, ()))
    with pytest.raises(Refused, match=pattern("volume_step.backup_while_active")):
        volumes_repair.back_up_replica("data", "/dev/drbd0", str(backup_dir), 0, 60.0)


@pytest.mark.usefixtures("backing_disk")
def test_victim_is_marked_until_it_has_reconnected(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """A start during the backup would tear the image, and its writes would be discarded."""
    monkeypatch.setattr(drbd, "HOLD_DIRECTORY", str(tmp_path / "run"))
    monkeypatch.setattr(volumes_host, "run_unchecked", lambda *_: (0, ""))
    volumes_repair.isolate_split_brain_victim("data", "/dev/drbd0")
    volumes_repair.connect("data", "/dev/drbd0", 1, 0)
    assert (DrbdAdmin().is_victim("data"), DrbdAdmin().is_victim("other")) == (True, False)
    monkeypatch.setattr(volumes_host, "read_status", lambda *_: IN_SYNC)
    volumes_repair.connect("data", "/dev/drbd0", 1, 0)
    assert not DrbdAdmin().is_victim("data")


def test_replica_in_use_is_not_marked_as_the_victim(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(drbd, "HOLD_DIRECTORY", str(tmp_path))
    monkeypatch.setattr(volumes_host, "read_status", lambda *_: replace(STAND_ALONE, role="Primary"))
    monkeypatch.setattr(volumes_host, "run", Mock(side_effect=Refused("the device is held open")))
    with pytest.raises(Refused):
        volumes_repair.isolate_split_brain_victim("data", "/dev/drbd0")
    assert not DrbdAdmin().is_victim("data")


def test_concurrent_backup_neither_uses_nor_damages_partial_image(tmp_path: Path, backing_disk: Path) -> None:
    """A command that accepted an incomplete image would discard the victim's changes."""
    part = tmp_path / "data.part"
    part.write_bytes(b"half of it")
    with part.open() as first:
        fcntl.flock(first, fcntl.LOCK_EX)
        with pytest.raises(Refused, match=pattern("volume_step.backup_in_progress")):
            volumes_repair.back_up_replica("data", "/dev/drbd0", str(tmp_path), 0, 60.0)
    assert part.read_bytes() == b"half of it"
    with pytest.raises(Refused, match=pattern("volume_step.backup_restarted")):
        volumes_repair.back_up_replica("data", "/dev/drbd0", str(tmp_path), 1 << 20, 60.0)
    image = volumes_repair.back_up_replica("data", "/dev/drbd0", str(tmp_path), 0, 60.0)[2]
    assert Path(image).read_bytes() == backing_disk.read_bytes()[:VOLUME_BYTES]


def test_volume_cannot_shrink_or_outgrow_free_space(tmp_path: Path) -> None:
    image = tmp_path / "data.img"
    image.write_bytes(bytes(4096))
    side = PLAN.sides[0].__class__("n1", "alpha", "192.0.2.1", "/dev/loop1003", str(image))
    with pytest.raises(Refused, match=pattern("volume_step.cannot_shrink")):
        resize_remove.check_can_extend(side, 1024)
    with pytest.raises(Refused, match=pattern("volume_step.no_space")):
        resize_remove.check_can_extend(side, 1 << 60)


def test_removed_volume_keeps_mountable_image_unless_erased(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The loop device disappears with the service, so the DRBD signature is wiped from the image file itself."""
    image, commands = tmp_path / "data.img", []
    image.write_bytes(b"data")
    side = replace(PLAN.sides[0], disk="/dev/loop1003", image=str(image))
    volume = replace(PLAN, sides=(side, PLAN.sides[1]))
    monkeypatch.setattr(volumes_host, "DRBD_CONFIG_DIR", tmp_path)
    monkeypatch.setattr(volumes_host, "run", lambda *args, **_: commands.append(args))
    monkeypatch.setattr(volumes_host, "run_unchecked", lambda *_: (0, ""))
    monkeypatch.setattr(resize_remove.systemd, "is_running", lambda: False)
    for erase, remaining in ((False, str(image)), (True, "")):
        (tmp_path / "data.res").touch()
        assert resize_remove.remove_replica(volume, "n1", erase=erase) == remaining
        assert image.exists() is not erase
    assert ("wipefs", "--all", "--types", "drbd", str(image)) in commands


@proves("D1")
def test_reverted_replica_is_not_connected_but_saved_and_replaced_whole(
    hasys: Run, prepare_replies: Callable[..., VolumeSteps], monkeypatch: pytest.MonkeyPatch
) -> None:
    states = [replica_state(), replica_state(), *[replica_state(connection="Connected")] * 2]
    nodes = prepare_replies(
        state=states, set_aside={"done": 1, "size": 1, "image": "/image"}, quarantine={"id": "q1"}, connect={"why": ""}
    )
    monkeypatch.setattr(lookup, "list_reverted_nodes", lambda _: [] if "resolve_revert n1" in nodes.steps else ["n1"])
    assert has_message(hasys("data", "volume", "connect", "data").output, "replicated_volume.reverted", node="n1")
    assert not nodes.steps
    result = hasys("data", "volume", "resolve", "data", "--victim", "n1")
    assert result.exit_code == 0, result.output
    assert executed_steps(nodes)[1:6] == [
        "set_aside n1",
        "quarantine n1",
        "resolve_revert n1",
        "resolve_revert n2",
        "discard n1",
    ]


@pytest.mark.parametrize(("reverted", "steps"), [(["n1"], ["accept_revert n1"]), (["n2"], []), ([], [])])
def test_accepted_loss_needs_a_reverted_replica_and_leaves_the_victim_alone(
    hasys: Run,
    prepare_replies: Callable[..., VolumeSteps],
    monkeypatch: pytest.MonkeyPatch,
    reverted: list[str],
    steps: list[str],
) -> None:
    nodes = prepare_replies()
    monkeypatch.setattr(lookup, "list_reverted_nodes", lambda _: reverted)
    output = hasys("data", "volume", "resolve", "data", "--victim", "n2", "--accept-loss").output
    assert has_message(output, "volume_workflow.revert_accepted" if steps else "volume_workflow.no_revert")
    assert nodes.steps == steps
