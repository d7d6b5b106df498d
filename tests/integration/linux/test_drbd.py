"""Tests for parsing DRBD status and for the conditions under which a group may start on a volume (B2, C6)."""

import json
import os
import re
import signal
import subprocess
import threading
from dataclasses import replace
from pathlib import Path
from typing import Any

import anyio.lowlevel
import pytest
from hypothesis import given
from hypothesis import strategies as st

from hasys.linux import drbd as drbd_status
from hasys.model import drbd_status as model_drbd_status
from hasys.model.drbd_status import Peer, StatusParseError, Volume
from hasys.model.errors import HasysError
from hasys.resources.volume.drbd import DrbdAdmin
from hasys.util import commands
from tests.proofs import proves
from tests.support.lab.fake_drbd import FakeDrbd
from tests.support.messages import english, pattern

PROC_DRBD = """\
version: 8.4.11 (api:1/proto:86-101)
srcversion: 96ED19D4C144624490A9AB1
 0: cs:SyncTarget ro:Secondary/Primary ds:Inconsistent/UpToDate C r-----
    ns:0 nr:90112 dw:90112 dr:0 al:8 bm:0 lo:0 pe:0 ua:0 ap:0 ep:1 wo:f oos:32768
\t[============>.......] sync'ed: 68.8% (32768/122880)K
\tfinish: 0:00:01 speed: 22,528 (22,528) K/sec
 1: cs:Unconfigured
 2: cs:WFConnection ro:Primary/Unknown ds:UpToDate/DUnknown C r-----
    ns:0 nr:0 dw:4 dr:1 al:1 bm:0 lo:0 pe:0 ua:0 ap:0 ep:1 wo:f oos:4
"""
"""The content of /proc/drbd, as written by DRBD 8.4.11 in the Debian 12 kernel."""

STATES = st.sampled_from(
    ["UpToDate", "Inconsistent", "Outdated", "Diskless", "DUnknown", "Connected", "StandAlone", "SyncTarget", "Off"]
)
ROLES = st.sampled_from(["Primary", "Secondary", "Unknown"])
AMOUNTS = st.integers(0, 1 << 40)
NAMES = st.sampled_from(["n2", "n3"])
PEERS = st.lists(st.builds(Peer, NAMES, STATES, ROLES, STATES, AMOUNTS, st.booleans()), max_size=3)
VOLUMES = st.builds(Volume, ROLES, STATES, AMOUNTS, PEERS.map(tuple))


def status_json(volume: Volume, minor: int) -> str:
    """Return the status of ``volume`` in the JSON format of ``drbdsetup`` from DRBD 9."""
    connections: list[dict[str, Any]] = []
    for peer in volume.peers:
        peer_device: dict[str, Any] = {"volume": 1, "replication-state": peer.state, "peer-disk-state": peer.disk}
        peer_device["out-of-sync"] = peer.out_of_sync
        peer_device["peer-client"] = peer.client
        state = "Connected" if peer.is_connected else peer.state
        connections.append(
            {"name": peer.name, "connection-state": state, "peer-role": peer.role, "peer_devices": [peer_device]}
        )
    other_device = {"volume": 0, "minor": minor + 1, "disk-state": "Diskless"}
    device = {"volume": 1, "minor": minor, "disk-state": volume.disk, "size": volume.size}
    resource = {"name": "r0", "role": volume.role, "devices": [other_device, device], "connections": connections}
    return json.dumps([{"name": "another"}, resource])


@proves("C6")
def test_b2_drbd_8_status_is_parsed_for_each_device() -> None:
    peer = Peer("", "SyncTarget", "Primary", "UpToDate", 32768)
    assert model_drbd_status.parse_proc_drbd(PROC_DRBD, 0, 131072) == Volume(
        "Secondary", "Inconsistent", 131072, (peer,)
    )
    assert model_drbd_status.parse_proc_drbd(PROC_DRBD, 1, 0) is None
    disconnected = model_drbd_status.parse_proc_drbd(PROC_DRBD, 2, 0)
    assert disconnected is not None
    assert (disconnected.is_primary, disconnected.peers[0].is_connected, disconnected.out_of_sync_kib) == (
        True,
        False,
        4,
    )
    assert model_drbd_status.parse_proc_drbd(PROC_DRBD, 3, 0) is None
    assert model_drbd_status.major_version(PROC_DRBD) == 8


