"""Test that the in-sync replicas of a volume are recorded before anything is written that only one of them has."""

from collections.abc import Callable
from dataclasses import dataclass, field, replace
from datetime import timedelta
from unittest.mock import AsyncMock, Mock

import anyio
import pytest

from hasys.model.cluster_view import Operation, OperationType
from hasys.model.database_replica_record import Change, Lead, Pair, ReplicaRecord, apply_change
from hasys.model.drbd_status import Peer, Volume
from hasys.model.errors import NotFound, Refused, Unavailable
from hasys.model.placement_records import Assignment, GroupRecord, Phase
from hasys.resources.driver import DriverContext, PermanentError, ResourceInstance, TemporaryError
from hasys.resources.volume.in_sync_replicas import STORE_TIMEOUT_SECONDS, InSyncRecorder
from hasys.resources.volume.replicated_volume import DrbdReplica
from hasys.resources.volume.shared_disk import SharedDiskDriver
from hasys.v1 import objects_pb2 as pb
from tests.proofs import proves
from tests.support.fake_volume import DISCONNECTED, IN_SYNC, RESYNCING, STAND_ALONE, SUSPENDED, FakeDrbd
from tests.support.messages import english, has_message, pattern
from tests.support.placement.directories import decide_for, make_group

pytestmark = [pytest.mark.anyio, proves("B2")]


@dataclass
class FakeRecordStore:
    """The store's replica record, which applies changes by the real rules."""

    epoch: int = 1
    record: ReplicaRecord = field(default_factory=ReplicaRecord)
    node: str = "n1"
    nodes: tuple[str, ...] = ("n1", "n2")
    error: Exception | None = None
    needs_majority: bool = True
    changes: list[Change] = field(default_factory=list)
    is_owned: bool = False
    is_undisputed: bool = False

    async def acquire(self, epoch: int, on_wait: Callable[[str], None]) -> None:
        return

    async def request_ownership(self) -> None:
        return

    def record_store(self, epoch: int) -> FakeRecordStore:
        self.epoch = epoch
        return self

    def other_nodes(self) -> list[str]:
        return [node for node in self.nodes if node != self.node]

    async def apply(self, change: Change) -> ReplicaRecord:
        self.changes.append(change)
        if self.error:
            raise self.error
        self.record = apply_change(self.record, change, self.node, self.epoch, self.record.generation)
        return self.record


def make_replica(
    store: FakeRecordStore, drbd: FakeDrbd, record_event: Callable[[str, str], None] = lambda reason, cause: None
) -> DrbdReplica:
    instance = ResourceInstance(store.node, "db", "data", store.epoch)
    context = DriverContext(instance, anyio.lowlevel.checkpoint, lambda: None, record_event)
    recorder = InSyncRecorder(instance, "uid", store, lambda: store.needs_majority)
    return DrbdReplica(context, pb.ReplicatedVolumeSpec(drbd_resource="r0"), drbd, recorder)  # type: ignore[arg-type]


def failover_candidates(store: FakeRecordStore) -> list[str]:
    group = GroupRecord(copies={"data": store.record})
    return [node for node in ("n1", "n2") if not group.outdated_reason(node)]


async def test_peer_may_take_over_only_while_in_sync() -> None:
    store, drbd, events = FakeRecordStore(), FakeDrbd(IN_SYNC), []
    replica = make_replica(store, drbd, lambda reason, cause: events.append(f"{reason}: {cause}"))
    await replica.promote(lambda reason: None)
    assert failover_candidates(store) == ["n1", "n2"]
    for volume, expected in ((DISCONNECTED, ["n1"]), (RESYNCING, ["n1"]), (IN_SYNC, ["n1", "n2"])):
        drbd.volume = volume
        await replica.record_and_check_sync_state()
        assert failover_candidates(store) == expected
    assert events == [
        "PartnerDropped: "
        + english(
            "replicated_volume.replica_dropped",
            node="n2",
            reason=english(
                "drbd_status.peer_disconnected", peer=english("drbd_status.unnamed_peer"), connection="WFConnection"
            ),
        ),
        "PartnerJoined: " + english("replicated_volume.replica_in_sync", node="n2"),
    ]
    count = len(store.changes)
    await replica.record_and_check_sync_state()
    assert len(store.changes) == count, "only changes are sent to the store"


