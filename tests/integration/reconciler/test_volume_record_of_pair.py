"""Test the record of a DRBD volume on two nodes without a witness, with real files and the store's own rules."""

from collections.abc import AsyncIterator
from contextlib import nullcontext
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import anyio
import pytest
from anyio.abc import TaskGroup

from hasys.api.server.replica_record_updates import plan_record_change, plan_record_replacement
from hasys.config.policy_mode import Mode
from hasys.conversion.records import replica_record_of
from hasys.lease.policy_change import PolicyRecord
from hasys.model.database_replica_record import Pair, ReplicaRecord
from hasys.model.errors import Refused, Unavailable
from hasys.node.recovery import database_override
from hasys.reconciler.cluster.in_memory_object_cache import ObjectCache, WatchBatch
from hasys.reconciler.kinds.replicated_volume import VolumeRecordManager
from hasys.reconciler.replicas.postgresql.stand_in import answer_requests
from hasys.reconciler.replicas.standalone_flag import StandaloneFlag
from hasys.reconciler.replicas.two_node_record_keeper import TwoNodeContext, TwoNodeRecordKeeper
from hasys.reconciler.replicas.volumes import VolumeRecord
from hasys.resources.driver import DriverContext, PermanentError, ResourceInstance
from hasys.resources.volume.in_sync_replicas import InSyncRecorder
from hasys.resources.volume.replicated_volume import DrbdReplica
from hasys.v1 import api_pb2
from hasys.v1 import objects_pb2 as pb
from tests.proofs import proves
from tests.support.fake_volume import DISCONNECTED, IN_SYNC, STAND_ALONE, SUSPENDED, FakeDrbd
from tests.support.messages import pattern
from tests.support.waiting import until

pytestmark = [pytest.mark.anyio, pytest.mark.timeout(60), proves("B2")]
VOLUME = pb.ReplicatedVolume(metadata={"name": "data", "group": "db", "uid": "uid"}, spec={"drbd_resource": "r0"})
MODE = Mode("arbiter")


class Store:
    """The store of two nodes, which answers only while ``has_leader`` is set. Both agents see its changes at once."""

    def __init__(self) -> None:
        self.cache, self.has_leader, self.leader_since = ObjectCache(), True, anyio.current_time()
        self.agents: list[Agent] = []
        self.mode = MODE
        group = pb.Group(metadata={"name": "db"}, spec={"nodes": [{"name": "n1"}, {"name": "n2"}]})
        self.objects = {"Group": pb.Object(group=group), "ReplicatedVolume": pb.Object(replicated_volume=VOLUME)}
        self.cache.apply(WatchBatch([(obj, False) for obj in self.objects.values()], True))

    @property
    def group(self) -> pb.Group:
        return self.objects["Group"].group

    @property
    def record(self) -> ReplicaRecord:
        return replica_record_of(self.group.status.copies["data"])

    def assign(self, node: str) -> None:
        self.group.status.assignment.node = node
        self.group.status.assignment.epoch += 1
        self.publish()

    def publish(self) -> None:
        self.cache.groups["db"] = self.group
        for agent in self.agents:
            agent.manager.reconcile_standby("db")

    async def get_group(self, name: str) -> pb.Group:
        await anyio.lowlevel.checkpoint()
        if not self.has_leader:
            raise Unavailable("no majority")
        return self.group

    async def change_copies(self, request: api_pb2.ChangeCopiesRequest) -> pb.Copies:
        await self.get_group("db")
        machine: Any = SimpleNamespace(get=lambda ref: self.objects.get(ref.kind))
        if request.HasField("put"):
            mutation, record = plan_record_replacement(request, machine, PolicyRecord(MODE))
        else:
            mutation, record = plan_record_change(request, machine)
        self.objects["Group"] = mutation.put_status
        self.publish()
        return record


