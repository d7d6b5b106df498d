"""Tests for the manager's event store: deduplication, gaps, search, histograms and pruning."""

import asyncio

import pytest

from hasys.manager.database import Database
from hasys.manager.history.event_store import ALL_TIME, EventStore, StoredEvent, TimeSpan
from hasys.manager.history.search_query_parser import parse_query
from hasys.model.event_catalog import Severity
from tests.proofs import proves
from tests.support.manager.event_builders import T0, event

pytestmark = pytest.mark.anyio


@pytest.fixture
def events(database: Database) -> EventStore:
    return EventStore(database)


async def search(events: EventStore, query: str = "", span: TimeSpan = ALL_TIME, limit: int = 100) -> list[StoredEvent]:
    return await events.find(parse_query(query, lambda name: [name]), span, limit)


async def search_names(events: EventStore, query: str = "") -> list[str]:
    return [stored.event.metadata.name for stored in await search(events, query)]


async def test_replayed_events_are_stored_once(events: EventStore) -> None:
    batch = [event(number, at=number) for number in range(1, 6)]
    assert await events.add("a", batch[:3]) == 3
    assert await events.add("a", batch) == 2
    assert await events.add("b", batch) == 5
    assert await search_names(events, "cluster:a") == ["e5", "e4", "e3", "e2", "e1"]


async def test_events_are_ordered_newest_first_even_with_equal_times(events: EventStore) -> None:
    await events.add("a", [event(1, at=5), event(2, at=5), event(3, at=5)])
    await events.add("b", [event(1, at=5), event(2, at=1)])
    ordered = [(stored.cluster, stored.event.metadata.name) for stored in await search(events)]
    assert ordered[-1] == ("b", "e2")
    assert [name for cluster, name in ordered if cluster == "a"] == ["e3", "e2", "e1"]


async def test_missing_numbers_are_recorded_as_gap_since_watermark(events: EventStore) -> None:
    await events.add("a", [event(1, at=1), event(2, at=2)])
    await events.set_watermarks({"a": (T0 + 50) * 10**6})
    await events.add("a", [event(8, at=100), event(9, at=101)])
    gaps = {stored.event.metadata.name: stored.gap_start for stored in await search(events)}
    assert gaps == {"e9": None, "e8": (T0 + 50) * 10**6, "e2": None, "e1": None}
    assert await events.gaps("a", ALL_TIME) == [((T0 + 50) * 10**6, (T0 + 100) * 10**6)]


async def test_internal_commands_are_stored_but_found_only_on_request(events: EventStore) -> None:
    batch = [event(number, at=number) for number in (1, 2, 3, 4, 9)]
    for index in (0, 2, 4):
        batch[index].internal = True
    await events.add("a", batch[:4])
    await events.add("a", batch[4:])
    for query in ("", "cluster:a", "-node:n9"):
        assert await search_names(events, query) == ["e9", "e4", "e2"], "the event after a gap marks it"
        counts = await events.histogram(parse_query(query, lambda name: [name]), TimeSpan(0, 2**61), 2**61)
        assert sum(sum(buckets.values()) for buckets in counts.values()) == 3
    assert await search_names(events, "reason:InternalCommand") == ["e3", "e1"]
    assert len(await events.gaps("a", ALL_TIME)) == 1


async def test_gap_is_closed_when_missing_events_arrive(events: EventStore) -> None:
    await events.add("a", [event(1, at=1)])
    await events.add("a", [event(4, at=4)])
    await events.add("a", [event(number, at=number) for number in range(1, 5)])
    assert await events.gaps("a", ALL_TIME) == []


async def test_first_events_of_cluster_create_no_gap(events: EventStore) -> None:
    await events.add("a", [event(3001, at=1), event(3002, at=2)])
    assert await events.gaps("a", ALL_TIME) == []


async def test_reused_numbers_after_restore_are_new_events_with_one_gap(events: EventStore) -> None:
    await events.add("a", [event(number, at=number) for number in range(1, 8)])
    restored = [event(number, at=number) for number in range(1, 5)]
    await events.add("a", [*restored, event(5, at=500, cause="anew")])
    await events.add("a", [event(6, at=600, cause="anew")])
    assert len(await search(events)) == 9
    assert [stored.event.metadata.name for stored in await search(events) if stored.gap_start is not None] == ["e5"]
    assert await search_names(events, "anew") == ["e6", "e5"]


async def test_recreated_cluster_continues_under_same_name(events: EventStore) -> None:
    await events.add("a", [event(number, at=number) for number in range(1, 4)])
    await events.add("a", [event(1, "ClusterCreated", at=900), event(2, at=901)])
    assert await search_names(events) == ["e2", "e1", "e3", "e2", "e1"]
    assert [end for _, end in await events.gaps("a", ALL_TIME)] == [(T0 + 900) * 10**6]


