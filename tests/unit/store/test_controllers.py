"""Test that the controllers turn placement decisions into conditional writes, and only on the leader."""

import asyncio
from collections.abc import Iterator
from dataclasses import replace

import pytest

from hasys.api.schema.kinds import wrap
from hasys.api.schema.protobuf_time_conversion import duration
from hasys.model.cluster_view import ClusterView
from hasys.model.timing import LEGACY_PROFILES, PROFILES
from hasys.placement import decide
from hasys.placement.decision_builder import DecisionBuilder
from hasys.store.leader import cluster_view, controllers
from hasys.store.leader.assignment_cache import AssignmentCache
from hasys.store.leader.cluster_status_builder import StatusBuilder
from hasys.store.state_machine import ClusterStateMachine
from hasys.v1 import monitors_pb2 as mpb
from hasys.v1 import objects_pb2 as pb
from hasys.v1 import store_pb2
from tests.support.asyncio_backend import *  # noqa: F403
from tests.support.memory_engine import MemoryEngine
from tests.support.messages import english, has_message
from tests.support.store.builders import delay, group
from tests.support.store.controller_harness import config, running_controllers


@pytest.mark.anyio
async def test_first_leader_writes_cluster_and_nodes_once() -> None:
    async with running_controllers() as env:
        cluster = env.machine.cluster()
        assert cluster is not None
        assert (cluster.spec.profile, cluster.status.cluster_id) == ("default", "id-1")
        assert [o.node.metadata.name for o in env.machine.list("Node")] == ["n1", "n2", "w"]
        written = env.machine.revision
        env.controllers.wake()
        await env.settle()
        assert env.machine.revision == written


@pytest.mark.anyio
async def test_new_group_is_assigned_to_preferred_node_with_event() -> None:
    async with running_controllers() as env:
        await env.apply_group()
        await env.settle()
        assignment = env.status().assignment
        assert (assignment.node, assignment.epoch) == ("n1", 1)
        assert "GroupAssigned" in env.event_reasons()


@pytest.mark.anyio
async def test_follower_writes_nothing() -> None:
    async with running_controllers() as env:
        env.engine.elect("n2")
        await env.settle()
        written = env.machine.revision
        env.engine.elect("n1")
        env.engine.elect("n2")
        env.controllers.wake()
        await env.settle()
        assert env.machine.revision == written
        assert env.controllers.view(asyncio.get_running_loop().time()) is None