class Agent:
    """The agent of one node, with its DRBD and its guard."""

    def __init__(self, name: str, store: Store, directory: Path, tasks: TaskGroup) -> None:
        self.name, self.store, self.directory, self._tasks = name, store, directory / name, tasks
        self.directory.mkdir()
        self.is_standalone = self.is_taking_over = False
        self.arbiter_answers = anyio.Event()
        self.arbiter_answers.set()
        self._scope = anyio.CancelScope()
        store.agents.append(self)

    async def boot(self) -> None:
        async def run(task_status: Any) -> None:
            async with anyio.create_task_group() as tasks:
                task_status.started(tasks)
                await anyio.sleep_forever()

        self._scope.cancel()
        tasks, store = await self._tasks.start(run), self.store
        self._scope, self.drbd, self.is_mounted = tasks.cancel_scope, FakeDrbd(IN_SYNC), False
        self.flag = StandaloneFlag(store.cache, self._set_in_guard)
        context = TwoNodeContext(
            self.directory, lambda: (anyio.current_time() - store.leader_since) * store.has_leader,
            lambda _: self.is_taking_over, lambda _: self.is_taking_over, self._permit, self.flag.set, lambda: None,
            lambda: store.mode,
        )  # fmt: skip

        def create(volume: pb.ReplicatedVolume) -> VolumeRecord:
            return VolumeRecord(self.name, store.cache, store, tasks, context, volume, lambda _: self.is_mounted)  # type: ignore[arg-type]

        self.manager = VolumeRecordManager(self.name, store.cache, create)
        self.manager.reconcile_standby("db")

    async def _permit(self, group: str, epoch: int) -> bool:
        return True

    async def _set_in_guard(self, group: str, standalone: bool) -> bool:
        await self.arbiter_answers.wait()
        self.is_standalone = standalone
        return True

    async def start(self) -> None:
        instance = ResourceInstance(self.name, "db", "data", self.store.group.status.assignment.epoch)
        context = DriverContext(instance, anyio.lowlevel.checkpoint, lambda: None, lambda reason, cause: None)
        recorder = InSyncRecorder(instance, "uid", self.manager.get_or_create(VOLUME), lambda: False)
        self.replica = DrbdReplica(context, VOLUME.spec, self.drbd, recorder)  # type: ignore[arg-type]
        await self.replica.promote(lambda reason: None)
        self.is_mounted = True

    async def lose_peer(self) -> None:
        self.drbd.volume = SUSPENDED
        await self.replica.record_and_check_sync_state()

    async def wait_for_redundancy(self) -> None:
        with anyio.fail_after(20):
            while self.is_standalone or not (self.store.record.partner and self.drbd.write_hold.exists()):
                await self.replica.record_and_check_sync_state()
                await anyio.sleep(0.01)


async def refuse_flag(*_: object) -> bool:
    raise Refused("the arbiter is unusable")


@pytest.fixture
async def agents(tmp_path: Path) -> AsyncIterator[tuple[Agent, Agent]]:
    """Yield two agents. The group is assigned to the first, which has not started it."""
    async with anyio.create_task_group() as tasks:
        store = Store()
        n1, n2 = Agent("n1", store, tmp_path, tasks), Agent("n2", store, tmp_path, tasks)
        await n1.boot()
        await n2.boot()
        store.assign("n1")
        yield n1, n2
        tasks.cancel_scope.cancel()


@pytest.fixture
async def pair(agents: tuple[Agent, Agent]) -> tuple[Agent, Agent]:
    """Return the Active and a Standby that could take over."""
    await agents[0].start()
    await agents[0].wait_for_redundancy()
    await until(lambda: agents[1].manager.is_known_to_store("db"), lambda: "the records")
    assert agents[1].manager.can_take_over("db")
    return agents


async def test_writes_continue_without_the_store_only_after_a_takeover_is_ruled_out(pair: tuple[Agent, Agent]) -> None:
    n1, _ = pair
    n1.store.has_leader, n1.arbiter_answers = False, anyio.Event()
    async with anyio.create_task_group() as tasks:
        tasks.start_soon(n1.lose_peer)
        await anyio.wait_all_tasks_blocked()
        assert n1.drbd.write_hold.exists()
        n1.arbiter_answers.set()
    await n1.flag.reconcile("db", 1)
    assert (n1.is_standalone, n1.drbd.write_hold.exists()) == (True, False)


