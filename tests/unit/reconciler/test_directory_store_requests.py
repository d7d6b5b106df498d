"""Tests for changes to the in-sync set in a two-node cluster.

While the store has no leader, the node that wrote last decides alone. It hands the set back afterwards.
"""

from dataclasses import replace
from types import SimpleNamespace
from unittest.mock import AsyncMock

import anyio
import pytest

from hasys.conversion.records import in_sync_set_message
from hasys.directories import control_protocol
from hasys.directories.control_protocol import Role, State
from hasys.guard.protocol import Plan
from hasys.guard.state_file import PersistentState, StateFile
from hasys.model.errors import Refused, Unavailable
from hasys.model.in_sync_set import SUPERSEDE_GENERATION_STEP, Begin, CopySet, Drop, ReplicaMetadata, Report
from hasys.reconciler.replicas.directory.handover_markers import HandoverMarkers
from hasys.reconciler.replicas.directory.store_requests import PEER_REPORT_SECONDS, StoreRequestHandler
from hasys.reconciler.replicas.stand_in import hand_over
from hasys.v1 import api_pb2
from hasys.v1 import objects_pb2 as pb
from tests.support.messages import has_message

pytestmark = pytest.mark.anyio
DELEGATED_SET = CopySet({"n1": "a", "n2": "b"}, "n1", 4, 7, 9, "line", kept=True)


class HandlerHarness:
    """The store request handler of n1. The harness also acts as its cache, its store and its arbiter disk."""

    def __init__(self, data_dir, tasks=None):
        self.has_leader, self.assigned_node, self.record, self.requests = True, "n2", DELEGATED_SET, []
        self.arbiter_result, self.arbiter_writes = True, []
        local = SimpleNamespace(node="n1", is_two_node=True, can_take_over=False, data_dir=data_dir, run_dir=data_dir)
        cache = SimpleNamespace(groups=self, cluster_generation=0)
        self.context = SimpleNamespace(
            local=local,
            cache=cache,
            store=self,
            tasks=tasks,
            is_overridden=lambda group: False,
            is_thawed_to_stop=lambda group: False,
            has_leader=lambda: self.has_leader,
            leader_uptime=lambda: 60.0 * self.has_leader,
            set_standalone=self.set_standalone,
            on_sync_change=lambda: None,
        )
        self.handler = StoreRequestHandler(self.context, "shop", list, lambda state: True)

    def get(self, name):
        status = pb.GroupStatus(
            assignment=pb.Assignment(node=self.assigned_node), directories=in_sync_set_message(self.record)
        )
        return pb.Group(status=status)

    async def set_standalone(self, group, alone):
        self.arbiter_writes.append(alone)
        if isinstance(self.arbiter_result, Exception):
            raise self.arbiter_result
        return self.arbiter_result

    async def change_copy_set(self, request, timeout):
        self.requests.append(request)
        if request.HasField("give_back"):
            self.record = CopySet(DELEGATED_SET.members, "n1", generation=10)
        return api_pb2.ChangeCopySetResponse(copies=in_sync_set_message(self.record))


async def test_node_decides_locally_only_without_leader(tmp_path):
    harness = HandlerHarness(tmp_path)
    request = control_protocol.StoreRequest(1, Drop(("n2",)), 9)
    assert not (await harness.handler.handle(request, None, 4)).alone
    harness.has_leader = False
    assert (await harness.handler.handle(request, None, 4)).alone


async def test_primary_adopted_by_leader_changes_set_with_its_original_epoch(tmp_path):
    harness = HandlerHarness(tmp_path)
    state = State(Role.WRITING, "a", copies=DELEGATED_SET)
    for change in (Drop(("n2",)), Begin("a", "new")):
        await harness.handler.handle(control_protocol.StoreRequest(1, change, 9), state, 5)
    assert [request.epoch for request in harness.requests] == [DELEGATED_SET.epoch, 5]


async def test_set_is_handed_back_when_group_moves_and_not_retaken_without_leader(tmp_path):
    async with anyio.create_task_group() as tasks:
        harness = HandlerHarness(tmp_path, tasks)
        harness.handler.reconcile(None)
        assert not harness.requests, "what an earlier agent decided is not known before the copy says it"
        harness.handler.reconcile(State(Role.RECEIVING, "a", ReplicaMetadata("d", DELEGATED_SET)))
    assert [request.WhichOneof("change") for request in harness.requests] == ["give_back"]
    harness.has_leader = False
    begin = control_protocol.StoreRequest(2, Begin("a", "new", keeps=True), 9)
    assert has_message((await harness.handler.handle(begin, None, 4)).refused, "agent_directory.move_pending")
    harness.has_leader = True
    await harness.handler.handle(begin, None, 4)
    harness.has_leader = False
    assert (await harness.handler.handle(begin, None, 4)).alone


