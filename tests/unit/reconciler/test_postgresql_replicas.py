"""Tests that a database replica is a standby or the primary as its group moves, and ends with its resource."""

from unittest.mock import AsyncMock, create_autospec

import anyio
import pytest

from hasys.api.schema.kinds import wrap
from hasys.guard.client import OverrideStarted
from hasys.model.database_replica_record import Pair, ReplicaRecord
from hasys.model.errors import Refused
from hasys.reconciler.cluster.in_memory_object_cache import ObjectCache, WatchBatch
from hasys.reconciler.replicas.postgresql.manager import BROKEN_RETRY_SECONDS
from hasys.reconciler.replicas.two_node_record_keeper import TwoNodeRecordKeeper
from hasys.resources.application.cgroup import Cgroup
from hasys.resources.driver import PermanentError
from hasys.resources.postgresql.interfaces import ReplicaState, ReplicaStatus
from hasys.v1 import objects_pb2 as pb
from tests.proofs import proves
from tests.support.reconciler.fakes import FakeReplica, app, deleting, group, running_agent

pytestmark = [pytest.mark.anyio, proves("J4")]


def database():
    metadata = pb.Metadata(name="db", group="web", uid="7")
    return pb.PostgreSQL(metadata=metadata, spec=pb.PostgreSQLSpec(cluster="15/main"))


def assigned_group(node="n1", epoch=1, primary="n2", **assignment):
    result = group(node, epoch, **assignment)
    result.status.copies["db"].CopyFrom(
        pb.Copies(primary=primary, partner="n1", generation=epoch, system="7", number=2)
    )
    return result


def node(name):
    spec = pb.NodeSpec(addresses=["10.0.0.2", "10.1.0.2"])
    return pb.Node(metadata=pb.Metadata(name=name), spec=spec)


async def test_standby_follows_primary_until_permit_and_is_promoted_without_restart(tmp_path):
    """The previous Active stops gracefully first and writes until then. All of those writes must be replicated."""
    async with running_agent(tmp_path) as agent:
        agent.put(node("n2"), assigned_group("n2"), database())
        await anyio.sleep(1)
        assert agent.take_log() == ["gate", "db follows n2"]
        agent.put(assigned_group("n1", 2))
        await anyio.sleep(1)
        assert agent.take_log() == ["plan web@2 v1: db"]
        agent.permit("web", 2)
        await anyio.sleep(1)
        assert agent.take_log() == ["db follows no more", "db leads"]


async def test_primary_of_an_adopted_override_does_not_follow_while_it_waits_for_the_new_permit(tmp_path):
    async with running_agent(tmp_path) as agent:
        agent.guard.overrides["web"] = OverrideStarted("web", 2)
        agent.put(node("n2"), assigned_group("n2"), database())
        agent.permit("web", 2)
        await anyio.sleep(1)
        assert "db leads" in agent.take_log()
        agent.put(assigned_group("n1", 3))
        await anyio.sleep(1)
        agent.permit("web", 3)
        await anyio.sleep(1)
        assert "db follows n2" not in (log := agent.take_log())
        assert "db leads" in log


async def leave_primary_of_override(directory):
    """Run an agent that starts the primary under an override at epoch 2, and end only that agent."""
    async with running_agent(directory) as agent:
        agent.guard.overrides["web"] = OverrideStarted("web", 2)
        agent.put(node("n2"), assigned_group("n2"), database())
        agent.permit("web", 2)
        await anyio.sleep(1)
        assert "db leads" in agent.take_log()


@pytest.mark.parametrize("epoch", [2, 3])
async def test_new_agent_does_not_demote_the_primary_while_it_waits_for_a_permit(tmp_path, epoch):
    await leave_primary_of_override(tmp_path)
    async with running_agent(tmp_path) as agent:
        if epoch == 3:
            agent.guard.overrides["web"] = OverrideStarted("web", 2)
        agent.put(node("n2"), assigned_group("n1", epoch), database())
        await anyio.sleep(1)
        assert agent.take_log() == ["gate", f"plan web@{epoch} v1: db"]
        agent.guard.overrides.clear()
        agent.put(assigned_group("n2", 4, previous_node="n1", previous_epoch=epoch))
        await anyio.sleep(1)
        assert agent.take_log() == ["stop db", f"release web@{epoch}", "db follows n2"]


@pytest.mark.parametrize(
    ("agents_with_override", "has_override", "is_populated", "is_running"),
    [(0, True, True, True), (1, False, True, True), (0, False, True, False), (0, True, False, False)],
    ids=["adopted", "agent-restarts-again", "unrelated-epoch", "server-is-gone"],
)
async def test_new_agent_continues_the_primary_of_an_adopted_override(
    tmp_path, monkeypatch, agents_with_override, has_override, is_populated, is_running
):
    await leave_primary_of_override(tmp_path)
    for _ in range(agents_with_override):
        async with running_agent(tmp_path) as agent:
            agent.guard.overrides["web"] = OverrideStarted("web", 2)
            agent.put(node("n2"), assigned_group("n1", 3), database())
            await anyio.sleep(1)
    monkeypatch.setattr(Cgroup, "is_populated", lambda self: is_populated)
    keeper = create_autospec(TwoNodeRecordKeeper, instance=True, record=ReplicaRecord(primary="n1", epoch=2))
    async with running_agent(tmp_path) as agent:
        agent.guard.overrides = {"web": OverrideStarted("web", 2)} if has_override else {}
        agent.put(node("n2"), assigned_group("n1", 3), database())
        agent.replicas.get_or_create_replica(database()).keeper = keeper
        agent.permit("web", 3)
        await anyio.sleep(1)
    assert keeper.acquire.await_args.kwargs == {"is_running": is_running}