async def test_standby_that_was_dropped_without_the_store_is_not_promoted(pair: tuple[Agent, Agent]) -> None:
    n1, n2 = pair
    n1.store.has_leader = False
    await n1.lose_peer()
    await n1.boot()
    assert n1.store.record.can_serve("n2")
    n1.store.assign("n2")
    n1.store.has_leader, n2.drbd.volume = True, DISCONNECTED
    with pytest.raises(PermanentError, match=pattern("replica_record.outdated", node="n2", primary="n1")):
        await n2.start()
    assert not n2.drbd.volume.is_primary


async def test_standby_that_is_reachable_learns_of_its_drop_before_writes_continue(
    pair: tuple[Agent, Agent], monkeypatch: pytest.MonkeyPatch
) -> None:
    n1, n2 = pair
    partners = []
    monkeypatch.setattr(n1.drbd.write_hold, "lift", lambda: partners.append(n1.store.record.partner))
    while not partners:
        await n1.lose_peer()
    assert partners == [""]
    assert not n2.manager.can_take_over("db")
    await until(lambda: n2.manager.is_known_to_store("db"), lambda: "the records")
    monkeypatch.setattr(database_override.persistent_object_cache, "read_objects", lambda _: n1.store.objects.values())
    config: Any = SimpleNamespace(name="n2", policy="safe", data_dir=n2.directory)
    with pytest.raises(Refused, match=pattern("local_override.database_outdated", primary="n1")):
        database_override.check_in_sync(config, "db")


async def test_active_restarts_without_its_peer(pair: tuple[Agent, Agent]) -> None:
    n1, _ = pair
    n1.store.has_leader = False
    await n1.boot()
    n1.drbd.volume = DISCONNECTED
    await n1.start()
    assert (n1.is_standalone, n1.drbd.write_hold.exists()) == (True, False)


async def test_former_active_does_not_start_after_a_takeover(pair: tuple[Agent, Agent]) -> None:
    n1, n2 = pair
    n1.store.has_leader, n2.is_taking_over, n2.drbd.volume = False, True, DISCONNECTED
    await n2.start()
    await n1.boot()
    n1.store.has_leader, n1.drbd.volume = True, DISCONNECTED
    with pytest.raises(PermanentError, match=pattern("replica_record.outdated", node="n1", primary="n2")):
        await n1.start()


@pytest.mark.parametrize("doubt", ["", "no leader", "alone-allowed"])
async def test_node_that_took_over_starts_again_in_a_split_brain_if_the_other_agrees(
    pair: tuple[Agent, Agent], monkeypatch: pytest.MonkeyPatch, doubt: str
) -> None:
    monkeypatch.setattr("hasys.resources.volume.replicated_volume.duration_field_seconds", lambda *_: 0.01)
    n1, n2 = pair
    store = n1.store
    store.has_leader, n2.is_taking_over, n2.drbd.volume = False, True, DISCONNECTED
    await n2.start()
    store.has_leader, n2.is_taking_over, n1.is_mounted = True, False, False
    store.assign("n2")
    await until(lambda: store.record.owner == "n2", lambda: "the takeover")
    await n2.boot()
    store.has_leader, n2.drbd.volume = doubt != "no leader", STAND_ALONE
    store.mode = Mode(doubt) if doubt == "alone-allowed" else MODE
    refusal = pytest.raises(PermanentError, match=pattern("drbd_status.stand_alone", connection="StandAlone"))
    with refusal if doubt else nullcontext():
        await n2.start()
    assert n2.drbd.volume.is_primary == (not doubt)