DECIDED_ALONE = replace(DELEGATED_SET, begun=73, generation=73)
"""The set after n1 has restarted without the store. The next worker starts with a report of it."""


async def lose_the_return_of_the_set(data_dir):
    """Return a harness without a leader, whose request to give the set back may still be applied."""
    async with anyio.create_task_group() as tasks:
        harness = HandlerHarness(data_dir, tasks)

        async def lose_leader(request, timeout):
            harness.has_leader, harness.assigned_node = False, "n1"
            raise Unavailable("no leader")

        harness.change_copy_set = lose_leader
        harness.handler.reconcile(State(Role.RECEIVING, "a", ReplicaMetadata("d", DECIDED_ALONE, since=9)))
    return harness


async def test_start_with_a_report_does_not_withdraw_a_return(tmp_path):
    harness = await lose_the_return_of_the_set(tmp_path)
    reply = await harness.handler.handle(control_protocol.StoreRequest(1, Report(DECIDED_ALONE, 7), 9), None, 5)
    assert not reply.alone
    assert has_message(reply.refused, "agent_directory.move_pending")


async def test_accepted_report_of_a_starting_worker_does_not_withdraw_a_return(tmp_path):
    """The store would still apply the delayed return, because the report does not begin a new term."""
    harness = await lose_the_return_of_the_set(tmp_path)
    del harness.change_copy_set
    harness.has_leader, harness.record = True, replace(DECIDED_ALONE, generation=74)
    await harness.handler.handle(control_protocol.StoreRequest(1, Report(DECIDED_ALONE, 7), 9), None, 5)
    harness.has_leader = False
    assert not (await harness.handler.handle(control_protocol.StoreRequest(2, Begin("a", "new"), 74), None, 5)).alone


@pytest.mark.parametrize("writer", ["n1", "n2"])
@pytest.mark.parametrize(("stored_term", "may_start"), [(5, False), (73, False), (75, True)])
@pytest.mark.parametrize("change", [Begin("a", "new"), Report(replace(DECIDED_ALONE, generation=203), 7)])
async def test_return_ends_when_the_store_has_a_later_term(tmp_path, writer, stored_term, may_start, change):
    """A node that takes over later sends no Begin to the store. After a power loss, its cache may be outdated."""
    harness = await lose_the_return_of_the_set(tmp_path)
    harness.record = replace(DELEGATED_SET, writer=writer, begun=stored_term, generation=stored_term)
    reply = await harness.handler.handle(control_protocol.StoreRequest(1, change, stored_term), None, 6)
    assert reply.alone == may_start


@pytest.mark.parametrize(("change", "may_start"), [(Begin("a", "new"), False), (Report(DECIDED_ALONE, 7), True)])
async def test_marker_of_an_earlier_release_keeps_its_meaning(tmp_path, change, may_start):
    """It names no term, and may have outlasted a takeover."""
    harness, marker = HandlerHarness(tmp_path), HandoverMarkers(tmp_path, tmp_path, "shop").given
    marker.parent.mkdir()
    marker.touch()
    harness.has_leader = False
    assert (await harness.handler.handle(control_protocol.StoreRequest(1, change, 9), None, 4)).alone == may_start
    harness.has_leader = True
    await harness.handler.handle(control_protocol.StoreRequest(2, Report(DECIDED_ALONE, 7), 73), None, 4)
    assert not marker.exists()


@pytest.mark.parametrize("obstacle", ["new leader", "lost request"])
@pytest.mark.parametrize("worker_start_seconds", [0.1, 10.0])
async def test_set_is_handed_back_although_the_next_worker_starts_meanwhile(tmp_path, obstacle, worker_start_seconds):
    """The next worker is silent after its first state, and the other node cannot start without the set."""
    async with anyio.create_task_group() as tasks:
        harness, began, has_worker = HandlerHarness(tmp_path, tasks), anyio.current_time(), False
        handler = StoreRequestHandler(harness.context, "shop", list, lambda state: bool(state) or not has_worker)
        await handler.handle(control_protocol.StoreRequest(1, Begin("a", "new"), 9), None, 4)
        harness.context.local.can_take_over = True
        if obstacle == "new leader":
            harness.context.leader_uptime = lambda: 1.0 + anyio.current_time() - began
        else:

            async def lose_request(request, timeout):
                del harness.change_copy_set
                raise Unavailable("no leader")

            harness.change_copy_set = lose_request
        handler.reconcile(None)
        await anyio.sleep(0.05)
        has_worker = True
        await anyio.sleep(worker_start_seconds)
        handler.reconcile(State(Role.RECEIVING, "a", ReplicaMetadata("d", DELEGATED_SET)))
    assert not harness.record.kept


