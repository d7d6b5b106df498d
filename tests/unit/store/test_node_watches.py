"""Test that in a large cluster a node's watch delivers all the objects that concern the node, and no others."""

import asyncio
import random
from collections.abc import AsyncIterator

import pytest

from hasys.api.client.resumable_watch import WatchMerger
from hasys.api.schema.kinds import Ref, ref_of
from hasys.config import SMALL_CLUSTER_MEMBERS
from hasys.model.errors import Unavailable
from hasys.store.node_watches import NodeWatches
from hasys.store.watch import MAX_BATCH_CHANGES
from hasys.v1 import objects_pb2 as pb
from hasys.v1.api_pb2 import WatchResponse
from hasys.v1.store_pb2 import Mutation
from tests.proofs import proves
from tests.support.store.builders import GROUP, CommandLog, delay, group, operation
from tests.support.store.watch_changes import ADDED, DELETED, MODIFIED, SYNCED, change_summary

pytestmark = pytest.mark.anyio


def node(name: str) -> pb.Object:
    role = pb.NodeSpec.Voter if name == "v" else pb.NodeSpec.Observer
    return pb.Object(node=pb.Node(metadata=pb.Metadata(name=name), spec=pb.NodeSpec(role=role)))


def cluster() -> tuple[CommandLog, NodeWatches]:
    log = CommandLog()
    log.must_put(*map(node, ("v", "a", "b", "c", "d")))
    return log, NodeWatches(log.machine)


async def next_names(stream: AsyncIterator[WatchResponse]) -> list[str]:
    return [name for _, name in change_summary(await anext(stream)) if name]


async def test_node_receives_its_groups_their_nodes_and_the_voters() -> None:
    log, watches = cluster()
    log.must_put(group("web", "a", "b"), delay("step"), group("other", "c", "d"), delay("far", "other"))
    assert change_summary(await anext(watches.watch("a"))) == [
        *((ADDED, name) for name in ("a", "b", "v", "step", "web")),
        (SYNCED, ""),
    ]


async def test_group_is_added_when_it_lists_node_and_deleted_once_it_has_left() -> None:
    log, watches = cluster()
    log.must_put(group("web", "b"), delay("step"))
    stream = watches.watch("a")
    await anext(stream)
    log.must_put(group("web", "a", "b"))
    assert change_summary(await anext(stream)) == [(ADDED, "b"), (ADDED, "step"), (ADDED, "web")]
    log.assign(node="a", epoch=1)
    log.must_put(group("web", "b"))
    assert change_summary(await anext(stream)) == [(MODIFIED, "web")], "it still runs there"
    log.assign(node="b", epoch=2)
    assert change_summary(await anext(stream)) == [(DELETED, "b"), (DELETED, "step"), (DELETED, "web")]


async def test_node_receives_needed_and_monitored_groups() -> None:
    log, watches = cluster()
    web, db, monitor = group("web", "a"), group("db", "c"), pb.Object()
    web.group.spec.needs.append("db")
    db.group.spec.needs.append("disk")
    monitor.monitor.metadata.name, monitor.monitor.metadata.group = "looks", "web"
    monitor.monitor.spec.group.name = "mail"
    log.must_put(web, db, monitor, group("mail", "d"))
    stream = watches.watch("a", ["Group"])
    assert await next_names(stream) == ["db", "mail", "web"]
    log.must_put(group("disk", "d"))
    assert await next_names(stream) == ["disk"]


async def test_farm_node_receives_every_instance() -> None:
    log, watches = cluster()
    instance = group("web.b", "b")
    instance.group.metadata.owner = "web"
    log.must_put(group("web", "a", "b", farm=True), instance)
    assert await next_names(watches.watch("a", ["Group"])) == ["web", "web.b"]