async def test_new_primary_is_only_candidate_until_peer_has_caught_up() -> None:
    """Otherwise the old Active could return while this node is off and serve its outdated data."""
    store = FakeRecordStore(epoch=2, node="n2", record=ReplicaRecord(system="uid", primary="n1", epoch=1, partner="n2"))
    await make_replica(store, FakeDrbd(DISCONNECTED)).promote(lambda reason: None)
    assert failover_candidates(store) == ["n2"]


async def serve_alone_and_stop() -> FakeRecordStore:
    """Return the store after n1 has taken over from n2, and has been assigned the group again."""
    store = FakeRecordStore(epoch=2, record=ReplicaRecord(system="uid", primary="n2", epoch=1, partner="n1"))
    await make_replica(store, FakeDrbd(DISCONNECTED)).promote(lambda reason: None)
    store.epoch += 1
    return store


async def check_split_brain_is_refused(store: FakeRecordStore, drbd: FakeDrbd) -> None:
    replica = make_replica(store, drbd)
    replica._timeout = 0.01
    with pytest.raises(PermanentError, match=pattern("drbd_status.stand_alone", connection="StandAlone")):
        await replica.promote(lambda reason: None)


async def test_node_that_has_served_alone_starts_again_in_a_split_brain() -> None:
    store, drbd = await serve_alone_and_stop(), FakeDrbd(STAND_ALONE)
    await make_replica(store, drbd).promote(lambda reason: None)
    assert (drbd.volume.is_primary, store.record.epoch, failover_candidates(store)) == (True, 3, ["n1"])


@pytest.mark.parametrize(
    "doubt",
    ["forced", "partner", "sealed", "other volume", "no record", "three nodes", "override", "handler", "victim"],
)
async def test_split_brain_is_not_promoted_unless_the_record_settles_it(doubt: str) -> None:
    store, drbd = await serve_alone_and_stop(), FakeDrbd(STAND_ALONE)
    store.record = {
        "forced": store.record.force_primary("n2"),
        "partner": replace(store.record, partner="n2"),
        "sealed": replace(store.record, sealed=True),
        "other volume": replace(store.record, system="earlier"),
        "no record": ReplicaRecord(),
    }.get(doubt, store.record)
    store.node = "n2" if doubt == "forced" else "n1"
    store.nodes += ("n3",) if doubt == "three nodes" else ()
    store.needs_majority = doubt != "override"
    drbd.has_our_handler, drbd.has_victim_mark = doubt != "handler", doubt == "victim"
    await check_split_brain_is_refused(store, drbd)
    assert not drbd.volume.is_primary


async def test_replica_that_becomes_the_victim_during_its_promotion_is_not_mounted() -> None:
    async def set_role(*_: object) -> str:
        drbd.volume, drbd.has_victim_mark = replace(STAND_ALONE, role="Primary"), True
        return ""

    store, drbd = await serve_alone_and_stop(), FakeDrbd(STAND_ALONE)
    drbd.set_role = set_role  # type: ignore[method-assign,assignment]
    await check_split_brain_is_refused(store, drbd)
    assert drbd.has_victim_mark


async def test_outdated_replica_is_not_promoted() -> None:
    store = FakeRecordStore(epoch=2, node="n2", record=ReplicaRecord(system="uid", primary="n1", epoch=1))
    drbd = FakeDrbd(DISCONNECTED)
    with pytest.raises(PermanentError, match="r0: " + pattern("replica_record.outdated", node="n2", primary="n1")):
        await make_replica(store, drbd).promote(lambda reason: None)
    assert not drbd.volume.is_primary, "DRBD would take even a brief promotion for a split brain"


@pytest.mark.parametrize(
    ("error", "delay"), [(Unavailable("no leader"), STORE_TIMEOUT_SECONDS), (NotFound("an old store"), 0.0)]
)
async def test_failing_store_delays_promotion_without_majority_by_at_most_its_timeout(
    error: Exception, delay: float
) -> None:
    store, started_at = FakeRecordStore(error=error, needs_majority=False), anyio.current_time()
    await make_replica(store, FakeDrbd(DISCONNECTED)).promote(lambda reason: None)
    assert anyio.current_time() - started_at == pytest.approx(delay, abs=0.01)