async def test_former_owner_keeps_its_hold(pair: tuple[Agent, Agent]) -> None:
    """A paused Active must not acknowledge its suspended writes when it finds that the record has been taken."""
    n1, n2 = pair
    n1.store.assign("n2")
    await n2.start()
    await n1.lose_peer()
    assert n1.drbd.write_hold.exists()


@pytest.mark.parametrize("has_arbiter", [False, True])
async def test_owner_that_learns_of_a_takeover_during_its_drop_keeps_its_hold(
    pair: tuple[Agent, Agent], monkeypatch: pytest.MonkeyPatch, has_arbiter: bool
) -> None:
    """The copy of a paused Active still names it as the owner when it resumes."""

    async def deny(*_: object) -> bool:
        return False

    n1, n2 = pair
    store, keeper = n1.store, n1.manager.get_or_create(VOLUME).keeper
    assert keeper is not None
    monkeypatch.setattr(keeper, "_needs_synchronization", lambda: False)  # Its cache is behind.
    store.has_leader, n2.is_taking_over, n2.drbd.volume = False, True, DISCONNECTED
    await n2.start()
    store.has_leader = True
    store.assign("n2")
    await until(lambda: store.record.owner == "n2", lambda: "the takeover")
    context = replace(keeper._context, request_permit=deny, set_standalone=refuse_flag if has_arbiter else None)
    monkeypatch.setattr(keeper, "_context", context)
    await n1.lose_peer()
    assert (keeper.record.owner, n1.drbd.write_hold.exists()) == ("n2", True)


async def test_writes_continue_without_the_arbiter_once_the_standby_has_answered(
    pair: tuple[Agent, Agent], monkeypatch: pytest.MonkeyPatch
) -> None:
    n1, n2 = pair
    monkeypatch.setattr(n1.flag, "_set_in_guard", refuse_flag)
    await n1.lose_peer()
    assert (n1.drbd.write_hold.exists(), n2.manager.can_take_over("db")) == (False, False)


async def test_writes_continue_once_the_flag_is_set_although_the_standby_never_answers(
    pair: tuple[Agent, Agent], monkeypatch: pytest.MonkeyPatch
) -> None:
    n1, n2 = pair
    monkeypatch.setattr(n2.manager.get_or_create(VOLUME).keeper, "_needs_synchronization", lambda: False)
    async with anyio.create_task_group() as tasks:
        with monkeypatch.context() as outage:
            outage.setattr(n1.flag, "_set_in_guard", refuse_flag)
            tasks.start_soon(n1.lose_peer)
            await until(lambda: n1.store.record.requester, lambda: "the request")
            assert n1.drbd.write_hold.exists()
        await until(lambda: not n1.drbd.write_hold.exists(), lambda: "the end of the hold")


async def take_over_during_pause(
    pair: tuple[Agent, Agent], monkeypatch: pytest.MonkeyPatch
) -> tuple[TwoNodeRecordKeeper, TwoNodeRecordKeeper]:
    """Resume the Active after a takeover that only the arbiter shows, which it cannot reach. Return both keepers."""
    n1, n2 = pair
    store = n1.store
    own_keeper, keeper = (agent.manager.get_or_create(VOLUME).keeper for agent in pair)
    assert own_keeper is not None
    assert keeper is not None
    monkeypatch.setattr(keeper, "_needs_synchronization", lambda: False)  # It has not noticed the leader yet.
    monkeypatch.setattr(n1.flag, "_set_in_guard", refuse_flag)
    store.has_leader, n2.is_taking_over, n2.drbd.volume = False, True, DISCONNECTED
    await n2.start()
    store.has_leader = True
    return own_keeper, keeper