async def test_set_is_handed_back_only_after_a_takeover_could_be_reported_to_a_new_leader(tmp_path):
    async with anyio.create_task_group() as tasks:
        harness = HandlerHarness(tmp_path, tasks)
        harness.context.local.can_take_over, harness.context.leader_uptime = True, lambda: 1.0
        harness.handler.reconcile(State(Role.RECEIVING, "a", ReplicaMetadata("d", DELEGATED_SET)))
        await anyio.sleep(2 * PEER_REPORT_SECONDS - 1.1)
        assert harness.record.kept
    assert not harness.record.kept


async def start_to_give_back(data_dir, tasks):
    """Return a harness whose receiving worker has reported, one second into the wait for a new leader."""
    harness = HandlerHarness(data_dir, tasks)
    harness.handler = StoreRequestHandler(
        harness.context, "shop", list, lambda state: state is None or state.role == Role.RECEIVING
    )
    harness.context.local.can_take_over, harness.context.leader_uptime = True, lambda: 1.0
    harness.handler.reconcile(State(Role.RECEIVING, "a", ReplicaMetadata("d", DELEGATED_SET)))
    await anyio.sleep(1)
    return harness


@pytest.mark.parametrize("next_state", [None, State(Role.IDLE)], ids=["no successor", "broken successor"])
async def test_set_is_handed_back_although_the_worker_dies_during_the_wait(tmp_path, next_state):
    async with anyio.create_task_group() as tasks:
        harness = await start_to_give_back(tmp_path, tasks)
        harness.handler.reconcile(next_state)
    assert not harness.record.kept


@pytest.mark.parametrize("change", [Begin("a", "new"), Report(DELEGATED_SET, 7)], ids=["begin", "report"])
async def test_metadata_from_before_a_decision_without_the_store_is_not_handed_back(tmp_path, change):
    """It may list a replica that the primary has dropped since. A worker also starts with a report."""
    async with anyio.create_task_group() as tasks:
        harness = await start_to_give_back(tmp_path, tasks)
        harness.has_leader = False
        assert (await harness.handler.handle(control_protocol.StoreRequest(1, change, 9), None, 4)).alone
        harness.has_leader = True
        harness.handler.reconcile(None)
    assert harness.record.kept


async def test_state_from_before_a_start_does_not_show_that_the_worker_has_stopped_writing(tmp_path):
    async with anyio.create_task_group() as tasks:
        harness = await start_to_give_back(tmp_path, tasks)
        harness.handler._is_idle = lambda state: state is not None and state.role == Role.RECEIVING
        await harness.handler.handle(control_protocol.StoreRequest(1, Begin("a", "new"), 9), None, 4)
        harness.handler.reconcile(State(Role.ENDING))
    assert harness.record.kept


async def test_late_reply_does_not_make_the_stored_set_current_after_a_drop_without_the_store(tmp_path):
    async with anyio.create_task_group() as tasks:
        harness, send = HandlerHarness(tmp_path, tasks), HandlerHarness.change_copy_set

        async def drop_before_the_reply(request, timeout):
            del harness.change_copy_set
            harness.has_leader = False
            assert (await harness.handler.handle(control_protocol.StoreRequest(2, Drop(("n2",)), 9), None, 4)).alone
            harness.has_leader = True
            return await send(harness, request, timeout)

        harness.change_copy_set = drop_before_the_reply
        await harness.handler.handle(control_protocol.StoreRequest(1, Begin("a", "new"), 9), None, 4)
        harness.handler.reconcile(None)
    assert harness.record.kept


def takeover_harness(data_dir):
    harness = HandlerHarness(data_dir)
    harness.context.local.can_take_over = True
    harness.assigned_node = "n1"
    harness.record = CopySet({"n1": "a"}, "n1", 4, 7, 10, "line", kept=True)
    return harness