async def test_node_under_override_promotes_before_store_knows_of_it() -> None:
    store = FakeRecordStore(
        error=Refused("db is not on n2 at epoch 2: n1 has epoch 1"), node="n2", needs_majority=False
    )
    await make_replica(store, FakeDrbd(DISCONNECTED)).promote(lambda reason: None)
    assert len(store.changes) == 1


async def test_change_is_retried_when_record_was_newer_than_known() -> None:
    store = FakeRecordStore(record=ReplicaRecord(generation=1))

    async def conflict_once(change: Change) -> ReplicaRecord:
        store.record, store.apply = ReplicaRecord(generation=2), type(store).apply.__get__(store)  # type: ignore[method-assign]
        raise Refused("the record of the copies has changed")

    store.apply = conflict_once  # type: ignore[method-assign]
    await make_replica(store, FakeDrbd(IN_SYNC)).promote(lambda reason: None)
    assert store.changes == [Lead(0, "uid", 1), Pair("n2", 1)]


async def test_volume_with_three_replicas_restricts_no_node() -> None:
    store = FakeRecordStore(
        nodes=("n1", "n2", "n3"), record=ReplicaRecord(system="uid", primary="n1", epoch=1, partner="n2")
    )
    await make_replica(store, FakeDrbd(IN_SYNC)).promote(lambda reason: None)
    assert store.record.can_serve("n3")


@pytest.mark.parametrize(("peer_at_failure", "may_take_over"), [(IN_SYNC, True), (DISCONNECTED, False)])
async def test_diskless_primary_keeps_the_peer_that_has_every_write(
    peer_at_failure: Volume, may_take_over: bool
) -> None:
    store, drbd = FakeRecordStore(), FakeDrbd(IN_SYNC)
    replica = make_replica(store, drbd)
    await replica.promote(lambda reason: None)
    for peers in (peer_at_failure.peers, DISCONNECTED.peers):
        drbd.volume = Volume("Primary", "Diskless", 4, peers)
        await replica.record_and_check_sync_state()
    assert ("n2" in failover_candidates(store)) is may_take_over
    assert replica.relies_on_peer is may_take_over
    drbd.volume = DISCONNECTED
    await replica.record_and_check_sync_state()
    assert (failover_candidates(store), replica.relies_on_peer) == (["n1"], False)


async def lose_local_disk() -> tuple[FakeRecordStore, FakeDrbd, DrbdReplica]:
    store, drbd = FakeRecordStore(), FakeDrbd(IN_SYNC)
    await (replica := make_replica(store, drbd)).promote(lambda reason: None)
    drbd.volume = Volume("Primary", "Diskless", 4, IN_SYNC.peers)
    await replica.record_and_check_sync_state()
    return store, drbd, replica


async def test_disk_that_works_again_after_a_reboot_is_not_promoted_without_its_peer() -> None:
    store, _, _ = await lose_local_disk()
    store.epoch += 1
    with pytest.raises(PermanentError, match=pattern("drbd_status.missed_writes", node="n1", peer="n2")):
        await make_replica(store, drbd := FakeDrbd(DISCONNECTED)).promote(lambda reason: None)
    assert (drbd.volume.role, store.record.partner) == ("Secondary", "n2")
    await make_replica(store, FakeDrbd(IN_SYNC)).promote(lambda reason: None)
    assert not store.record.sealed


async def test_disk_counts_again_once_it_has_been_resynced() -> None:
    store, drbd, replica = await lose_local_disk()
    for disk, peers, is_sealed in (("Inconsistent", DISCONNECTED.peers, True), ("UpToDate", IN_SYNC.peers, False)):
        drbd.volume = Volume("Primary", disk, 4, peers)
        await replica.record_and_check_sync_state()
        assert (store.record.sealed, store.record.partner) == (is_sealed, "n2")


