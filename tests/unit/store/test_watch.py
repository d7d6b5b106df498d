"""Test watches: no missed or repeated changes, bounded memory, and a clear error when resuming is impossible."""

import asyncio
import sys
import time
from collections.abc import AsyncIterator

import pytest

from hasys.api.schema.errors import Relist
from hasys.api.schema.kinds import Ref
from hasys.model.errors import Unavailable
from hasys.store import watch
from hasys.store.watch import WatchHub
from hasys.v1 import objects_pb2 as pb
from hasys.v1.api_pb2 import WatchResponse
from hasys.v1.store_pb2 import Mutation
from tests.proofs import proves
from tests.support.messages import pattern
from tests.support.store.builders import GROUP, CommandLog, delay, group, vip
from tests.support.store.watch_changes import ADDED, DELETED, MODIFIED, SYNCED, change_summary

pytestmark = pytest.mark.anyio


async def take(stream: AsyncIterator[WatchResponse], count: int) -> list[tuple[int, str]]:
    """Return at least the next ``count`` changes of the stream."""
    changes: list[tuple[int, str]] = []
    while len(changes) < count:
        changes += change_summary(await anext(stream))
    return changes


async def test_watch_sends_existing_objects_then_synced_then_changes_in_order() -> None:
    log = CommandLog()
    hub = WatchHub(log.machine)
    log.must_put(group(), vip())
    stream = hub.watch()
    assert await take(stream, 3) == [(ADDED, "web"), (ADDED, "ip"), (SYNCED, "")]
    log.must_put(delay("a"))
    log.delete(Ref("Delay", "web", "a"))
    assert await take(stream, 4) == [(ADDED, "a"), (MODIFIED, "web"), (DELETED, "a"), (MODIFIED, "web")]


@proves("bounds")
async def test_watch_holds_no_references_to_listed_objects() -> None:
    """Otherwise each watch would retain its whole initial state for as long as it lives."""
    log = CommandLog()
    hub = WatchHub(log.machine)
    log.must_put(group(), vip())
    listed = log.machine.get(Ref("VirtualIP", "web", "ip"))
    references = sys.getrefcount(listed)
    stream = hub.watch()
    await take(stream, 3)
    log.must_put(delay("a"))
    await take(stream, 2)
    assert sys.getrefcount(listed) == references


async def test_change_between_list_and_first_wait_is_not_missed() -> None:
    log = CommandLog()
    hub = WatchHub(log.machine)
    stream = hub.watch(["Group"])
    assert await take(stream, 1) == [(SYNCED, "")]
    log.must_put(group("a"))
    log.must_put(group("b"))
    assert await take(stream, 2) == [(ADDED, "a"), (ADDED, "b")]


async def test_watch_filters_by_kind_and_group() -> None:
    log = CommandLog()
    hub = WatchHub(log.machine)
    stream = hub.watch(["VirtualIP", "Event"], "web")
    await take(stream, 1)
    log.must_put(group(), group("db"), vip(), vip("other", "db", "10.77.0.9/24"), delay("d"))
    log.apply(Mutation(record=pb.Event(reason="X", regarding=GROUP.key())))
    log.apply(Mutation(record=pb.Event(reason="Y", regarding=pb.Key(kind="Group", name="db"))))
    log.must_put(vip("last", "web", "10.77.0.8/24"))
    assert await take(stream, 3) == [(ADDED, "ip"), (ADDED, "e1"), (ADDED, "last")]


async def test_resumed_watch_sends_exactly_the_later_changes() -> None:
    log = CommandLog()
    hub = WatchHub(log.machine)
    for number in range(6):
        log.must_put(group(f"g{number}"))
    stream = hub.watch(start=4)
    assert await take(stream, 2) == [(ADDED, "g4"), (ADDED, "g5")]


@proves("bounds")
async def test_resuming_from_before_history_requires_relist() -> None:
    log = CommandLog()
    hub = WatchHub(log.machine, history=3)
    for number in range(6):
        log.must_put(group(f"g{number}"))
    with pytest.raises(Relist):
        hub.watch(start=2)
    assert await take(hub.watch(start=3), 3) == [(ADDED, "g3"), (ADDED, "g4"), (ADDED, "g5")]


async def test_resuming_from_future_version_requires_relist() -> None:
    log = CommandLog()
    hub = WatchHub(log.machine)
    log.must_put(group())
    with pytest.raises(Relist):
        hub.watch(start=2)


@proves("bounds", "T15")
async def test_slow_watcher_must_relist_instead_of_being_buffered() -> None:
    log = CommandLog()
    hub = WatchHub(log.machine, history=10)
    stream = hub.watch()
    await take(stream, 1)
    for number in range(11):
        log.must_put(group(f"g{number}"))
    with pytest.raises(Relist, match=pattern("store_watch.too_slow")):
        await anext(stream)