async def test_dropping_peer_without_leader_is_recorded_on_arbiter_first(tmp_path):
    harness, drop = takeover_harness(tmp_path), control_protocol.StoreRequest(1, Drop(("n2",)), 9)
    harness.has_leader = False
    assert (await harness.handler.handle(drop, State(Role.WRITING, "a", copies=DELEGATED_SET), 4)).alone
    assert harness.arbiter_writes == [True]
    harness.arbiter_result = Refused("arbiter: the disk does not answer")
    assert not (await harness.handler.handle(drop, State(Role.WRITING, "a", copies=DELEGATED_SET), 4)).alone


async def test_store_gets_second_write_to_inform_peer_when_arbiter_fails(tmp_path):
    harness = takeover_harness(tmp_path)
    harness.arbiter_result = Refused("arbiter: the disk does not answer")
    await harness.handler.handle(
        control_protocol.StoreRequest(1, Drop(("n2",)), 9), State(Role.WRITING, "a", copies=DELEGATED_SET), 4
    )
    assert [request.WhichOneof("change") for request in harness.requests] == ["drop", "settle"]
    assert harness.requests[1].settle.above == 10 + SUPERSEDE_GENERATION_STEP


async def test_flag_is_cleared_only_by_a_set_that_is_newer_than_the_drop(tmp_path):
    async with anyio.create_task_group() as tasks:
        harness, before = takeover_harness(tmp_path), State(Role.WRITING, "a", copies=DELEGATED_SET)
        harness.context.tasks, harness.has_leader = tasks, False
        await harness.handler.handle(control_protocol.StoreRequest(1, Drop(("n2",)), 9), before, 4)
        harness.handler.reconcile(before)  # The worker has yet to apply the change.
        await anyio.wait_all_tasks_blocked()
        assert harness.arbiter_writes == [True]
        harness.handler.reconcile(State(Role.WRITING, "a", copies=replace(DELEGATED_SET, generation=75)))
    assert harness.arbiter_writes == [True, False]


async def test_outdated_set_of_a_starting_worker_does_not_clear_the_flag(tmp_path):
    async with anyio.create_task_group() as tasks:
        harness = takeover_harness(tmp_path)
        harness.context.tasks = tasks
        handler = StoreRequestHandler(harness.context, "shop", list, lambda state: True)
        handler.reconcile(State(Role.BEGINNING, "a", copies=DELEGATED_SET))
    assert harness.arbiter_writes == []


@pytest.mark.parametrize("has_leader", [True, False])
async def test_primary_that_begins_without_the_other_replica_sets_the_flag(tmp_path, has_leader):
    harness = takeover_harness(tmp_path)
    harness.has_leader = has_leader
    await harness.handler.handle(control_protocol.StoreRequest(1, Begin("a", "new"), 10), None, 4)
    assert harness.arbiter_writes == [True]


@pytest.mark.parametrize(("generation", "writes"), [(9, [True]), (73, [])], ids=["start", "running primary"])
async def test_primary_that_starts_with_a_report_sets_the_flag(tmp_path, generation, writes):
    harness = takeover_harness(tmp_path)
    harness.has_leader, harness.record = False, DELEGATED_SET
    report = Report(replace(DELEGATED_SET, members={"n1": "a"}, generation=73), 7)
    assert (await harness.handler.handle(control_protocol.StoreRequest(1, report, generation), None, 4)).alone
    assert harness.arbiter_writes == writes


@pytest.mark.parametrize(("stored_generation", "may_start"), [(9, True), (9 + SUPERSEDE_GENERATION_STEP, False)])
async def test_node_that_took_over_may_start_again_after_a_reboot(tmp_path, stored_generation, may_start):
    harness = HandlerHarness(tmp_path)
    harness.record = replace(DELEGATED_SET, writer="n2", generation=stored_generation)
    metadata = ReplicaMetadata("d", CopySet({"n1": "a"}, "n1", 5, 73, 137, "line", kept=True), "line", since=9)
    harness.handler.reconcile(State(Role.RECEIVING, "rebooted", metadata))
    assert harness.handler.is_in_sync == may_start


