"""Test how two agents pass a replica record between them, with real files and the store's own rules."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace

import anyio
import pytest

from hasys.conversion.records import replica_record_message, replica_record_of
from hasys.lease.policy_change import TOKENS_MODE, PolicyRecord
from hasys.model.database_replica_record import Begin, Lead, Pair, ReplicaRecord, check_generation
from hasys.model.errors import HasysError, Refused, Unavailable, Unknown
from hasys.reconciler.cluster.in_memory_object_cache import ObjectCache, WatchBatch
from hasys.reconciler.replicas import two_node_record_file
from hasys.reconciler.replicas.postgresql.stand_in import answer_requests
from hasys.reconciler.replicas.standalone_flag import DIRECTORIES, StandaloneFlag
from hasys.reconciler.replicas.two_node_record_keeper import TwoNodeContext, TwoNodeRecordKeeper
from hasys.v1 import api_pb2
from hasys.v1 import objects_pb2 as pb

pytestmark = pytest.mark.anyio
DATABASE = pb.PostgreSQL(metadata=pb.Metadata(name="server", group="db", uid="1"))


class Store:
    """The store of two nodes, which is available only while ``has_leader`` is set."""

    def __init__(self) -> None:
        self.group = pb.Group(metadata=pb.Metadata(name="db"), spec={"nodes": [{"name": "n1"}, {"name": "n2"}]})
        self.cache = ObjectCache()
        self.cache.apply(
            WatchBatch([(pb.Object(group=self.group), False), (pb.Object(postgresql=DATABASE), False)], True)
        )
        self.has_leader, self.uptime, self.responses_to_drop = True, 1e-9, 0

    @property
    def record(self) -> ReplicaRecord:
        return replica_record_of(self.group.status.copies["server"])

    def assign(self, node: str) -> int:
        self.group.status.assignment.node = node
        self.group.status.assignment.epoch += 1
        return self.group.status.assignment.epoch

    async def get_group(self, name: str) -> pb.Group:
        if not self.has_leader:
            raise Unavailable("no majority")
        return pb.Group.FromString(self.group.SerializeToString())

    async def change_copies(self, request: api_pb2.ChangeCopiesRequest) -> pb.Copies:
        check_generation(self.record.generation, request.generation)
        self.group.status.copies["server"].CopyFrom(request.put)
        self.cache.groups["db"].CopyFrom(self.group)
        if self.responses_to_drop:
            self.responses_to_drop -= 1
            raise Unknown("the response was lost")
        return request.put


class Agent:
    """The agent of one node."""

    def __init__(self, name: str, store: Store, directory: Path) -> None:
        self.name, self.store, self.directory = name, store, directory / name
        self.directory.mkdir()
        self.reboot()

    def reboot(self) -> None:
        self.is_overridden = self.is_automatic = self.is_promoted = self.is_standalone = False
        self.can_exclude_peer = True
        self.events: list[str] = []
        self.waits: list[str] = []
        context = TwoNodeContext(
            self.directory, lambda: self.store.uptime * self.store.has_leader, lambda _: self.is_overridden,
            lambda _: self.is_automatic, self._request_permit, self._set_standalone, lambda: None,
        )  # fmt: skip
        self.keeper = TwoNodeRecordKeeper(
            self.name, DATABASE, self.store.cache, self.store, context, lambda: self.is_promoted,
            lambda reason, _: self.events.append(reason),
        )  # fmt: skip

    async def _request_permit(self, group: str, epoch: int) -> bool:
        return True

    async def _set_standalone(self, resource: str, group: str, standalone: bool) -> bool:
        self.is_standalone = standalone
        return self.can_exclude_peer

    async def promote(self, epoch: int) -> None:
        with anyio.fail_after(10):
            await self.keeper.acquire(epoch, self.waits.append, is_running=False)
        number = (await self.keeper.apply(Begin(0), epoch)).number
        await self.keeper.apply(Lead(number, "system", 0), epoch)
        self.is_promoted = True

    @asynccontextmanager
    async def answering(self) -> AsyncIterator[None]:
        async def answer() -> None:
            while True:
                with suppress(HasysError):
                    await self.keeper.synchronize()
                await anyio.sleep(0.002)

        error = None
        async with anyio.create_task_group() as tasks:
            tasks.start_soon(answer)
            try:
                yield
            except Refused as e:
                error = e
            tasks.cancel_scope.cancel()
        if error is not None:
            raise error


async def promote_with_leader(agent: Agent, other: Agent, epoch: int) -> None:
    """Promote a replica while both agents follow the store."""
    async with other.answering(), agent.answering():
        await agent.promote(epoch)


@pytest.fixture
async def agents(tmp_path: Path) -> tuple[Agent, Agent]:
    """Return a primary at epoch 1, and its synchronous standby."""
    store = Store()
    n1, n2 = Agent("n1", store, tmp_path), Agent("n2", store, tmp_path)
    await promote_with_leader(n1, n2, store.assign("n1"))
    await n1.keeper.apply(Pair("n2", 0), 1)
    await n1.keeper.synchronize()
    await n2.keeper.synchronize()
    assert n2.keeper.can_take_over
    return n1, n2


async def test_former_owner_can_change_nothing_after_a_switchover(agents: tuple[Agent, Agent]) -> None:
    n1, n2 = agents
    await promote_with_leader(n2, n1, n1.store.assign("n2"))
    n1.store.has_leader = False
    n1.reboot()
    assert not n1.keeper.can_take_over
    with pytest.raises(Refused, match="handed over to n2"):
        await n1.keeper.apply(Pair("", 0), 1)


async def test_standby_that_was_dropped_without_the_store_is_not_promoted(agents: tuple[Agent, Agent]) -> None:
    n1, n2 = agents
    n1.store.has_leader, n1.is_standalone = False, False
    await n1.keeper.apply(Pair("", 0), 1)
    assert n1.is_standalone
    n1.reboot()
    n1.store.has_leader = True
    assert n1.store.record.can_serve("n2")
    with pytest.raises(Refused, match="may be older"):
        await promote_with_leader(n2, n1, n1.store.assign("n2"))
    assert n1.store.record.owner == "n1"


@pytest.mark.parametrize(("index", "uptime", "is_answered"), [(0, 60, True), (0, 1, False), (1, 60, False)])
async def test_only_the_owner_does_without_a_lost_node_in_the_last_node_mode(
    agents: tuple[Agent, Agent], index: int, uptime: float, is_answered: bool
) -> None:
    agent, lost, store = agents[index], agents[1 - index], agents[0].store
    store.cache.policy = PolicyRecord(TOKENS_MODE, 2, absent="w", pair=frozenset({"n1", "n2"}))
    store.cache.nodes[lost.name], store.uptime = pb.Node(status={"state": "Lost"}), uptime
    store.assign(agent.name)
    await agent.keeper.synchronize(request=True)
    assert (store.record.owner, store.record.requester) == ("n1", "" if is_answered else agent.name)


async def test_assigned_node_learns_of_an_override_that_ended_with_a_reboot(agents: tuple[Agent, Agent]) -> None:
    n1, n2 = agents
    n1.store.has_leader, n2.is_overridden = False, True
    await n2.promote(2)
    assert n2.keeper.record.line > 100
    n1.reboot()
    n2.reboot()
    n1.store.has_leader = True
    with pytest.raises(Refused, match="may be older than the replica on n2"):
        await promote_with_leader(n1, n2, 1)


@pytest.mark.parametrize("order", [(0, 1, 0, 1), (1, 0, 1, 0)])
async def test_serving_node_prevails_after_a_split_brain(agents: tuple[Agent, Agent], order: tuple[int, ...]) -> None:
    n1, n2 = agents
    n1.store.has_leader, n2.is_overridden = False, True
    await n1.keeper.apply(Pair("", 0), 1)
    await n2.promote(2)
    abandoned, n1.store.has_leader = n2.keeper.record.line, True
    for index in (*order, 1):
        await agents[index].keeper.synchronize()
    assert n1.keeper.record == n2.keeper.record == n1.store.record
    assert (n1.store.record.primary, n1.store.record.owner, n1.store.record.number) == ("n1", "n1", abandoned)


async def take_over(agent: Agent) -> None:
    agent.store.has_leader, agent.is_overridden, agent.is_automatic = False, True, True
    await agent.promote(2)


@pytest.mark.parametrize("order", [(0, 1), (1, 0)])
@pytest.mark.parametrize("rebooted", [0, 1])
async def test_loser_of_a_split_brain_reports_it_and_keeps_its_database(
    agents: tuple[Agent, Agent], order: tuple[int, int], rebooted: int
) -> None:
    n1, n2 = agents
    await take_over(n2)
    await n1.keeper.apply(Pair("", 0), 1)
    loser, winner = agents[rebooted], agents[1 - rebooted]
    timeline = loser.keeper.record.line
    loser.reboot()
    n1.store.assign(winner.name)
    n1.store.has_leader = True
    for index in order * 3:
        await agents[index].keeper.synchronize()
    record = loser.keeper.record
    assert (record.primary, loser.events, winner.events) == (winner.name, ["WritesDiverged"], [])
    assert timeline == record.given_up or timeline > record.line


async def test_primary_that_was_waiting_for_the_flag_has_not_diverged(agents: tuple[Agent, Agent]) -> None:
    n1, n2 = agents
    n1.store.has_leader = n1.can_exclude_peer = False
    async with anyio.create_task_group() as tasks:
        tasks.start_soon(n1.keeper.apply, Pair("", 0), 1)
        await take_over(n2)
        tasks.cancel_scope.cancel()
    n1.reboot()
    n1.store.has_leader = True
    for agent in (n2, n1):
        await agent.keeper.synchronize()
    assert (n1.keeper.record.primary, n1.keeper.record.given_up, n1.events) == ("n2", 0, [])


async def test_both_sides_of_a_split_brain_use_different_timelines(agents: tuple[Agent, Agent]) -> None:
    n1, n2 = agents
    await take_over(n2)
    timelines = [n2.keeper.record.line]
    for agent in (n1, n1, n2, n1, n2):
        await agent.promote(2)
        timelines.append(agent.keeper.record.line)
    assert len(set(timelines)) == len(timelines)


async def test_flag_is_not_cleared_before_the_promotion(agents: tuple[Agent, Agent]) -> None:
    n1, _ = agents
    n1.reboot()
    n1.is_standalone = True
    async with anyio.create_task_group() as tasks:
        tasks.start_soon(n1.keeper.run)
        await anyio.wait_all_tasks_blocked()
        assert n1.is_standalone
        n1.is_promoted = True
        n1.keeper.wake()
        await anyio.wait_all_tasks_blocked()
        assert not n1.is_standalone
        tasks.cancel_scope.cancel()


async def test_handover_with_a_lost_response_does_not_undo_the_next_owners_changes(agents: tuple[Agent, Agent]) -> None:
    n1, n2 = agents
    store, epoch = n1.store, n1.store.assign("n2")
    await n2.keeper.synchronize(request=True)
    store.responses_to_drop = 1
    with pytest.raises(Unknown):
        await n1.keeper.synchronize()
    await n2.keeper.synchronize()
    await n2.keeper.apply(Lead((await n2.keeper.apply(Begin(0), epoch)).number, "system", 0), epoch)
    await n2.keeper.apply(Pair("n1", 0), epoch)
    await n2.keeper.synchronize()
    store.assign("n1")
    store.responses_to_drop = 1
    with pytest.raises(Unknown):
        await n1.keeper.synchronize(request=True)
    await n2.keeper.synchronize()
    await n1.keeper.synchronize()
    assert (store.record.owner, store.record.primary, store.record.line) == ("n1", "n2", 2)


async def test_operator_can_end_the_wait_for_a_lost_handover(agents: tuple[Agent, Agent]) -> None:
    n1, n2 = agents
    epoch, n1.store.has_leader = n1.store.assign("n2"), False
    async with anyio.create_task_group() as tasks:
        tasks.start_soon(n2.promote, epoch)
        while not n2.waits:  # noqa: ASYNC110  # The promotion has a timeout.
            await anyio.sleep(0.002)
        assert "hasys failover db --force --to n2" in n2.waits[0]
        two_node_record_file.override_marker(two_node_record_file.record_path(n2.directory, DATABASE)).touch()
    assert n2.keeper.record.primary == "n2"


async def test_restored_store_replaces_unpublished_changes(agents: tuple[Agent, Agent]) -> None:
    n1, _ = agents
    await n1.keeper.apply(Pair("", 0), 1)
    restored = replace(n1.store.record, primary="", partner="", generation=1000)
    n1.store.group.status.copies["server"].CopyFrom(replica_record_message(restored))
    await n1.keeper.synchronize()
    assert n1.keeper.record.is_undecided


async def test_standalone_flag_stays_until_every_replicated_resource_is_in_sync() -> None:
    cache, calls = Store().cache, []
    files = pb.ReplicatedDirectory(metadata=pb.Metadata(name="files", group="db"))
    cache.apply(WatchBatch([(pb.Object(replicated_directory=files), False)], True))

    async def set_in_guard(group: str, standalone: bool) -> bool:
        calls.append(standalone)
        return True

    flag = StandaloneFlag(cache, set_in_guard)
    await flag.set("server", "db", True)
    await flag.set(DIRECTORIES, "db", False)
    assert calls == [True]
    await flag.set("server", "db", False)
    assert calls == [True, False]


async def test_record_that_the_leader_took_from_the_primary_is_not_overwritten(agents: tuple[Agent, Agent]) -> None:
    """With a third voter, the store may have dropped the standby since the primary's copy was last synchronized."""
    primary, _ = agents
    stored = primary.store.group.status.copies["server"]
    stored.owner, stored.partner, stored.generation = "", "", stored.generation + 2
    await primary.keeper.synchronize()
    assert (primary.store.record.partner, primary.keeper.record.partner) == ("", "")