@proves("bounds")
async def test_history_is_bounded_in_bytes() -> None:
    log = CommandLog()
    hub = WatchHub(log.machine, history_bytes=20_000)
    for number in range(30):
        large = group(f"g{number}")
        large.group.metadata.labels["text"] = "x" * 4_000
        log.must_put(large)
    assert 1 <= len(hub._history) <= 5
    with pytest.raises(Relist):
        hub.watch(start=10)
    assert await take(hub.watch(start=29), 1) == [(ADDED, "g29")]


async def test_old_changes_are_retained_only_in_encoded_form() -> None:
    """A parsed object takes many times its encoded size, which is all that the limit in bytes counts."""
    log = CommandLog()
    hub = WatchHub(log.machine)
    log.must_put(group("first"))
    start = log.machine.revision
    log.must_put(group())
    old = log.machine.get(GROUP)
    references = sys.getrefcount(old)
    log.must_put(*(group(f"g{number}") for number in range(watch.MAX_BATCH_CHANGES)))
    assert sys.getrefcount(old) == references - 1
    response = await anext(hub.watch(["Group"], "web", start))
    assert [change.object for change in response.changes] == [old]


async def test_snapshot_restore_ends_watches_and_resets_history() -> None:
    log = CommandLog()
    hub = WatchHub(log.machine)
    log.must_put(group("first"))
    log.must_put(group())
    stream = hub.watch()
    await take(stream, 3)
    log.machine.restore(9, log.machine.snapshot())
    with pytest.raises(Unavailable):
        await anext(stream)
    with pytest.raises(Relist):
        hub.watch(start=1)


async def test_watch_can_resume_in_middle_of_command_larger_than_batch(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(watch, "MAX_BATCH_CHANGES", 2)
    log = CommandLog()
    hub = WatchHub(log.machine)
    log.must_put(group("first"))
    log.must_put(*(group(f"g{number}") for number in range(5)))
    stream = hub.watch(start=1)
    responses = [await anext(stream) for _ in range(3)]
    assert [len(response.changes) for response in responses] == [2, 2, 1]
    assert [response.resource_version for response in responses] == [1, 1, 2]
    assert len(await take(hub.watch(start=responses[0].resource_version), 5)) == 5


async def test_idle_watcher_receives_progress_notification(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(watch, "PROGRESS_SECONDS", 0.0)
    log = CommandLog()
    hub = WatchHub(log.machine)
    stream = hub.watch(["Delay"])
    await take(stream, 1)
    log.must_put(group())
    response = await anext(stream)
    assert change_summary(response) == [(WatchResponse.PROGRESS, "")]
    assert response.resource_version == 1


async def test_cancelled_watcher_is_cleaned_up() -> None:
    log = CommandLog()
    hub = WatchHub(log.machine)
    stream = hub.watch()
    await take(stream, 1)
    waiting = asyncio.ensure_future(anext(stream))
    await asyncio.sleep(0)
    waiting.cancel()
    await asyncio.gather(waiting, return_exceptions=True)
    assert not hub._waiters


async def test_ten_thousand_changes_take_less_than_five_cpu_seconds() -> None:
    log = CommandLog()
    hub = WatchHub(log.machine)
    log.must_put(group())
    stream = hub.watch(["Delay"])
    await take(stream, 1)
    started_at = time.process_time()
    for number in range(10_000):
        log.must_put(delay("d", seconds=number + 1))
    assert len(await take(stream, 10_000)) == 10_000
    assert time.process_time() - started_at < 5.0


def labeled_group(name: str, **labels: str) -> pb.Object:
    obj = group(name)
    obj.group.metadata.labels.update(labels)
    return obj


async def test_label_selector_adds_and_deletes_objects_as_labels_change() -> None:
    """A resuming watcher may hold an object that has lost its label meanwhile, so it receives a deletion."""
    log = CommandLog()
    hub = WatchHub(log.machine)
    log.must_put(labeled_group("web", tier="front"), labeled_group("db", tier="back"))
    stream = hub.watch(["Group"], labels={"tier": "front"})
    assert await take(stream, 2) == [(ADDED, "web"), (SYNCED, "")]
    start_version = log.machine.revision
    log.must_put(labeled_group("db", tier="front"))
    log.must_put(labeled_group("web", tier="front", floor="2"))
    log.must_put(labeled_group("web", tier="back"))
    log.must_put(labeled_group("web"))
    log.must_put(labeled_group("db", tier="front", floor="2"))
    expected = [(ADDED, "db"), (MODIFIED, "web"), (DELETED, "web"), (MODIFIED, "db")]
    assert await take(stream, 4) == expected
    resumed = hub.watch(["Group"], start=start_version, labels={"tier": "front"})
    assert await take(resumed, 4) == [(MODIFIED, "db"), *expected[1:]]