@pytest.mark.parametrize("keeps_group", [False, True])
async def test_resumed_owner_keeps_its_hold_while_a_takeover_is_unpublished(
    pair: tuple[Agent, Agent], monkeypatch: pytest.MonkeyPatch, keeps_group: bool
) -> None:
    own_keeper, keeper = await take_over_during_pause(pair, monkeypatch)
    n1, store = pair[0], pair[0].store
    async with anyio.create_task_group() as tasks:
        tasks.start_soon(n1.lose_peer)
        await until(lambda: store.record.requester or not n1.drbd.write_hold.exists(), lambda: "the drop")
        assert n1.drbd.write_hold.exists()
        if keeps_group:  # The Active overrules this answer, and the other node must accept that first.
            async with own_keeper._store_lock:
                await keeper.synchronize()
            await own_keeper.synchronize()
            assert (store.record.owner, store.record.requester) == ("n1", "n1")
        else:
            store.assign("n2")
        await keeper.synchronize()
    owner = "n1" if keeps_group else "n2"
    assert (store.record.owner, keeper.record.owner, n1.drbd.write_hold.exists()) == (owner, owner, not keeps_group)


async def test_drop_is_refused_if_the_answer_shows_a_takeover(
    pair: tuple[Agent, Agent], monkeypatch: pytest.MonkeyPatch
) -> None:
    """A database has only this check of the keeper."""

    async def drop() -> None:
        with pytest.raises(Refused, match=pattern("replica_record.not_owner", node="n2")):
            await own_keeper.apply(Pair("", 0), own_keeper.record.epoch)

    own_keeper, keeper = await take_over_during_pause(pair, monkeypatch)
    store = pair[0].store
    async with anyio.create_task_group() as tasks:
        tasks.start_soon(drop)
        await until(lambda: store.record.requester, lambda: "the request")
        store.assign("n2")
        await keeper.synchronize()


async def test_failed_disk_is_recorded_without_the_store(pair: tuple[Agent, Agent]) -> None:
    n1, _ = pair
    n1.store.has_leader, n1.drbd.volume = False, replace(IN_SYNC, role="Primary", disk="Diskless")
    await n1.replica.record_and_check_sync_state()
    await n1.boot()
    assert n1.manager.get_or_create(VOLUME).record.sealed


async def test_writes_wait_only_once_the_record_has_an_owner(agents: tuple[Agent, Agent]) -> None:
    n1, n2 = agents
    cache = n1.store.cache
    cache.nodes["n2"] = pb.Node(spec={"role": pb.NodeSpec.Observer})
    await n1.boot()
    await n2.boot()
    await n1.start()
    assert (n1.store.record.partner, n1.store.record.owner, n1.drbd.write_hold.exists()) == ("n2", "", False)
    n1.store.has_leader = False
    cache.nodes.clear()
    await n1.replica.record_and_check_sync_state()
    assert not n1.drbd.write_hold.exists(), "nothing could lift it"
    n1.store.has_leader = True
    await n1.wait_for_redundancy()
    assert n1.store.record.owner == "n1"


async def test_recreated_volume_inherits_no_record(agents: tuple[Agent, Agent]) -> None:
    n1, _ = agents
    n1.store.group.status.copies["data"].CopyFrom(pb.Copies(system="earlier", primary="n2", owner="n2", generation=7))
    await n1.start()
    await n1.wait_for_redundancy()
    assert (n1.store.record.system, n1.store.record.owner) == ("uid", "n1")


async def test_copy_of_a_deleted_volume_is_removed(pair: tuple[Agent, Agent]) -> None:
    n1, n2 = pair
    n1.store.cache.apply(WatchBatch([(pb.Object(replicated_volume=VOLUME), True)], True))
    n1.store.publish()
    await until(lambda: not [*n1.directory.iterdir(), *n2.directory.iterdir()], lambda: "the records")


async def test_stand_in_answers_for_a_volume(pair: tuple[Agent, Agent]) -> None:
    n1, n2 = pair
    n1._scope.cancel()
    store = n1.store
    store.agents.remove(n1)
    store.assign("n2")
    await n2.manager.get_or_create(VOLUME).keeper.synchronize(request=True)  # type: ignore[union-attr]
    config: Any = SimpleNamespace(name="n1", data_dir=n1.directory)
    await answer_requests(config, store, store.group, list(store.objects.values()))
    assert store.record.owner == "n2"
