"""A copy of a database follows while its group is elsewhere, is opened where it is, and goes with its resource."""

import anyio
import pytest

from hasys.api.schema.kinds import wrap
from hasys.model.copies import Pair
from hasys.model.errors import Refused
from hasys.postgresql.port import Standing, State
from hasys.reconciler.cache import Cache
from hasys.reconciler.cluster import Batch
from hasys.reconciler.copies import BROKEN_AGAIN
from hasys.resources.port import Permanent
from hasys.v1 import objects_pb2 as pb
from tests.proofs import proves
from tests.unit.reconciler.fakes import app, deleting, group, world

pytestmark = [pytest.mark.anyio, proves("J4")]


def database():
    metadata = pb.Metadata(name="db", group="web", uid="7")
    return pb.PostgreSQL(metadata=metadata, spec=pb.PostgreSQLSpec(cluster="15/main"))


def assigned(node="n1", epoch=1, primary="n2", **more):
    found = group(node, epoch, **more)
    found.status.copies["db"].CopyFrom(pb.Copies(primary=primary, partner="n1", generation=epoch, system="7", number=2))
    return found


def node(name):
    spec = pb.NodeSpec(addresses=["10.0.0.2", "10.1.0.2"])
    return pb.Node(metadata=pb.Metadata(name=name), spec=spec)


async def test_it_follows_the_primary_until_this_node_may_act_and_is_opened_as_it_runs(tmp_path):
    """Who had the group stops in order first, and writes until then: all of that must arrive."""
    async with world(tmp_path) as w:
        w.put(node("n2"), assigned("n2"), database())
        await anyio.sleep(1)
        assert w.take_log() == ["gate", "db follows n2"]
        w.put(assigned("n1", 2))
        await anyio.sleep(1)
        assert w.take_log() == ["plan web@2 v1: db"]
        w.permit("web", 2)
        await anyio.sleep(1)
        assert w.take_log() == ["db follows no more", "db leads"]


async def test_a_copy_whose_group_left_in_order_follows_the_new_primary(tmp_path):
    async with world(tmp_path) as w:
        w.put(node("n2"), assigned(), database())
        w.permit("web", 1)
        await anyio.sleep(1)
        w.take_log()
        w.put(assigned("n2", 2, previous_node="n1", previous_epoch=1))
        await anyio.sleep(1)
        assert w.take_log() == ["stop db", "release web@1", "db follows n2"]


async def test_the_checkpoint_of_a_switchover_precedes_the_stop_of_every_resource(tmp_path):
    async with world(tmp_path) as w:
        w.put(node("n2"), assigned(), database(), app(after=["db"]))
        w.permit("web", 1)
        await anyio.sleep(1)
        kept = w.kept.of(database())
        copy = await kept.copy()
        copy.standing, copy.checkpoint_time = Standing(State.PRIMARY), 20
        kept.told()
        await anyio.sleep(1)
        w.take_log()
        w.put(assigned("n2", 2, previous_node="n1", previous_epoch=1))
        await anyio.sleep(25)
        assert w.take_log()[:3] == ["db has written a checkpoint", "stop app", "stop db"]


async def test_a_copy_ends_with_its_resource(tmp_path):
    async with world(tmp_path) as w:
        w.put(assigned("n2"), database())
        await anyio.sleep(1)
        w.take_log()
        w.put(deleting(database()))
        await anyio.sleep(1)
        assert w.take_log() == ["db follows no more", "stop db", "db is the distribution's"]


async def test_after_a_refusal_the_record_is_the_one_that_it_was_judged_by(tmp_path):
    async with world(tmp_path) as w:
        w.put(assigned(), database())
        book = w.kept.of(database()).book(1)
        assert book.record.generation == 1

        async def refuse(request):
            w.cluster.asked.append(request)
            raise Refused("the record of the copies has changed")

        w.cluster.change_copies, w.cluster.stored["web"] = refuse, assigned(epoch=5)
        with pytest.raises(Refused):
            await book.change(Pair("n2", 9))
        (asked,) = w.cluster.asked
        assert (asked.epoch, asked.generation, asked.pair.partner, asked.pair.floor) == (1, 1, "n2", 9)
        assert book.record.generation == 5