@given(VOLUMES, st.integers(0, 1000))
def test_b2_drbd_9_status_is_parsed_in_every_state(volume: Volume, minor: int) -> None:
    assert model_drbd_status.from_json(status_json(volume, minor), "r0", minor) == volume
    assert model_drbd_status.from_json(status_json(volume, minor), "r0", minor + 2) is None
    assert model_drbd_status.from_json(status_json(volume, minor), "r1", minor) is None


def test_connection_that_was_never_established_has_unknown_peer_disk() -> None:
    connection = {"name": "n2", "connection-state": "Connecting", "peer-role": "Unknown", "peer_devices": []}
    resource = {"name": "r0", "role": "Secondary", "connections": [connection]}
    resource["devices"] = [{"volume": 0, "minor": 0, "disk-state": "UpToDate"}]
    volume = model_drbd_status.from_json(json.dumps([resource]), "r0", 0)
    assert volume is not None
    assert volume.peers == (Peer("n2", "Connecting", "Unknown", "DUnknown", 0),)
    assert volume.start_blocker() == ""


@given(st.text(max_size=300))
def test_malformed_status_raises_only_status_parse_error(text: str) -> None:
    for parse in (
        lambda: model_drbd_status.major_version(text),
        lambda: model_drbd_status.parse_proc_drbd(f" 0: cs:{text}", 0, 1),
        lambda: model_drbd_status.from_json(text, "r0", 0),
    ):
        try:
            parse()
        except StatusParseError:
            continue


@given(VOLUMES)
def test_sync_percentage_is_in_range_and_startable_volume_is_safe_to_promote(v: Volume) -> None:
    """A volume may start only if it is up to date, no connected peer is Primary, and no replica is StandAlone."""
    assert 0.0 <= v.percent_in_sync <= 100.0
    assert (v.percent_in_sync == 100.0) <= (v.out_of_sync_kib == 0 or v.size > 0)
    if not v.start_blocker():
        assert v.disk == "UpToDate"
        assert all(peer.state != "StandAlone" for peer in v.replicas)
        assert not any(peer.is_connected and peer.role == "Primary" for peer in v.peers)


@pytest.mark.parametrize("state", ["Established", "Connecting", "StandAlone"])
def test_diskless_tiebreaker_is_not_reported_as_missing_replica(state: str) -> None:
    replica = Peer("n2", "Established", "Secondary", "UpToDate", 0)
    tiebreaker = Peer("w", state, "Secondary", "Diskless", 0, client=True)
    healthy = Volume("Secondary", "UpToDate", 100, (replica, tiebreaker))
    assert healthy.replication_problems() == healthy.start_blocker() == ""
    degraded = Volume("Secondary", "UpToDate", 100, (replace(tiebreaker, client=False), replica))
    assert degraded.replication_problems() != ""
    primary_tiebreaker = replace(tiebreaker, state="Established", role="Primary")
    assert Volume("Secondary", "UpToDate", 100, (replica, primary_tiebreaker)).start_blocker() == "w is Primary"


def make_volume(disk: str = "UpToDate", state: str = "Connected", role: str = "Secondary") -> Volume:
    return Volume("Secondary", disk, 100, (Peer("n2", state, role, "UpToDate", 0),))


@proves("B2")
@pytest.mark.parametrize(
    ("status", "refusal"),
    [
        (make_volume(), ""),
        (make_volume(state="WFConnection", role="Unknown"), ""),
        (
            make_volume(disk="Inconsistent", state="SyncTarget"),
            english("drbd_status.local_disk_not_up_to_date", disk="Inconsistent", expected="UpToDate"),
        ),
        (
            make_volume(disk="Outdated", state="Connecting"),
            english("drbd_status.local_disk_not_up_to_date", disk="Outdated", expected="UpToDate"),
        ),
        (
            make_volume(disk="Consistent", state="WFConnection"),
            english("drbd_status.local_disk_not_up_to_date", disk="Consistent", expected="UpToDate"),
        ),
        (make_volume(role="Primary"), english("drbd_status.peer_primary", peer="n2", primary="Primary")),
        (
            make_volume(state="StandAlone"),
            english("drbd_status.stand_alone", connection="StandAlone", peer="n2"),
        ),
    ],
    ids=["connected", "disconnected", "Inconsistent", "Outdated", "Consistent", "peer Primary", "StandAlone"],
)
def test_b2_start_is_refused_when_data_may_be_stale(status: Volume, refusal: str) -> None:
    assert status.start_blocker().startswith(refusal)
    assert bool(status.start_blocker()) == bool(refusal)