async def test_standalone_flag_is_cleared_when_its_resource_is_deleted_and_in_each_new_guard() -> None:
    cache, calls = Store().cache, []

    async def set_in_guard(group: str, standalone: bool) -> bool:
        calls.append(standalone)
        return True

    flag = StandaloneFlag(cache, set_in_guard)
    await flag.set("server", "db", True)
    await flag.reconcile("db", 1)
    assert calls == [True]
    cache.apply(WatchBatch([(pb.Object(postgresql=DATABASE), True)], True))
    for session in (1, 1, 2):
        await flag.reconcile("db", session)
    assert calls == [True, False, False]


@pytest.mark.parametrize(("history", "owner"), [("in sync", "n2"), ("wrote alone", "n1"), ("lost its copy", "n1")])
async def test_stand_in_hands_over_only_to_a_complete_replica(
    agents: tuple[Agent, Agent], history: str, owner: str
) -> None:
    (n1, n2), store = agents, agents[0].store
    if history != "in sync":
        await n1.keeper.apply(Pair("", 0), 1)
    if history == "lost its copy":
        next(n1.directory.iterdir()).unlink()
    store.assign("n2")
    await n2.keeper.synchronize(request=True)
    assert store.record.can_serve("n2")
    config = SimpleNamespace(name="n1", data_dir=n1.directory)
    await answer_requests(config, store, store.group, [pb.Object(postgresql=DATABASE)])
    n1.reboot()
    assert store.record.owner == n1.keeper.record.owner == owner
