"""Test that a replica that has booted is compared with every reachable one, and that the newer one wins."""

from dataclasses import dataclass, field, replace
from unittest.mock import AsyncMock, Mock

import anyio
import pytest

from hasys.model.database_replica_record import Change, ReplicaRecord, apply_change
from hasys.resources.driver import PermanentError
from hasys.resources.postgresql import boot_comparison
from hasys.resources.postgresql.boot_comparison import REPORT_SECONDS, SILENCE_SECONDS
from hasys.resources.postgresql.interfaces import Peer, ReplicaState
from hasys.resources.postgresql.wal_history import WalHistory
from hasys.v1 import objects_pb2 as pb

pytestmark = pytest.mark.anyio

OWN = WalHistory("7", {1: 100, 2: 200})
NEWER = WalHistory("7", {1: 100, 2: 300})
LATER_TIMELINE = WalHistory("7", {1: 100, 2: 200, 3: 300})
RECORD = ReplicaRecord("7", primary="n1", partner="n2", line=2, number=2)


@pytest.mark.parametrize(
    ("history", "extends"),
    [
        pytest.param(NEWER, True, id="further"),
        pytest.param(LATER_TIMELINE, True, id="forks at the end"),
        pytest.param(WalHistory("7", {1: 100, 2: 250, 4: 300}), True, id="forks later"),
        pytest.param(OWN, False, id="equal"),
        pytest.param(WalHistory("7", {1: 100, 2: 150}), False, id="behind"),
        pytest.param(WalHistory("7", {1: 100, 2: 150, 3: 300}), False, id="forks earlier"),
        pytest.param(WalHistory("7", {1: 300}), False, id="abandoned timeline"),
        pytest.param(WalHistory("7", {1: 90, 2: 300}), False, id="reused timeline number"),
        pytest.param(replace(NEWER, system="8"), False, id="other database"),
        pytest.param(WalHistory(), False, id="no data"),
    ],
)
def test_history_extends_another_only_if_it_contains_all_of_it(history: WalHistory, extends: bool) -> None:
    assert history.extends(OWN) == extends


def test_history_omits_a_timeline_that_the_replica_has_not_reached() -> None:
    assert WalHistory.up_to("7", {1: 100, 2: 250}, 3, 200) == OWN


@dataclass
class Scene:
    """The replica on n1, which is about to be promoted, and what it can learn about the one on n2."""

    record: ReplicaRecord = RECORD
    server: WalHistory | None = None
    """What the server on n2 answers. Without it, the connection hangs."""
    report: pb.CopyStatus | None = None
    is_ready: bool = False
    fetch: AsyncMock = field(default_factory=lambda: AsyncMock(return_value=True))
    epoch = 1

    async def apply(self, change: Change) -> ReplicaRecord:
        self.record = apply_change(self.record, change, "n1", self.epoch, self.record.generation)
        return self.record

    async def query_server(self, context: object, peer: Peer) -> WalHistory:
        if self.server is None:
            await anyio.sleep(3)
            raise boot_comparison.UpstreamUnavailable("timeout")
        return self.server

    async def compare(self) -> float:
        """Return the seconds that the comparison takes."""
        context = Mock(node="n1", get_peer_report=lambda _: self.report, is_peer_ready=lambda _: self.is_ready)
        context.cluster.threads.run = AsyncMock(return_value=False)
        began = anyio.current_time()
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(boot_comparison, "_query_own_history", AsyncMock(return_value=OWN))
            patch.setattr(boot_comparison, "_query_server", self.query_server)
            patch.setattr(boot_comparison, "fetch_wal", self.fetch)
            await boot_comparison.catch_up_or_cede(context, self, [Peer("n2", "host")], {})
        return anyio.current_time() - began


def report_of(history: WalHistory) -> pb.CopyStatus:
    wal = pb.PostgreSQLWal(system=history.system, ends=history.ends)
    return pb.CopyStatus(state=ReplicaState.STOPPED, postgresql=pb.PostgreSQLReplica(wal=wal))


@pytest.mark.parametrize("history", [OWN, NEWER])
async def test_replica_is_promoted_once_it_has_the_wal_of_a_running_standby(history: WalHistory) -> None:
    scene = Scene(server=history)
    assert await scene.compare() == 0
    assert [call.args[2] for call in scene.fetch.await_args_list] == ([300] if history is NEWER else [])
    assert scene.record == RECORD


@pytest.mark.parametrize("record", [RECORD, RECORD.without_standbys()], ids=["in sync", "reverted record"])
@pytest.mark.parametrize(
    "peer",
    [
        pytest.param({"server": NEWER, "fetch": AsyncMock(return_value=False)}, id="WAL removed"),
        pytest.param({"server": LATER_TIMELINE}, id="later timeline"),
        pytest.param({"report": report_of(NEWER)}, id="stopped"),
    ],
)
async def test_newer_replica_takes_over_if_its_wal_cannot_be_fetched(record: ReplicaRecord, peer: dict) -> None:
    scene = Scene(record, **peer)
    with pytest.raises(PermanentError):
        await scene.compare()
    assert [scene.record.can_serve(node) for node in ("n1", "n2")] == [False, True]


async def test_ready_node_that_is_in_sync_is_awaited_however_late_it_reports() -> None:
    scene = Scene(report=pb.CopyStatus(), is_ready=True)

    async def report_late() -> None:
        await anyio.sleep(10 * REPORT_SECONDS)
        scene.report = report_of(NEWER)

    async with anyio.create_task_group() as tasks:
        tasks.start_soon(report_late)
        with pytest.raises(PermanentError):
            await scene.compare()


async def test_wait_for_a_node_without_a_working_agent_is_limited() -> None:
    assert await Scene().compare() == pytest.approx(SILENCE_SECONDS)
    assert REPORT_SECONDS <= await Scene(report=pb.CopyStatus()).compare() < REPORT_SECONDS + 5


async def test_failover_does_not_wait_for_the_lost_primary() -> None:
    assert await Scene(replace(RECORD, primary="n2", partner="n1")).compare() == 0
