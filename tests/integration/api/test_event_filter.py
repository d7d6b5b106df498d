"""Test event filters (time, type, reason, node, group, text) and cursors.

A client that resumes from a cursor receives the events that it missed, or the number that were discarded.
"""

import asyncio
import re

import pytest
from google.protobuf.timestamp_pb2 import Timestamp

from hasys.api.client.resumable_watch import WatchMerger
from hasys.api.schema.errors import Invalid
from hasys.api.schema.event_filter import compile_filter
from hasys.api.schema.kinds import wrap
from hasys.store import state_machine
from hasys.v1 import api_pb2 as api
from hasys.v1 import objects_pb2 as pb
from tests.support.api.cluster import Cluster
from tests.support.messages import pattern

pytestmark = pytest.mark.anyio


def event(**fields: object) -> pb.Object:
    base = pb.Event(
        metadata=pb.Metadata(name="e7", resource_version=40), type="Warning", reason="NodeLost", message="n2 is lost",
        node="n2", regarding=pb.Key(kind="Node", name="n2"), actor="controller", cause="no keep-alive",
        time=Timestamp(seconds=100),
    )  # fmt: skip
    base.MergeFrom(pb.Event(**fields))  # type: ignore[arg-type]
    return wrap(base)


@pytest.mark.parametrize(
    ("fields", "passes"),
    [
        ({}, True),
        ({"types": ["Warning", "Critical"]}, True),
        ({"types": ["Normal"]}, False),
        ({"reasons": ["NodeLost"]}, True),
        ({"reasons": ["NodeReady"]}, False),
        ({"nodes": ["n2"]}, True),
        ({"nodes": ["n1"]}, False),
        ({"text": "KEEP-alive"}, True),
        ({"text": "cable"}, False),
        ({"since": Timestamp(seconds=100)}, True),
        ({"since": Timestamp(seconds=100, nanos=1)}, False),
        ({"until": Timestamp(seconds=100)}, False),
        ({"after": "e6"}, True),
        ({"after": "e7"}, False),
        ({"after": "e9@30"}, True),
        ({"after": "e6@50"}, False),
        ({"before": "e8"}, True),
        ({"before": "e7"}, False),
        ({"groups": ["web"]}, False),
    ],
    ids=str,
)
def test_each_filter_field_selects_events(fields: dict[str, object], passes: bool) -> None:
    assert compile_filter(api.EventFilter(**fields))(event()) is passes  # type: ignore[arg-type]


def test_group_filter_matches_group_and_its_resources() -> None:
    passes = compile_filter(api.EventFilter(groups=["web"]))
    assert passes(event(regarding=pb.Key(kind="Group", name="web")))
    assert passes(event(regarding=pb.Key(kind="VirtualIP", group="web", name="ip")))


@pytest.mark.parametrize(
    ("fields", "expected_error"),
    [
        ({"after": "1234"}, pattern("event_filter.invalid_cursor", text="'1234'")),
        ({"before": "e"}, pattern("event_filter.invalid_cursor", text="'e'")),
        ({"types": ["Bad"]}, pattern("event_filter.unknown_type", name="'Bad'", names=re.compile("Normal"))),
    ],
    ids=["after", "before", "types"],
)
async def test_invalid_filter_is_rejected(cluster: Cluster, fields: dict[str, object], expected_error: str) -> None:
    client = await cluster.client()
    invalid = api.EventFilter(**fields)  # type: ignore[arg-type]
    with pytest.raises(Invalid, match=expected_error):
        await client.list("Event", events=invalid)
    with pytest.raises(Invalid, match=expected_error):
        await anext(client.watch(["Event"], events=invalid))


async def report_events(cluster: Cluster, *reasons: str) -> None:
    node = await cluster.client("node", "n1")
    await node.report("n1", events=[pb.Event(type="Normal", reason=reason, message="x") for reason in reasons])


def event_names(objects: list[pb.Object]) -> list[str]:
    return [obj.event.metadata.name for obj in objects]


async def test_pagination_returns_every_event(cluster: Cluster) -> None:
    await report_events(cluster, *(["A", "B"] * 5))
    client = await cluster.client()
    all_names = event_names(list((await client.list("Event")).objects))
    read: list[str] = []
    while True:
        page = await client.list("Event", limit=3, events=api.EventFilter(after=read[-1] if read else "e0"))
        if not page.objects:
            break
        read += event_names(list(page.objects))
    assert read == all_names[-len(read) :]
    assert len(read) >= 10
    previous_page = await client.list("Event", limit=3, events=api.EventFilter(before=all_names[-1]))
    assert event_names(list(previous_page.objects)) == all_names[-4:-1], "the newest of those before"


async def test_cursor_returns_missed_events_and_counts_discarded_ones(
    cluster: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    await report_events(cluster, "A", "A")
    client = await cluster.client()
    last = event_names(list((await client.list("Event")).objects))[-1]
    monkeypatch.setattr(state_machine, "MAX_EVENTS", 3)
    await report_events(cluster, "B", "C", "D", "E", "F")
    since = api.EventFilter(after=last, reasons=["C", "E", "F"])
    listed = await client.list("Event", events=since)
    assert ([obj.event.reason for obj in listed.objects], listed.missed_events) == (["E", "F"], 2)
    watch = client.watch(["Event"], events=since)
    first = await anext(watch)
    assert [change.object.event.reason for change in first.changes][:-1] == ["E", "F"]
    assert first.missed_events == 2
    await report_events(cluster, "D", "C")
    async with asyncio.timeout(5):
        assert [change.object.event.reason for change in (await anext(watch)).changes] == ["C"]


async def test_cursor_from_another_history_is_rejected(cluster: Cluster) -> None:
    await report_events(cluster, "A")
    client = await cluster.client()
    with pytest.raises(Invalid, match=pattern("event_filter.cursor_ahead", name="e99")):
        await client.list("Event", events=api.EventFilter(after="e99"))


def test_client_filters_events_when_leader_does_not_support_filters() -> None:
    merger = WatchMerger(compile_filter(api.EventFilter(types=["Critical"])))
    changes = [api.Change(object=event()), api.Change(object=event(metadata=pb.Metadata(name="e8"), type="Critical"))]
    merged = merger.merge(api.WatchResponse(changes=changes))
    assert event_names([change.object for change in merged.changes]) == ["e8"]