async def test_node_receives_events_of_its_groups_and_operations_it_executes() -> None:
    log, watches = cluster()
    log.must_put(group("web", "a"), group("other", "b"))
    events, operations = watches.watch("a", ["Event"]), watches.watch("a", ["Operation"])
    assert [await next_names(events), await next_names(operations)] == [[], []]
    for name, node_name in (("other", "b"), ("web", "a")):
        log.apply(Mutation(record=pb.Event(regarding=pb.Key(kind="Group", name=name))))
        run = operation(f"run-{node_name}")
        run.operation.spec.type, run.operation.spec.node = pb.OperationSpec.Run, node_name
        log.must_put(run)
    assert [await next_names(events), await next_names(operations)] == [["e2"], ["run-a"]]


async def test_recreated_object_is_reported_as_deleted_then_added() -> None:
    log, watches = cluster()
    log.must_put(group("web", "a"))
    stream = watches.watch("a")
    await anext(stream)
    log.delete(GROUP)
    log.must_put(group("web", "a"))
    assert change_summary(await anext(stream)) == [(DELETED, "web"), (ADDED, "web")]


@proves("bounds")
async def test_large_group_is_sent_in_batches_and_after_its_members() -> None:
    log, watches = cluster()
    log.must_put(group("web", "a"), *(delay(f"d{i}") for i in range(MAX_BATCH_CHANGES + 100)))
    stream = watches.watch("a")
    assert len(await next_names(stream)) == MAX_BATCH_CHANGES
    assert (await next_names(stream))[-1] == "web"


async def test_watches_end_and_are_cleaned_up_when_leadership_ends() -> None:
    log, watches = cluster()
    log.must_put(group("web", "a"))
    stream = watches.watch("a")
    await anext(stream)
    watches.end_all("no longer")
    with pytest.raises(Unavailable, match="no longer"):
        await anext(stream)
    assert (watches._watchers, watches._subscribers) == (set(), {})


def test_node_watches_are_not_needed_in_small_cluster() -> None:
    log, watches = cluster()
    log.must_put(*(node(f"o{i}") for i in range(SMALL_CLUSTER_MEMBERS - 5)))
    assert not watches.is_required_by_cluster_size
    log.must_put(node("one-more"))
    assert watches.is_required_by_cluster_size


@pytest.mark.parametrize("seed", range(2))
async def test_incremental_watch_matches_fresh_watch_after_random_changes(seed: int) -> None:
    """This shows that every change that concerns the node wakes its watch."""
    rng, (log, watches), merger = random.Random(seed), cluster(), WatchMerger()
    cached: dict[Ref, pb.Object] = {}

    async def follow() -> None:
        async for response in watches.watch("a"):
            for change in merger.merge(response).changes:
                if change.type == DELETED:
                    del cached[ref_of(change.object)]
                elif change.type != SYNCED:
                    cached[ref_of(change.object)] = change.object

    task = asyncio.create_task(follow())
    for step in range(150):
        for _ in range(rng.randint(1, 3)):
            apply_random_change(log, rng, step)
        await asyncio.sleep(0)
        fresh = NodeWatches(log.machine).watch("a")
        assert cached == {ref_of(entry.object): entry.object for entry in (await anext(fresh)).changes[:-1]}
        await fresh.aclose()
    task.cancel()


def apply_random_change(log: CommandLog, rng: random.Random, step: int) -> None:
    """Apply a random change, which the state machine may refuse."""
    name, other, node_name = *rng.sample("wxyz", 2), rng.choice("vabcd")
    match rng.randrange(6):
        case 0 | 1:
            desired = group(name, *rng.sample("abcd", rng.randint(1, 2)))
            desired.group.spec.needs.extend([other][: rng.randrange(2)])
            log.put(desired)
        case 2:
            log.put(delay(rng.choice("pq"), name, step))
        case 3:
            log.delete(rng.choice([Ref("Group", "", name), Ref("Delay", name, "p")]), purge=True)
        case 4 if log.machine.group(name) is not None:
            log.assign(name, node=node_name, epoch=log.index)
        case _:
            labeled = node(node_name)
            labeled.node.metadata.labels["step"] = str(step)
            log.put(labeled)