# ---------------------------------------------------------------- DrbdAdmin on a node
pytestmark = pytest.mark.anyio


@pytest.fixture
def anyio_backend() -> str:
    return "asyncio"


@pytest.mark.parametrize("version", [8, 9])
async def test_status_includes_size_and_reports_missing_volume_or_module(tmp_path: Path, version: int) -> None:
    fake = FakeDrbd(tmp_path / "drbd", version)
    admin = DrbdAdmin(fake.kernel)
    fake.set(disk="Inconsistent", state="SyncTarget", peer_role="Primary", oos=16384)
    status = await admin.status("r0", "/dev/drbd0")
    assert (status.percent_in_sync, status.disk, status.replication_problems()) == (
        75.0,
        "Inconsistent",
        english("drbd_status.local_disk_state", disk="Inconsistent"),
    )
    fake.set(up=False)
    with pytest.raises(drbd_status.VolumeDown, match=pattern("drbd_device.down", resource="r0")):
        await admin.status("r0", "/dev/drbd0")
    fake.kernel.proc.unlink()
    with pytest.raises(drbd_status.VolumeDown, match=pattern("drbd_device.module_not_loaded")):
        await admin.status("r0", "/dev/drbd0")


async def test_missing_tools_and_non_drbd_device_are_reported(tmp_path: Path) -> None:
    fake = FakeDrbd(tmp_path / "drbd", 9)
    (tmp_path / "drbd" / "drbdsetup").unlink()
    with pytest.raises(HasysError, match=pattern("replicated_volume.tool_missing")):
        await DrbdAdmin(fake.kernel).status("r0", "/dev/drbd0")
    real_paths = drbd_status.DrbdPaths(fake.kernel.proc)
    with pytest.raises(drbd_status.VolumeDown, match=pattern("drbd_device.not_drbd", device="/dev/null")):
        await DrbdAdmin(real_paths).status("r0", "/dev/null")


async def test_b2_stray_primary_is_demoted_unless_in_use(tmp_path: Path) -> None:
    fake = FakeDrbd(tmp_path / "drbd")
    admin = DrbdAdmin(fake.kernel)
    assert await admin.demote_stray("r0", "/dev/drbd0") == ""
    fake.set(role="Primary", held=True)
    assert await admin.demote_stray("r0", "/dev/drbd0") == english(
        "replicated_volume.stray_primary", resource="r0"
    ) + "; " + english(
        "replicated_volume.demote_failed",
        error=english(
            "replicated_volume.drbdadm_failed",
            command="secondary",
            resource="r0",
            output="r0: State change failed: (-12) Device is held open by someone",
            status=11,
        ),
    )
    fake.set(held=False)
    assert await admin.demote_stray("r0", "/dev/drbd0") == english("replicated_volume.stray_primary", resource="r0")
    assert fake.role == "Secondary"
    assert fake.calls == ["secondary r0"] * 2