@pytest.mark.parametrize(("permitted", "waits"), [("", True), ("n2", False)])
async def test_rebooted_replica_waits_briefly_for_leader_to_choose_one(tmp_path, permitted, waits):
    harness = HandlerHarness(tmp_path)
    harness.record = CopySet(DELEGATED_SET.members, "n1", 4, 7, 9, "line", permitted=permitted)

    async def refuse(request, timeout):
        return api_pb2.ChangeCopySetResponse(copies=in_sync_set_message(harness.record), refused="it may lack changes")

    harness.change_copy_set = refuse
    started_at, begin = anyio.current_time(), control_protocol.StoreRequest(1, Begin("rebooted", "new"), 9)
    with anyio.fail_after(60):
        while not (await harness.handler.handle(begin, None, 4)).refused:
            pass
    assert (anyio.current_time() - started_at >= PEER_REPORT_SECONDS) == waits


async def test_primary_from_before_the_policy_drops_alone_only_after_it_has_adopted_the_set(tmp_path):
    harness = HandlerHarness(tmp_path)
    harness.has_leader, harness.record = False, replace(DELEGATED_SET, kept=False)
    state, drop = State(Role.WRITING, "a", copies=harness.record), control_protocol.StoreRequest(1, Drop(("n2",)), 9)
    assert await harness.handler.handle(drop, state, 4) == control_protocol.StoreReply(1)
    harness.record = replace(DELEGATED_SET, generation=10)
    assert await harness.handler.handle(drop, state, 4) == control_protocol.StoreReply(1, harness.record)
    state = State(Role.WRITING, "a", copies=harness.record)
    assert (await harness.handler.handle(replace(drop, generation=10), state, 4)).alone


async def test_drop_without_the_store_is_unknown_to_it_even_before_the_worker_shows_the_result(tmp_path):
    harness, state = HandlerHarness(tmp_path), State(Role.WRITING, "a", copies=DELEGATED_SET)
    assert harness.handler.is_known_to_store(state)
    harness.has_leader = False
    assert (await harness.handler.handle(control_protocol.StoreRequest(1, Drop(("n2",)), 9), state, 4)).alone
    assert not harness.handler.is_known_to_store(state)
    dropped = replace(DELEGATED_SET, members={"n1": "a"}, generation=73)
    assert not harness.handler.is_known_to_store(replace(state, copies=dropped))
    harness.record = dropped
    assert harness.handler.is_known_to_store(replace(state, copies=dropped))


@pytest.mark.parametrize("obstacle", ["", "decided alone", "still held", "still assigned", "other generation"])
async def test_stand_in_returns_only_a_fenced_set_that_the_store_knows(tmp_path, obstacle):
    harness, client = HandlerHarness(tmp_path), AsyncMock()
    begin = control_protocol.StoreRequest(1, Begin("a", "line", keeps=True), 9)
    await harness.handler.handle(begin, None, 4)
    harness = HandlerHarness(tmp_path)  # The agent has restarted.
    harness.has_leader, harness.assigned_node = False, "n1" if obstacle == "still assigned" else "n2"
    if obstacle == "decided alone":
        assert (await harness.handler.handle(replace(begin, change=Drop(("n2",))), None, 4)).alone
    state = PersistentState().with_plan(Plan("shop", 4, 1, ()))
    StateFile(tmp_path).save(state.with_permitted("shop") if obstacle == "still held" else state)
    cluster = pb.Cluster(status=pb.ClusterStatus(history=int(obstacle == "other generation")))
    client.list.return_value = api_pb2.ListResponse(objects=[pb.Object(cluster=cluster)])
    client.get.return_value = pb.Object(group=pb.Group(metadata={"name": "shop"}, status=harness.get("shop").status))

    await hand_over(SimpleNamespace(name="n1", data_dir=tmp_path, run_dir=tmp_path), client, ["shop"])
    assert client.change_copy_set.called == client.report.called == (not obstacle)
    assert (await harness.handler.handle(begin, None, 4)).alone == bool(obstacle)


@pytest.mark.parametrize("is_deciding_alone", [False, True])
async def test_primary_from_before_an_upgrade_counts_as_reported(tmp_path, is_deciding_alone):
    earlier, harness = HandlerHarness(tmp_path), HandlerHarness(tmp_path)
    earlier.has_leader, harness.assigned_node = False, "n1"
    if is_deciding_alone:  # The worker's state does not show the result yet.
        await earlier.handler.handle(control_protocol.StoreRequest(1, Drop(("n2",)), 9), None, 4)
    harness.handler.reconcile(State(Role.WRITING, "a", copies=DELEGATED_SET))
    assert HandoverMarkers(tmp_path, tmp_path, "shop").is_reported(0) != is_deciding_alone
