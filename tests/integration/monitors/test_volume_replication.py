"""Tests for the state and sync level of a replicated volume (C6), and the precondition that uses them (A15)."""

from pathlib import Path

import pytest

from hasys.monitors.volume_replication import ReplicationCheck
from hasys.v1 import monitors_pb2 as mpb
from tests.proofs import proves
from tests.support.lab.fake_drbd import FakeDrbd
from tests.support.messages import english
from tests.support.monitors.fakes import FakeAgentState, SubprocessRunner

pytestmark = pytest.mark.anyio

PRECONDITION = mpb.ReplicationMonitor(volume="data", in_sync=95, disconnected_allowed=True)
STATE = mpb.ReplicationMonitor(volume="data")
DISCONNECTED = {"state": "WFConnection", "peer_disk": "DUnknown"}
STANDALONE = {"state": "StandAlone", "peer_disk": "DUnknown"}
AMOUNT = mpb.ReplicationMonitor(volume="data", in_sync=1, out_of_sync=1 << 20)
UNNAMED_PEER = english("drbd_status.unnamed_peer")


@proves("A15", "C6")
@pytest.mark.parametrize(
    ("spec", "changes", "expected_error", "value"),
    [
        (STATE, {}, "", 100.0),
        (
            STATE,
            DISCONNECTED,
            english("check.volume_disconnected", peer=UNNAMED_PEER, connection="WFConnection"),
            100.0,
        ),
        (STATE, STANDALONE, english("check.volume_disconnected", peer=UNNAMED_PEER, connection="StandAlone"), 100.0),
        (STATE, {"disk": "Diskless"}, english("check.volume_local_disk", disk="Diskless"), 100.0),
        (
            STATE,
            {"state": "SyncSource", "peer_disk": "Inconsistent", "oos": 655},
            english("check.volume_peer_disk", peer=UNNAMED_PEER, disk="Inconsistent"),
            99.0005,
        ),
        (PRECONDITION, {}, "", 100.0),
        (PRECONDITION, {"state": "SyncTarget", "disk": "Inconsistent", "oos": 3276}, "", 95.0012),
        (
            PRECONDITION,
            {"state": "SyncTarget", "disk": "Inconsistent", "oos": 3277},
            english("check.volume_below_in_sync", percent=95),
            94.9997,
        ),
        (PRECONDITION, DISCONNECTED, "", 100.0),
        (
            PRECONDITION,
            {"disk": "Outdated", "state": "WFConnection"},
            english("check.volume_local_disk", disk="Outdated"),
            100.0,
        ),
        (AMOUNT, {"oos": 1024}, "", 98.4375),
        (AMOUNT, {"oos": 1025}, english("check.volume_out_of_sync", bytes=1048576), 98.436),
    ],
)
async def test_c6_and_a15_check_verifies_disk_connection_and_sync_level(
    tmp_path: Path, spec: mpb.ReplicationMonitor, changes: dict[str, object], expected_error: str, value: float
) -> None:
    fake = FakeDrbd(tmp_path / "drbd")
    fake.set(**changes)
    result = await ReplicationCheck(spec, SubprocessRunner(), FakeAgentState(), "web", fake.kernel).run()
    assert result.error == expected_error
    assert result.value == pytest.approx(value, abs=1e-3)
    assert result.unit == "%"


async def test_c6_detail_names_peer_and_sync_level_with_drbd_9(tmp_path: Path) -> None:
    fake = FakeDrbd(tmp_path / "drbd", 9)
    fake.set(state="SyncTarget", disk="Inconsistent", peer_role="Primary", oos=32768)
    result = await ReplicationCheck(STATE, SubprocessRunner(), FakeAgentState(), "web", fake.kernel).run()
    assert result.error == english("check.volume_local_disk", disk="Inconsistent")
    assert result.detail == (
        english(
            "check.volume_progress",
            percent="50.00",
            kib=32768,
            states=english("check.volume_local_state", drbd_role="Secondary", disk="Inconsistent")
            + "; n2: SyncTarget, Primary, UpToDate",
        )
    )


async def test_check_fails_when_group_has_no_such_volume() -> None:
    spec = mpb.ReplicationMonitor(volume="gone")
    assert (await ReplicationCheck(spec, SubprocessRunner(), FakeAgentState(), "web").run()).error == (
        english("check.volume_missing", volume="gone")
    )


async def test_unparsable_drbd_status_is_inconclusive(tmp_path: Path) -> None:
    fake = FakeDrbd(tmp_path / "drbd")
    fake.kernel.proc.write_text("version: none\n")
    result = await ReplicationCheck(STATE, SubprocessRunner(), FakeAgentState(), "web", fake.kernel).run()
    assert (result.error, result.inconclusive) == (english("drbd_status.no_version"), True)