async def test_command_cancelled_at_any_point_leaves_no_process(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    started = list[subprocess.Popen[bytes]]()

    class RecordingPopen(subprocess.Popen[bytes]):
        def __init__(self, *args: Any, **kwargs: Any) -> None:
            super().__init__(*args, **kwargs)
            started.append(self)

    monkeypatch.setattr(subprocess, "Popen", RecordingPopen)
    for steps in range(25):
        async with anyio.create_task_group() as tasks:
            tasks.start_soon(DrbdAdmin()._run, ("sleep", "600"))
            for _ in range(steps):
                await anyio.lowlevel.checkpoint()
            tasks.cancel_scope.cancel()
        assert [process.pid for process in started if process.returncode is None] == [], f"given up after {steps} steps"
    assert len(started) > 10


async def test_unresponsive_tool_is_killed_and_reported() -> None:
    with pytest.raises(
        HasysError, match="^" + pattern("replicated_volume.command_timeout", program="sleep", seconds="0.1") + "$"
    ):
        await DrbdAdmin()._run(("sleep", "600"), 0.1)


async def test_commands_are_refused_while_earlier_command_is_hung_in_kernel(monkeypatch: pytest.MonkeyPatch) -> None:
    admin, spared, threads = DrbdAdmin(), list[int](), set(threading.enumerate())
    with monkeypatch.context() as patch:
        patch.setattr(os, "kill", lambda pid, _: spared.append(pid))  # The process survives SIGKILL.
        patch.setattr(commands, "KILL_TIMEOUT_SECONDS", 0.0)
        with pytest.raises(HasysError, match=pattern("replicated_volume.command_timeout")):
            await admin._run(("sleep", "600"), 0)
    (reaper,) = set(threading.enumerate()) - threads
    with pytest.raises(HasysError, match=pattern("resource.command_not_exited", pid=spared[0])):
        await admin._run(("true",))
    os.kill(spared[0], signal.SIGKILL)
    reaper.join()
    assert await admin._run(("echo", "x")) == (0, "x\n")


@proves("B2")
@pytest.mark.parametrize("protocol", ["A", "B"])
def test_asynchronous_protocol_replica_is_not_in_sync(protocol: str) -> None:
    """Such a replica lacks the last writes if the primary is destroyed, so only an operator may start the group on
    it.
    """
    template = " 0: cs:Connected ro:Primary/Secondary ds:UpToDate/UpToDate {} r-----\n    ns:0 oos:0\n"
    asynchronous, synchronous = (
        model_drbd_status.parse_proc_drbd(template.format(letter), 0, 4) for letter in (protocol, "C")
    )
    assert asynchronous is not None
    assert synchronous is not None
    assert (asynchronous.peers[0].is_in_sync, synchronous.peers[0].is_in_sync) == (False, True)
    assert asynchronous.replication_problems() == english(
        "drbd_status.peer_asynchronous", protocol=protocol, peer=english("drbd_status.unnamed_peer")
    )
    assert synchronous.replication_problems() == ""


@pytest.mark.anyio
@pytest.mark.parametrize(("protocol", "in_sync"), [("A", False), ("B", False), ("C", True)])
async def test_drbd_9_protocol_is_queried(tmp_path: Path, protocol: str, in_sync: bool) -> None:
    fake = FakeDrbd(tmp_path / "drbd", 9)
    fake.set(protocol=protocol)
    (peer,) = (await DrbdAdmin(fake.kernel).status(fake.resource, fake.device)).peers
    assert (peer.protocol, peer.is_in_sync) == (protocol, in_sync)


def test_drbd_9_protocol_is_parsed_per_connection() -> None:
    config = """resource "r0" {
        connection { _peer_node_id 1; net { _name "n2"; } }
        connection { _peer_node_id 2; net { protocol A; shared-secret "protocol B;"; _name "dr1"; } }
    }""".replace("; ", ";\n").replace("{ ", "{\n")
    peers = tuple(Peer(name, "Established", "Secondary", "UpToDate", 0) for name in ("n2", "dr1", "unlisted"))
    parsed = model_drbd_status.with_peer_protocols(Volume("Primary", "UpToDate", 1, peers), config)
    assert [(peer.protocol, peer.is_in_sync) for peer in parsed.peers] == [
        ("C", True),
        ("A", False),
        ("unknown", False),
    ]


@pytest.mark.parametrize(
    ("resource", "device", "problem"),
    [
        ({"suspended": True}, {"quorum": False}, english("drbd_status.no_quorum")),
        ({"suspended": False}, {"quorum": False}, english("drbd_status.no_quorum")),
        ({"suspended": True}, {"quorum": True}, english("drbd_status.suspended")),
        ({"suspended": False}, {"quorum": True}, ""),
    ],
    ids=["suspended without quorum", "no quorum", "suspended", "healthy"],
)
def test_drbd_9_blocked_writes_are_reported(resource: dict[str, bool], device: dict[str, bool], problem: str) -> None:
    status = json.loads(status_json(Volume("Primary", "UpToDate", 1, ()), 0))
    status[1].update(resource)
    status[1]["devices"][1].update(device)
    assert model_drbd_status.from_json(json.dumps(status), "r0", 0).replication_problems() == problem


def test_drbd_8_suspended_io_is_reported() -> None:
    volume = model_drbd_status.parse_proc_drbd(PROC_DRBD.replace("DUnknown C r-----", "DUnknown C s-----"), 2, 0)
    assert re.match(
        pattern("drbd_status.suspended") + "; " + pattern("drbd_status.peer_disconnected"),
        volume.replication_problems(),
    )