async def test_a_group_leaves_a_node_without_its_database(tmp_path):
    """Where nobody made a cluster there is nothing to stop: the next node may begin."""
    async with world(tmp_path) as w:
        w.missing = Permanent("/etc/postgresql/15/main/postgresql.conf does not exist on this node")
        w.put(node("n2"), assigned(), database())
        w.permit("web", 1)
        await anyio.sleep(1)
        w.take_log()
        w.put(assigned("n2", 2, previous_node="n1", previous_epoch=1))
        await anyio.sleep(1)
        assert w.take_log() == ["release web@1"]


async def test_the_last_primary_can_be_written_to_when_hasys_has_left_it(tmp_path):
    async with world(tmp_path) as w:
        w.put(assigned(primary="n1"), database())
        w.permit("web", 1)
        await anyio.sleep(1)
        w.take_log()
        w.put(deleting(database()))
        await anyio.sleep(1)
        w.drop(database())
        await anyio.sleep(1)
        assert w.take_log()[-2:] == ["stop db", "db is the distribution's, writable"]


async def test_a_copy_ends_whose_group_was_deleted_while_the_agent_was_away(tmp_path):
    before = Cache()
    before.take(Batch([(wrap(o), False) for o in (assigned(primary="n1"), database())], synced=True))
    async with world(tmp_path) as w:
        for name in w.kept.recall(before):
            w.runtime.wake(name)
        await anyio.sleep(1)
        assert w.take_log()[-2:] == ["stop db", "db is the distribution's, writable"]


async def test_a_copy_that_an_earlier_agent_kept_goes_on_while_it_is_wanted(tmp_path):
    before = Cache()
    before.take(Batch([(wrap(o), False) for o in (assigned("n2"), database())], synced=True))
    async with world(tmp_path) as w:
        w.put(node("n2"), assigned("n2"), database())
        for name in w.kept.recall(before):
            w.runtime.wake(name)
        await anyio.sleep(1)
        assert w.take_log() == ["gate", "db follows n2"]


async def test_a_copy_whose_disk_fails_does_not_end_the_agent(tmp_path):
    """Its other groups would go with it."""
    async with world(tmp_path) as w:
        w.missing = OSError(5, "Input/output error")
        w.put(node("n2"), assigned("n2"), database())
        await anyio.sleep(1)
        told = [status.message for report in w.cluster.reports for status in report.copies.values()]
        assert "Input/output error" in told[-1]
        w.missing = None
        await anyio.sleep(BROKEN_AGAIN)
        assert w.take_log() == ["gate", "db follows n2"]


async def test_a_primary_whose_node_leaves_the_group_can_be_written_to_no_more(tmp_path):
    """Another node goes on with the data: two that differ would be the end."""
    async with world(tmp_path) as w:
        w.put(node("n2"), assigned(primary="n1"), database())
        w.permit("web", 1)
        await anyio.sleep(1)
        left = assigned("n2", 2, primary="n1", previous_node="n1", previous_epoch=1)
        del left.spec.nodes[:]
        left.spec.nodes.add(name="n2")
        w.put(left)
        await anyio.sleep(1)
        assert w.take_log()[-1] == "db is the distribution's"


async def test_a_primary_whose_disk_hangs_has_failed_until_the_disk_writes_again(tmp_path):
    """Its group moves if another copy can take it; else it stays, and nothing has to be started anew."""
    async with world(tmp_path) as w:
        w.put(node("n2"), assigned(), database())
        w.permit("web", 1)
        await anyio.sleep(1)
        kept = w.kept.of(database())
        copy = await kept.copy()
        for hangs, state in ((False, "Running"), (True, "Failed: no write"), (False, "Running")):
            copy.hangs, copy.standing = hangs, Standing(State.PRIMARY, "no write" if hangs else "")
            kept.told()
            await anyio.sleep(1)
            assert w.cluster.said("db")[-1] == state
        assert w.take_log()[-1] == "db leads"


async def test_a_standby_follows_until_its_deleted_group_has_stopped(tmp_path):
    """Applications may commit while they shut down."""
    async with world(tmp_path) as w:
        w.put(node("n2"), assigned("n2"), database())
        await anyio.sleep(1)
        for holder, version in (("n2", 2), ("", 3)):
            going = assigned(holder, version=version)
            going.metadata.deleting.GetCurrentTime()
            w.put(going, deleting(database()))
            await anyio.sleep(1)
            assert ("stop db" in w.take_log()) == (not holder)