async def test_node_whose_disk_had_failed_starts_alone_only_if_the_loss_is_accepted() -> None:
    store, _, _ = await lose_local_disk()
    stored = GroupRecord(Assignment("", 1), Phase.STOPPED, copies={"data": store.record})
    group = replace(make_group(reports={}, has_directories=False, record=stored), volumes=frozenset({"data"}))
    assert decide_for(group).groups["shop"].assignment.node == "n2"
    failover = Operation("op", OperationType.FAILOVER, group="shop", node="n1")
    waiting = decide_for(group, failover, unreachable="n2").groups["shop"]
    assert waiting.assignment.node == ""
    assert has_message(waiting.reason, "drbd_status.missed_writes", node="n1", peer="n2")
    decision = decide_for(group, replace(failover, accept_loss=True), unreachable="n2")
    forced = decision.groups["shop"]
    assert (forced.assignment.node, forced.copies["data"].sealed) == ("n1", False)
    assert "CommitsGivenUp" in [event.reason for event in decision.events]


async def start(volume: Volume) -> tuple[FakeRecordStore, FakeDrbd, DrbdReplica]:
    store, drbd = FakeRecordStore(), FakeDrbd(volume)
    await (replica := make_replica(store, drbd)).promote(lambda reason: None)
    return store, drbd, replica


@pytest.mark.parametrize("error", [Unavailable("no leader"), Refused("db is not assigned to n1")])
async def test_volume_is_not_mounted_until_store_has_confirmed_the_record(error: Exception) -> None:
    with pytest.raises(PermanentError, match=pattern("replicated_volume.record_unconfirmed")):
        await make_replica(FakeRecordStore(error=error), FakeDrbd(DISCONNECTED)).promote(lambda reason: None)


async def test_peer_that_is_lost_just_before_the_hold_exists_is_not_recorded() -> None:
    store, drbd, replica = await start(DISCONNECTED)
    drbd.volume = IN_SYNC
    drbd.write_hold.before_place = lambda: setattr(drbd, "volume", DISCONNECTED)
    await replica.record_and_check_sync_state()
    assert (failover_candidates(store), drbd.write_hold.exists()) == (["n1"], False)


async def test_peer_is_not_recorded_without_a_hold() -> None:
    store, drbd, replica = await start(DISCONNECTED)
    drbd.volume, drbd.write_hold.before_place = IN_SYNC, Mock(side_effect=OSError(28, "No space", "/run/drbd"))
    assert has_message(await replica.record_and_check_sync_state(), "replicated_volume.hold_failed", path="/run/drbd")
    assert failover_candidates(store) == ["n1"]


@pytest.mark.parametrize("error", [Unavailable("no leader"), Refused("db is not assigned to n1")])
async def test_hold_stays_until_store_has_confirmed_that_peer_is_dropped(error: Exception) -> None:
    store, drbd, replica = await start(IN_SYNC)
    drbd.volume, store.error = SUSPENDED, error
    for _ in range(3):
        assert has_message(await replica.record_and_check_sync_state(), "replicated_volume.record_unconfirmed")
    assert (drbd.write_hold.exists(), drbd.resumptions) == (True, 0)
    store.error = None
    await replica.record_and_check_sync_state()
    assert (failover_candidates(store), drbd.write_hold.exists()) == (["n1"], False)


@pytest.mark.parametrize("has_agent_restarted", [False, True])
async def test_unanswered_request_to_record_peer_is_voided_before_hold_is_lifted(has_agent_restarted: bool) -> None:
    store, drbd, replica = await start(DISCONNECTED)
    drbd.volume, store.error = IN_SYNC, Unavailable("no answer")
    await replica.record_and_check_sync_state()
    generation, drbd.volume = store.record.generation, SUSPENDED
    replica = make_replica(store, drbd) if has_agent_restarted else replica
    await replica.record_and_check_sync_state()
    assert drbd.write_hold.exists()
    store.error = None
    await replica.record_and_check_sync_state()
    assert not drbd.write_hold.exists()
    with pytest.raises(Refused):
        apply_change(store.record, Pair("n2", 0), "n1", 1, generation)


async def test_agent_that_adopts_a_recorded_peer_places_the_hold() -> None:
    store, drbd, _ = await start(IN_SYNC)
    drbd.write_hold.lift()
    await make_replica(store, drbd).record_and_check_sync_state()
    assert (failover_candidates(store), drbd.write_hold.exists()) == (["n1", "n2"], True)