async def test_replica_follows_new_primary_after_switchover(tmp_path):
    async with running_agent(tmp_path) as agent:
        agent.put(node("n2"), assigned_group(), database())
        agent.permit("web", 1)
        await anyio.sleep(1)
        agent.take_log()
        agent.put(assigned_group("n2", 2, previous_node="n1", previous_epoch=1))
        await anyio.sleep(1)
        assert agent.take_log() == ["stop db", "release web@1", "db follows n2"]


async def test_switchover_checkpoint_precedes_stop_of_every_resource(tmp_path):
    async with running_agent(tmp_path) as agent:
        agent.put(node("n2"), assigned_group(), database(), app(after=["db"]))
        agent.permit("web", 1)
        await anyio.sleep(1)
        managed = agent.replicas.get_or_create_replica(database())
        replica = await managed.get_replica()
        replica.status, replica.checkpoint_time = ReplicaStatus(ReplicaState.PRIMARY), 20
        managed.on_change()
        await anyio.sleep(1)
        agent.take_log()
        agent.put(assigned_group("n2", 2, previous_node="n1", previous_epoch=1))
        await anyio.sleep(25)
        assert agent.take_log()[:3] == ["db has written a checkpoint", "stop app", "stop db"]


async def test_replica_is_stopped_and_unmanaged_when_resource_is_deleted(tmp_path):
    async with running_agent(tmp_path) as agent:
        agent.put(assigned_group("n2"), database())
        await anyio.sleep(1)
        agent.take_log()
        agent.put(deleting(database()))
        await anyio.sleep(1)
        assert agent.take_log() == ["db follows no more", "stop db", "db is the distribution's"]


async def test_replica_record_is_refreshed_after_refused_change(tmp_path):
    async with running_agent(tmp_path) as agent:
        agent.put(assigned_group(), database())
        record_store = agent.replicas.get_or_create_replica(database()).record_store(1)
        assert record_store.record.generation == 1

        async def refuse(request):
            agent.store.change_requests.append(request)
            raise Refused("the record of the copies has changed")

        agent.store.change_copies, agent.store.stored["web"] = refuse, assigned_group(epoch=5)
        with pytest.raises(Refused):
            await record_store.apply(Pair("n2", 9))
        (sent,) = agent.store.change_requests
        assert (sent.epoch, sent.generation, sent.pair.partner, sent.pair.floor) == (1, 1, "n2", 9)
        assert record_store.record.generation == 5


async def test_group_is_released_when_node_has_no_database(tmp_path):
    """Without a PostgreSQL cluster on this node there is nothing to stop, so the next node may start."""
    async with running_agent(tmp_path) as agent:
        agent.open_error = PermanentError("/etc/postgresql/15/main/postgresql.conf does not exist on this node")
        agent.put(node("n2"), assigned_group(), database())
        agent.permit("web", 1)
        await anyio.sleep(1)
        agent.take_log()
        agent.put(assigned_group("n2", 2, previous_node="n1", previous_epoch=1))
        await anyio.sleep(1)
        assert agent.take_log() == ["release web@1"]


async def test_last_primary_is_writable_after_it_is_unmanaged(tmp_path):
    async with running_agent(tmp_path) as agent:
        agent.put(assigned_group(primary="n1"), database())
        agent.permit("web", 1)
        await anyio.sleep(1)
        agent.take_log()
        agent.put(deleting(database()))
        await anyio.sleep(1)
        agent.delete(database())
        await anyio.sleep(1)
        assert agent.take_log()[-2:] == ["stop db", "db is the distribution's, writable"]


async def test_replica_is_unmanaged_when_group_was_deleted_while_agent_was_down(tmp_path):
    before = ObjectCache()
    before.apply(WatchBatch([(wrap(o), False) for o in (assigned_group(primary="n1"), database())], synced=True))
    async with running_agent(tmp_path) as agent:
        for name in agent.replicas.resume_tracking_replicas(before):
            agent.queue.wake(name)
        await anyio.sleep(1)
        assert agent.take_log()[-2:] == ["stop db", "db is the distribution's, writable"]


async def test_replica_of_previous_agent_is_kept_while_still_desired(tmp_path):
    before = ObjectCache()
    before.apply(WatchBatch([(wrap(o), False) for o in (assigned_group("n2"), database())], synced=True))
    async with running_agent(tmp_path) as agent:
        agent.put(node("n2"), assigned_group("n2"), database())
        for name in agent.replicas.resume_tracking_replicas(before):
            agent.queue.wake(name)
        await anyio.sleep(1)
        assert agent.take_log() == ["gate", "db follows n2"]


