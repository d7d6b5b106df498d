"""Tests for the state and sync level of a replicated volume (C6), and the precondition that uses them (A15)."""

from __future__ import annotations

from pathlib import Path

import pytest

from hasys.monitors.volume_replication import ReplicationCheck
from hasys.v1 import monitors_pb2 as mpb
from tests.proofs import proves
from tests.support.lab.fake_drbd import FakeDrbd
from tests.support.monitors.fakes import FakeAgentState, SubprocessRunner

pytestmark = pytest.mark.anyio

PRECONDITION = mpb.ReplicationMonitor(volume="data", in_sync=95, disconnected_allowed=True)
STATE = mpb.ReplicationMonitor(volume="data")
DISCONNECTED = {"state": "WFConnection", "peer_disk": "DUnknown"}
STANDALONE = {"state": "StandAlone", "peer_disk": "DUnknown"}
AMOUNT = mpb.ReplicationMonitor(volume="data", in_sync=1, out_of_sync=1 << 20)


@proves("A15", "C6")
@pytest.mark.parametrize(
    ("spec", "changes", "expected_error", "value"),
    [
        (STATE, {}, "", 100.0),
        (STATE, DISCONNECTED, "not connected to the other node (WFConnection)", 100.0),
        (STATE, STANDALONE, "not connected to the other node (StandAlone)", 100.0),
        (STATE, {"disk": "Diskless"}, "the local disk is Diskless", 100.0),
        (STATE, {"state": "SyncSource", "peer_disk": "Inconsistent", "oos": 655},
         "the disk of the other node is Inconsistent", 99.0005),
        (PRECONDITION, {}, "", 100.0),
        (PRECONDITION, {"state": "SyncTarget", "disk": "Inconsistent", "oos": 3276}, "", 95.0012),
        (PRECONDITION, {"state": "SyncTarget", "disk": "Inconsistent", "oos": 3277}, "less than 95 % in sync", 94.9997),
        (PRECONDITION, DISCONNECTED, "", 100.0),
        (PRECONDITION, {"disk": "Outdated", "state": "WFConnection"}, "the local disk is Outdated", 100.0),
        (AMOUNT, {"oos": 1024}, "", 98.4375),
        (AMOUNT, {"oos": 1025}, "more than 1048576 bytes out of sync", 98.436),
    ],
)  # fmt: skip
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
    assert result.error == "the local disk is Inconsistent"
    assert result.detail == (
        "50.00 % in sync, 32768 KiB are not; here: Secondary, Inconsistent; n2: SyncTarget, Primary, UpToDate"
    )


async def test_check_fails_when_group_has_no_such_volume() -> None:
    spec = mpb.ReplicationMonitor(volume="gone")
    assert (await ReplicationCheck(spec, SubprocessRunner(), FakeAgentState(), "web").run()).error == (
        "the group has no replicated volume gone"
    )


async def test_unparsable_drbd_status_is_inconclusive(tmp_path: Path) -> None:
    fake = FakeDrbd(tmp_path / "drbd")
    fake.kernel.proc.write_text("version: none\n")
    result = await ReplicationCheck(STATE, SubprocessRunner(), FakeAgentState(), "web", fake.kernel).run()
    assert (result.error, result.inconclusive) == ("/proc/drbd does not tell its version", True)