async def test_writes_do_not_wait_for_the_store_in_a_group_that_runs_without_a_majority() -> None:
    store, drbd, replica = await start(IN_SYNC)
    store.error, store.needs_majority = Unavailable("no leader"), False
    for drbd.volume in (IN_SYNC, SUSPENDED):
        await replica.record_and_check_sync_state()
        assert not drbd.write_hold.exists()


async def test_volume_without_a_record_has_no_hold() -> None:
    store, drbd, replica = await start(IN_SYNC)
    store.nodes = ("n1", "n2", "n3")
    await replica.record_and_check_sync_state()
    assert not drbd.write_hold.exists()


async def test_hold_ends_with_demotion_and_does_not_block_promotion() -> None:
    store, drbd, replica = await start(IN_SYNC)
    await replica.demote()
    assert not drbd.write_hold.exists()
    await replica.promote(lambda reason: None)
    drbd.volume = DISCONNECTED
    await make_replica(store, drbd).promote(lambda reason: None)


@pytest.mark.parametrize(("at_start", "later", "resumptions"), [(True, True, 1), (True, None, 1), (False, False, 0)])
async def test_io_is_resumed_if_handler_of_hasys_does_not_return(
    at_start: bool, later: bool | None, resumptions: int
) -> None:
    _, drbd, replica = await start(IN_SYNC)
    drbd.has_our_handler = at_start
    await replica.record_and_check_sync_state()
    drbd.volume, drbd.has_our_handler = SUSPENDED, later
    for expected in (0, resumptions):
        await replica.record_and_check_sync_state()
        assert drbd.resumptions == expected


async def test_blocked_secondary_does_not_change_the_record() -> None:
    store, _, _ = await lose_local_disk()
    store.epoch, record = store.epoch + 1, store.record
    drbd = FakeDrbd(replace(DISCONNECTED, blocked=english("drbd_status.no_quorum")))
    await make_replica(store, drbd).try_to_resume_io()
    assert store.record == record


@pytest.mark.parametrize(
    ("has_our_handler", "peers", "waits"),
    [(True, DISCONNECTED.peers, True), (False, DISCONNECTED.peers, False), (True, IN_SYNC.peers, False)],
)
async def test_stop_kills_users_only_if_the_hold_is_what_suspends_io(
    has_our_handler: bool, peers: tuple[Peer, ...], waits: bool
) -> None:
    store, drbd, replica = await start(IN_SYNC)
    drbd.has_our_handler, drbd.volume = has_our_handler, replace(SUSPENDED, peers=peers)
    store.error = Refused("db is not assigned to n1")
    assert await replica.try_to_resume_io() is not waits


async def test_volume_without_the_handler_is_mounted_although_the_store_fails() -> None:
    drbd = FakeDrbd(DISCONNECTED)
    drbd.has_our_handler = False
    await make_replica(FakeRecordStore(error=Unavailable("no leader")), drbd).promote(lambda reason: None)


async def test_stop_that_waits_for_users_drops_a_lost_peer() -> None:
    store, drbd, replica = await start(IN_SYNC)
    drbd.volume, mounts = SUSPENDED, Mock(unmount=AsyncMock(return_value=("process 812 (tar)", True)))
    driver = SharedDiskDriver(Mock(), pb.ReplicatedVolumeSpec(kill_after=timedelta(hours=1)), Mock(), mounts, replica)
    with pytest.raises(TemporaryError):
        await driver._unmount(force=False)
    assert (failover_candidates(store), drbd.write_hold.exists()) == (["n1"], False)


async def test_replica_that_the_agent_refuses_is_neither_promoted_nor_recorded() -> None:
    store, drbd = FakeRecordStore(), FakeDrbd(IN_SYNC)
    replica = make_replica(store, drbd)
    replica._find_refusal = AsyncMock(return_value="reverted")
    with pytest.raises(PermanentError, match="reverted"):
        await replica.promote(lambda reason: None)
    assert (drbd.volume.is_primary, store.changes) == (False, [])