async def test_replica_disk_error_does_not_crash_agent(tmp_path):
    """A crash would also affect the agent's other groups."""
    async with running_agent(tmp_path) as agent:
        agent.open_error = OSError(5, "Input/output error")
        agent.put(node("n2"), assigned_group("n2"), database())
        await anyio.sleep(1)
        messages = [status.message for report in agent.store.reports for status in report.replicas.values()]
        assert "Input/output error" in messages[-1]
        agent.open_error = None
        await anyio.sleep(BROKEN_RETRY_SECONDS)
        assert agent.take_log() == ["gate", "db follows n2"]


async def test_primary_is_not_writable_after_its_node_is_removed_from_group(tmp_path):
    """Another node continues with the data, so a second writable database would diverge."""
    async with running_agent(tmp_path) as agent:
        agent.put(node("n2"), assigned_group(primary="n1"), database())
        agent.permit("web", 1)
        await anyio.sleep(1)
        without_n1 = assigned_group("n2", 2, primary="n1", previous_node="n1", previous_epoch=1)
        del without_n1.spec.nodes[:]
        without_n1.spec.nodes.add(name="n2")
        agent.put(without_n1)
        await anyio.sleep(1)
        assert agent.take_log()[-1] == "db is the distribution's"


async def test_primary_is_failed_while_its_disk_hangs(tmp_path):
    """The group moves if another replica can take over. Otherwise it stays, and nothing needs a restart."""
    async with running_agent(tmp_path) as agent:
        agent.put(node("n2"), assigned_group(), database())
        agent.permit("web", 1)
        await anyio.sleep(1)
        managed = agent.replicas.get_or_create_replica(database())
        replica = await managed.get_replica()
        for hangs, state in ((False, "Running"), (True, "Failed: no write"), (False, "Running")):
            replica.is_disk_hung, replica.status = (
                hangs,
                ReplicaStatus(ReplicaState.PRIMARY, "no write" if hangs else ""),
            )
            managed.on_change()
            await anyio.sleep(1)
            assert agent.store.reported_states("db")[-1] == state
        assert agent.take_log()[-1] == "db leads"


async def test_standby_follows_until_deleted_group_has_stopped(tmp_path):
    """Applications may commit while they shut down."""
    async with running_agent(tmp_path) as agent:
        agent.put(node("n2"), assigned_group("n2"), database())
        await anyio.sleep(1)
        for holder, version in (("n2", 2), ("", 3)):
            deleted = assigned_group(holder, version=version)
            deleted.metadata.deleting.GetCurrentTime()
            agent.put(deleted, deleting(database()))
            await anyio.sleep(1)
            assert ("stop db" in agent.take_log()) == (not holder)


async def test_primary_stays_running_when_its_spec_changes_in_place(tmp_path):
    """The replica's status does not change, so the new driver receives no notification from it."""
    async with running_agent(tmp_path) as agent:
        agent.put(node("n2"), assigned_group(primary="n1"), database())
        agent.permit("web", 1)
        await anyio.sleep(1)
        managed = agent.replicas.get_or_create_replica(database())
        (await managed.get_replica()).status = ReplicaStatus(ReplicaState.PRIMARY)
        managed.on_change()
        await anyio.sleep(1)
        before = len(agent.store.reported_states("db"))
        changed = database()
        changed.metadata.generation = 2
        changed.spec.clients.append("198.51.100.0/24")
        agent.put(changed)
        await anyio.sleep(1)
        assert set(agent.store.reported_states("db")[before:]) == {"Running"}
        assert "stop db" not in agent.take_log()


@pytest.mark.parametrize(
    ("assigned", "destination", "primary", "receivers"),
    [("n3", "", "n1", ["n3"]), ("", "n3", "n1", ["n3"]), ("", "", "n1", ["n2"]), ("n3", "", "n2", [])],
)
async def test_stopped_primary_sends_its_unlogged_tables_to_its_successor(
    tmp_path, monkeypatch, assigned, destination, primary, receivers
):
    def on_three_nodes(holder, epoch, **assignment):
        result = assigned_group(holder, epoch, primary, **assignment)
        result.spec.nodes.add(name="n3")
        result.status.copies["db"].partner = "n2" if primary == "n1" else "n1"
        result.status.destination = destination
        return result

    monkeypatch.setattr(FakeReplica, "send_unlogged_tables", send := AsyncMock(return_value=["no space"]))
    async with running_agent(tmp_path) as agent:
        agent.put(node("n2"), node("n3"), on_three_nodes("n1", 1), database())
        agent.permit("web", 1)
        await anyio.sleep(1)
        send.assert_not_called()
        agent.put(on_three_nodes(assigned, 2, previous_node="n1", previous_epoch=1))
        await anyio.sleep(1)
        assert "stop db" in agent.take_log()
        assert [peer.name for call in send.call_args_list for peer in call.args[0]] == receivers
        assert ("StopFailed" in agent.store.events()) == bool(receivers)