@pytest.mark.anyio
async def test_switchover_assignment_and_operation_start_are_written_atomically(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(MemoryEngine, "leading_for", 60.0)  # grants of earlier leaders have expired
    async with running_controllers() as env:
        await env.apply_group()
        await env.settle()
        env.leases.holding["web"] = frozenset({"n1"})
        await env.create_operation("switchover-1", pb.OperationSpec.Switchover, group="web", node="n2", actor="admin")
        await env.settle()
        assignment = env.status().assignment
        assert (
            assignment.node,
            assignment.epoch,
            assignment.previous_node,
            assignment.previous_epoch,
            assignment.revoked,
        ) == ("n2", 2, "n1", 1, False)
        assert assignment.operation == "switchover-1"
        running = env.operation("switchover-1")
        assert (running.state, running.epoch) == ("Running", 2)

        env.leases.holding["web"] = frozenset({"n2"})
        env.controllers.wake()
        await env.settle()
        ended = env.operation("switchover-1")
        assert ended.state == "Succeeded"
        assert ended.HasField("duration")
        assert env.status().assignment.previous_node == "", "the old node is proven to be out of it"


@pytest.mark.anyio
async def test_wait_for_jobs_does_not_use_up_the_time_of_the_move() -> None:
    async with running_controllers() as env:
        views = cluster_view.ViewBuilder("n1", env.machine, env.engine, env.leases)
        move = pb.Operation(metadata=pb.Metadata(name="move"), spec=pb.OperationSpec(type=pb.OperationSpec.Switchover))
        views._unfinished["move"], starts = move, []
        for now, state, until in ((1, "Pending", 0), (2, "Pending", 1), (600, "Running", 0), (601, "Running", 0)):
            move.status.state, move.status.job_wait_until = state, until
            starts.append(views._pending_operations(now)[0].since)
        assert starts == [1, 2, 600, 600]


@pytest.mark.anyio
async def test_refused_operation_fails_with_reason() -> None:
    async with running_controllers() as env:
        await env.apply_group()
        await env.create_operation("switchover-1", pb.OperationSpec.Switchover, group="web", node="w", actor="admin")
        await env.settle()
        ended = env.operation("switchover-1")
        assert ended.state == "Failed"
        assert has_message(ended.message, "placement.node_not_in_group", node="w", group="web")


@pytest.mark.anyio
async def test_drain_is_stored_in_spec_and_shutdown_in_status() -> None:
    async with running_controllers() as env:
        await env.create_operation("drain-1", pb.OperationSpec.Drain, node="n1", actor="admin")
        await env.create_operation("drain-2", pb.OperationSpec.Drain, node="n2", reason="shutdown", actor="node/n2")
        await env.settle()
        n1, n2 = env.machine.node("n1"), env.machine.node("n2")
        assert n1 is not None
        assert n2 is not None
        assert n1.spec.drained
        assert not n2.spec.drained
        assert n2.status.shutdown_boot_id == "b1"
        assert env.operation("drain-1").state == env.operation("drain-2").state == "Succeeded"


@pytest.mark.anyio
async def test_deleted_group_is_purged_when_no_node_can_hold_it() -> None:
    async with running_controllers() as env:
        await env.apply_group()
        await env.settle()
        env.leases.holding["web"] = frozenset({"n1"})
        await env.write(store_pb2.Mutation(delete=pb.Key(kind="Group", name="web")))
        await env.settle()
        assert env.status().assignment.previous_node == "n1", "its node stops it in order"
        env.leases.holding["web"] = frozenset()
        env.controllers.wake()
        await env.settle()
        assert env.machine.group("web") is None
        assert "GroupDeleted" in env.event_reasons()


@pytest.mark.anyio
async def test_larger_ttl_applies_until_older_grants_expire() -> None:
    async with running_controllers() as env:
        cluster = pb.Cluster()
        stored = env.machine.cluster()
        assert stored is not None
        cluster.CopyFrom(stored)
        cluster.spec.profile = "fast"
        cluster.spec.ClearField("timing")
        await env.write(store_pb2.Mutation(put_spec=wrap(cluster)))
        changed = env.machine.cluster()
        assert changed is not None
        assert changed.status.ttl_max == duration(LEGACY_PROFILES["default"].ttl)
        view = env.controllers.view(0.0)
        assert view is not None
        assert view.timing == PROFILES["fast"].relaxed_for_max_ttl(LEGACY_PROFILES["default"].ttl), (
            "guards still keep the longer periods"
        )
        await env.settle()
        lowered = env.machine.cluster()
        assert lowered is not None
        assert lowered.status.ttl_max == duration(PROFILES["fast"].ttl)


@pytest.mark.anyio
async def test_status_shows_cluster_nodes_and_groups() -> None:
    async with running_controllers() as env:
        await env.apply_group()
        await env.settle()
        loop = asyncio.get_running_loop()
        source = StatusBuilder(
            config(), env.machine, env.engine, env.leases, AssignmentCache(env.machine), env.controllers, loop.time
        )
        status = source()
        assert (status.cluster.name, status.cluster.leader, status.cluster.quorum) == ("demo", "n1", True)
        states = {n.name: (n.role, n.state) for n in status.nodes}
        assert states == {"n1": ("Voter", "Ready"), "n2": ("Voter", "Ready"), "w": ("Witness", "Lost")}
        web = status.groups[0]
        assert (web.active, web.epoch, web.phase, dict(web.nodes)) == (
            "n1", 1, "Running", {"n1": "Active", "n2": "Standby"},
        )  # fmt: skip
        assert not web.redundant, "without the witness, the loss of the Active would end the majority"


@pytest.mark.anyio
async def test_status_tells_a_silent_guard_from_a_node_that_is_off() -> None:
    async with running_controllers() as env:
        await env.settle()
        env.leases.alive, later = set(), asyncio.get_running_loop().time() + 600
        source = StatusBuilder(
            config(), env.machine, env.engine, env.leases, AssignmentCache(env.machine), env.controllers, lambda: later
        )
        nodes = source().nodes
        assert {node.state for node in nodes} == {"Lost"}
        assert [node.name for node in nodes if has_message(node.message, "node_status.guard_silent")] == ["n1"]


@pytest.mark.anyio
async def test_status_shows_messages_of_database_replicas() -> None:
    """The message of the serving resource comes first. The serving replica and lost nodes are left out."""
    async with running_controllers() as env:
        await env.apply_group()
        replicas = {node: pb.CopyStatus(state="InStep", message=f"word of {node}") for node in ("n1", "n2", "w")}
        database = pb.PostgreSQL(
            metadata=pb.Metadata(name="pg", group="web"), spec=pb.PostgreSQLSpec(cluster="15/main"),
            status=pb.ResourceStatus(node="n1", epoch=1, state="Running", message="runs", copies=replicas),
        )  # fmt: skip
        await env.write(store_pb2.Mutation(put_spec=wrap(database)), store_pb2.Mutation(put_status=wrap(database)))
        await env.settle()
        loop = asyncio.get_running_loop()
        source = StatusBuilder(
            config(), env.machine, env.engine, env.leases, AssignmentCache(env.machine), env.controllers, loop.time
        )
        messages = {resource.name: resource.message for resource in source().groups[0].resources}
        assert messages["pg"] == "runs; n2: word of n2"


@pytest.mark.anyio
@pytest.mark.parametrize(("seen_revision", "follows"), [(None, True), (0, True), (1, False), (1 << 40, True)])
async def test_node_follows_once_agent_has_confirmed_stored_revision(seen_revision: int | None, follows: bool) -> None:
    async with running_controllers() as env:
        await env.apply_group()
        await env.settle()
        loop = asyncio.get_running_loop()
        source = StatusBuilder(
            config(), env.machine, env.engine, env.leases, AssignmentCache(env.machine), env.controllers, loop.time
        )
        if seen_revision is not None:
            source.metrics.put("n2", mpb.NodeFigures(seen=seen_revision))
        view = source.view(loop.time())
        assert view is not None
        assert (view.nodes["n2"].seen.agent_current, view.nodes["n1"].seen.agent_current) == (follows, True)


@pytest.mark.anyio
async def test_status_lists_bootstrap_members_before_first_election() -> None:
    async with running_controllers() as env:
        loop = asyncio.get_running_loop()
        env.engine.elect(None)
        source = StatusBuilder(
            config(),
            ClusterStateMachine(),
            env.engine,
            env.leases,
            AssignmentCache(env.machine),
            env.controllers,
            loop.time,
        )
        status = source()
        assert (status.cluster.name, status.cluster.profile, status.cluster.quorum) == ("demo", "default", False)
        assert [(n.name, n.role, n.state) for n in status.nodes] == [
            ("n1", "Voter", "NotReady"), ("n2", "Voter", "Lost"), ("w", "Witness", "Lost"),
        ]  # fmt: skip


@pytest.mark.anyio
async def test_status_without_leader_shows_only_local_knowledge() -> None:
    async with running_controllers() as env:
        await env.apply_group()
        await env.settle()
        loop = asyncio.get_running_loop()
        source = StatusBuilder(
            config(), env.machine, env.engine, env.leases, AssignmentCache(env.machine), env.controllers, loop.time
        )
        env.engine.elect(None)
        status = source()
        assert not status.cluster.quorum
        assert {n.name: n.state for n in status.nodes} == {"n1": "NotReady", "n2": "Lost", "w": "Lost"}
        env.leases.heard_without_leader = {"n2"}
        assert [n.state for n in source().nodes if n.name == "n2"] == ["NotReady"], "only its store has failed"
        env.leases.failed_disks = {"n2"}
        assert [n.message for n in source().nodes if n.name == "n2"] == [english("node_condition.disk_failed")]
        web = status.groups[0]
        assert (web.active, web.phase, dict(web.nodes)) == ("", "Blocked", {})
        assert web.reason == english("group_status.no_quorum", node="n1") + "; " + english(
            "group_status.last_recorded_on", phase="Running", node="n1"
        )


@pytest.mark.anyio
async def test_new_leader_reads_large_store_in_time_slices(monkeypatch: pytest.MonkeyPatch) -> None:
    """Heartbeats in the same process must continue meanwhile."""
    monkeypatch.setattr(cluster_view, "TIME_SLICE_SECONDS", 0.0)
    async with running_controllers() as env:
        for number in range(20):
            await env.apply_group(f"g{number}")
        await env.settle()
        heartbeats = 0

        async def heartbeat() -> None:
            nonlocal heartbeats
            while True:
                heartbeats += 1
                await asyncio.sleep(0)

        heartbeat_task = asyncio.create_task(heartbeat())
        fresh = cluster_view.ViewBuilder("n1", env.machine, env.engine, env.leases)
        await fresh.read_changes_incrementally()
        heartbeat_task.cancel()
        assert heartbeats >= 20
        assert list(fresh.read_changes()) == []


@pytest.mark.anyio
async def test_two_node_status_shows_policy_and_no_failover_bound() -> None:
    async with running_controllers() as env:
        await env.apply_group()
        await env.settle()
        loop = asyncio.get_running_loop()

        class TokenModeControllers:
            read_changes = env.controllers.read_changes

            def view(self, now: float) -> ClusterView | None:
                cluster_view = env.controllers.view(now)
                return None if cluster_view is None else replace(cluster_view, uses_tokens=True)

        safe = replace(config(), policy="safe")
        source = StatusBuilder(
            safe, env.machine, env.engine, env.leases, AssignmentCache(env.machine), TokenModeControllers(), loop.time
        )
        status = source()
        assert status.cluster.policy == "safe"
        assert not status.cluster.HasField("failover_bound")
        assert not status.groups[0].HasField("failover_bound")
        env.engine.elect(None)
        assert has_message(source().groups[0].reason, "group_status.nodes_keep_groups")


@pytest.mark.anyio
async def test_resource_changes_are_debounced_but_operations_are_not(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(controllers, "MIN_DEBOUNCE_SECONDS", 3600.0)
    async with running_controllers() as env:
        await env.apply_group()
        await env.settle()
        passes: list[float] = []
        view = env.controllers.view

        def counting_view(now: float) -> ClusterView | None:
            passes.append(now)
            return view(now)

        monkeypatch.setattr(env.controllers, "view", counting_view)

        for seconds in (1, 2, 3):
            await env.write(store_pb2.Mutation(put_spec=delay("d", seconds=seconds)))
        for _ in range(10):
            await asyncio.sleep(0.001)
        assert passes == []

        await env.create_operation("switchover-1", pb.OperationSpec.Switchover, group="web", node="w", actor="admin")
        await env.settle()
        assert passes
        assert env.operation("switchover-1").state == "Failed"


@pytest.mark.anyio
async def test_farm_rebalance_does_not_trigger_another_pass_by_itself(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """The guards' reports go first. With 100 nodes, a pass takes longer than the guards need for the whole change."""
    monkeypatch.setattr(controllers, "RETRY_SECONDS", 3600.0)
    async with running_controllers() as env:
        await env.apply_group()
        await env.settle()
        passes: list[ClusterView] = []

        def rebalance(builder: DecisionBuilder) -> Iterator[None]:
            passes.append(builder.view)
            if len(passes) == 1:
                builder.set_group_record("web", replace(builder.groups["web"].record, shares={"n1": 1}))
                builder.add_group_event("web", "ClientsShared", cause="n1 1 %")
            return iter(())

        monkeypatch.setattr(controllers, "evaluate_placement_in_steps", rebalance)
        env.controllers.wake()
        await env.settle()
        assert len(passes) == 1
        assert "ClientsShared" in env.event_reasons()

        await env.apply_group(nodes=("n2", "n1"))
        await env.settle()
        assert len(passes) == 2, "anybody else's change is looked at"


@pytest.mark.anyio
async def test_long_decision_yields_and_does_not_overwrite_concurrent_change(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """With thousands of groups, a decision takes longer than a heartbeat can wait."""
    monkeypatch.setattr(decide, "OBJECTS_PER_STEP", 1)
    monkeypatch.setattr(controllers, "MAX_CHANGES_PER_BATCH", 2)
    async with running_controllers() as env:
        await env.settle()
        late = [wrap(pb.Group(metadata=pb.Metadata(name="g0"), spec=pb.GroupSpec(nodes=[pb.GroupNode(name="n2")])))]

        def evaluate_with_race(builder: DecisionBuilder) -> Iterator[None]:
            for _ in decide.evaluate_placement_in_steps(builder):
                if late and builder.has_new_epoch("g0"):
                    command = store_pb2.Command(mutations=[store_pb2.Mutation(put_spec=late.pop())])
                    asyncio.get_running_loop().call_soon(env.engine.apply_now, command.SerializeToString())
                yield

        monkeypatch.setattr(controllers, "evaluate_placement_in_steps", evaluate_with_race)
        await env.write(*(store_pb2.Mutation(put_spec=group(f"g{number}", "n1")) for number in range(5)))
        await env.settle()
        assert not late
        assert [env.status(f"g{number}").assignment.node for number in range(5)] == ["n2", "n1", "n1", "n1", "n1"]
        assert env.status("g0").assignment.epoch == 1, "it never went to the node that it had named before"


@pytest.mark.anyio
async def test_follower_defers_resource_changes_until_it_leads(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(controllers, "MIN_INTERVAL_SECONDS", 0.0)
    monkeypatch.setattr(controllers, "MIN_DEBOUNCE_SECONDS", 0.0)
    monkeypatch.setattr(controllers, "FOLLOWER_DEBOUNCE_SECONDS", 3600.0)
    async with running_controllers() as env:
        await env.apply_group()
        await env.settle()
        env.engine.elect("n2")
        await env.settle()
        for seconds in (1, 2, 3):
            await env.write(store_pb2.Mutation(put_spec=delay("d", seconds=seconds)))
        for _ in range(10):
            await asyncio.sleep(0.001)
        unread = list(env.controllers.read_changes())
        assert len(unread) == 1

        env.engine.elect("n1")
        await env.settle()
        assert list(env.controllers.read_changes()) == []


@pytest.mark.anyio
async def test_first_grant_of_epoch_is_recorded_with_its_time_and_cause() -> None:
    async with running_controllers() as env:
        await env.apply_group()
        await env.settle()
        assignment = env.status().assignment
        now = asyncio.get_running_loop().time()
        env.leases.granted = [
            ("web", assignment.node, assignment.epoch, now - 3600.0),
            ("web", "n2", 77, now),
            ("gone", "n1", 1, now),
        ]
        env.controllers.wake()
        await env.settle()
        (event,) = [o.event for o in env.machine.list("Event") if o.event.reason == "GroupGranted"]
        (assigned,) = [o.event for o in env.machine.list("Event") if o.event.reason == "GroupAssigned"]
        assert (event.node, event.epoch, event.cause, event.clock) == (
            assignment.node,
            assignment.epoch,
            english("placement.handover_no_holder"),
            "n1",
        )
        age = asyncio.get_running_loop().time() - (now - 3600)  # The virtual clock runs ahead of the wall clock.
        assert 3000 < (assigned.time.ToNanoseconds() - event.time.ToNanoseconds()) / 1e9 <= age


@pytest.mark.anyio
async def test_resource_added_to_group_fenced_while_empty_can_be_deleted() -> None:
    async with running_controllers() as env:
        await env.apply_group()
        await env.settle()
        env.leases.released["n1"] = {"web": 1}
        env.engine.elect("n2")
        await env.settle()
        env.engine.elect("n1")  # after a loss of quorum, the new leader finds it fenced
        await env.settle()
        assert (env.status().assignment.node, env.status().assignment.epoch, env.status().phase) == ("n1", 2, "Running")

        pause = delay("pause")
        await env.write(store_pb2.Mutation(put_spec=pause))
        for state, gone in (("Running", False), ("Stopped", True)):
            pause.delay.status.CopyFrom(pb.ResourceStatus(node="n1", epoch=2, state=state, gone=gone))
            await env.write(store_pb2.Mutation(put_status=pause))
            await env.settle()
            assert env.status().phase == "Running"
            if not gone:
                await env.write(store_pb2.Mutation(delete=pb.Key(kind="Delay", group="web", name="pause")))
        assert env.machine.list("Delay") == []