@pytest.mark.parametrize(
    ("query", "expected"),
    [
        ("reason:NodeLost", "1"),
        ("reason:nodelost", "1"),
        ("reason:NodeLost reason:FailoverStarted", "2 1"),
        ("group:web", "3 2"),
        ("group:a/web", "3 2"),
        ("group:b/web", ""),
        ("node:n1 silent", "1"),
        ("grade:critical", "3"),
        ("-grade:warning", "4 3"),
        ("-group:web -reason:NodeLost", "4"),
        ("person:kim", "4"),
        ("user:kim", "4"),
        ("severity:critical", "3"),
        ('person:"kim via office"', "4"),
        ("점검", "4"),
        ("절체", "2"),  # from the web UI's Korean translation
        ("db-01", "3"),
        ("01", "3"),
        ("192.168.0.1", "2"),
        ("192.168.0.2", ""),
        ('"lost its" -web', ""),
        ("group:", "4 3 2 1"),
        ("* OR ( ' \" ", ""),
        ("nothing", ""),
    ],
)
@proves("F5")
async def test_search_query_returns_matching_events(events: EventStore, query: str, expected: str) -> None:
    await events.add(
        "a",
        [
            event(1, "NodeLost", 1, cause="silent for 2 s"),
            event(
                2,
                "FailoverStarted",
                2,
                group="web",
                node="n2",
                cause="n1 lost its gateway 192.168.0.1",
                message="web is failing over from n1 to n2: n1 lost its gateway 192.168.0.1",
            ),
            event(3, "GroupFailed", 3, group="web", node="n2", cause="db-01: exit status 1"),
            event(4, "OperationSucceeded", 4, node="n3", actor="kim via office", cause="점검입니다"),
        ],
    )
    assert [name[1:] for name in await search_names(events, query)] == expected.split()


async def test_prefix_search_matches_any_number_of_terms(events: EventStore) -> None:
    for count in (40, 80):
        batch = [event(number, cause=f"gate{number}") for number in range(1, count + 1)]
        await events.add("a", batch)
        assert len(await search_names(events, "gat")) == count
        bars = await events.histogram(parse_query("gat", lambda name: [name]), TimeSpan(0, 2**62), 2**62)
        assert sum(bars[Severity.NORMAL].values()) == count


async def test_search_is_paginated_by_time_span(events: EventStore) -> None:
    await events.add("a", [event(number, at=number) for number in range(1, 21)])
    first = await search(events, "grade:normal", limit=8)
    second = await search(events, "grade:normal", TimeSpan((T0 + 5) * 10**6, first[-1].id), limit=8)
    assert [stored.event.metadata.name for stored in second] == ["e12", "e11", "e10", "e9", "e8", "e7", "e6", "e5"]


@pytest.mark.parametrize(("query", "normal"), [("", {0: 1, 1: 2}), ("group:web", {}), ("ready", {0: 1, 1: 2})])
async def test_histogram_counts_events_per_severity(events: EventStore, query: str, normal: dict[int, int]) -> None:
    width = 10 * 10**6
    await events.add("a", [event(1, at=1), event(2, at=11), event(3, at=12), event(4, "NodeLost", at=12)])
    span = TimeSpan(T0 * 10**6, (T0 + 100) * 10**6)
    histogram = await events.histogram(parse_query(query, lambda name: [name]), span, width)
    assert histogram[Severity.NORMAL] == normal
    assert sum(histogram[Severity.WARNING].values()) == (not query)


async def test_old_events_are_pruned_in_batches_and_not_added_again(events: EventStore) -> None:
    batch = [event(number, at=number) for number in range(1, 21)]
    await events.add("a", batch)
    horizon = (T0 + 11) * 10**6
    assert [await events.prune(horizon, limit=6) for _ in range(3)] == [6, 4, 0]
    assert await events.add("a", batch, since=horizon) == 0
    assert len(await search(events, "ready")) == len(await search(events)) == 10


async def test_event_with_future_timestamp_does_not_stay_newest(events: EventStore) -> None:
    future = event(1, at=10**8)
    future.metadata.created.FromSeconds(T0 + 1)
    await events.add("a", [future, event(2, at=2)])
    assert await search_names(events) == ["e2", "e1"]


async def test_concurrent_adds_with_same_timestamp_lose_no_events(events: EventStore) -> None:
    batch = [event(number, at=5) for number in range(1, 30)]
    await asyncio.gather(*(events.add(f"c{number % 6}", batch) for number in range(12)))
    assert len(await search(events, limit=1000)) == 6 * 29
