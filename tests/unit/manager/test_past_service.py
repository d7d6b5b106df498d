"""What people are told when they look back."""

from __future__ import annotations

import csv
import io
import json
import zipfile
from collections.abc import Callable
from datetime import UTC
from types import SimpleNamespace
from typing import Any, cast

import pytest
from google.protobuf.timestamp_pb2 import Timestamp

from hasys.api.schema.errors import Invalid
from hasys.manager.accounts import Accounts, Person
from hasys.manager.calls import Asker
from hasys.manager.clusters import Clusters
from hasys.manager.database import Database
from hasys.manager.outages.tracker import OutageTracker
from hasys.manager.past.events import Events, Kept, Span
from hasys.manager.past.history import History
from hasys.manager.past.keeping import Keeping
from hasys.manager.past.sheets import sheet
from hasys.manager.picture import Picture
from hasys.manager.services.past import Past
from hasys.manager.v1 import manager_pb2 as pb
from hasys.model.errors import Refused
from hasys.v1 import api_pb2 as api
from hasys.v1 import objects_pb2 as objects
from tests.proofs import proves
from tests.unit.manager.told import T0, event

pytestmark = pytest.mark.anyio

ASKER = Asker("192.0.2.1", person=Person("kim"))
NOW = T0 + 86_400.0
APP = objects.Key(kind="Application", group="web", name="web-app")
FAILOVER = [
    event(1, "GroupAssigned", 0, group="web", epoch=1),
    event(2, "GroupRunning", 5, group="web", epoch=1),
    event(3, "NodeLost", 100, cause="silent for 0.7 s"),
    event(4, "FailoverStarted", 100.1, group="web", node="n2", epoch=2, took=0.8, cause="n1 is lost"),
    event(5, "ResourceStarted", 101, about=APP, node="n2", epoch=2, took=0.4, actor="agent/n2"),
    event(6, "GroupRunning", 101.1, group="web", node="n2", epoch=2),
    event(7, "GroupDegraded", 9000, group="web", node="n2", epoch=2),
    event(8, "GroupFailed", 9100, group="db", epoch=1, cause="=cmd|' /C calc'!A0"),
]


def past(database: Database, sees: Callable[[pb.GroupNews], bool] = lambda _: True) -> Past:
    picture = Picture()
    views = [api.GroupView(name="web", phase="Running"), api.GroupView(name="db", phase="Failed")]
    picture.see(api.StatusResponse(cluster=api.ClusterView(name="Seoul"), groups=views))
    cluster = SimpleNamespace(id="a", name="Seoul", picture=picture, trouble="", outages=OutageTracker(0.0, 0.0))
    accounts = Accounts(database, lambda: NOW, lambda: NOW)
    return Past(
        Events(database), Keeping(database), cast("Clusters", [cluster]), accounts,
        lambda asker: lambda _, group: sees(group),
    )  # fmt: skip


@pytest.fixture
async def filled(database: Database) -> Database:
    await Events(database).add("a", FAILOVER)
    await Events(database).heard({"a": round(NOW * 1e6)})
    return database


def numbers(response: pb.EventsResponse) -> str:
    return " ".join(one.event.metadata.name[1:] for one in response.events)


async def test_pages_of_a_search_follow_each_other_without_a_hole(filled: Database) -> None:
    first = await past(filled).events(pb.EventsRequest(text="cluster:Seoul", limit=5), ASKER)
    second = await past(filled).events(pb.EventsRequest(text="cluster:Seoul", limit=5, after=first.after), ASKER)
    assert (numbers(first), numbers(second), second.after) == ("8 7 6 5 4", "3 2 1", "")


async def test_events_of_one_move_name_it_and_later_ones_do_not(filled: Database) -> None:
    found = await past(filled).events(pb.EventsRequest(), ASKER)
    moves = {one.event.metadata.name: one.move for one in found.events}
    assert [name for name, move in moves.items() if move == "a/web/2"] == ["e6", "e5", "e4"]
    assert [name for name, move in moves.items() if not move] == ["e8", "e7", "e3"]


async def test_beside_an_event_stands_what_to_do(filled: Database) -> None:
    failed, degraded, *others = (await past(filled).events(pb.EventsRequest(), ASKER)).events
    assert "hasys retry GROUP" in failed.advice
    assert "hasys status GROUP" in degraded.advice
    assert others[0].advice == ""


async def test_the_bars_hold_every_event_of_the_search(filled: Database) -> None:
    found = await past(filled).events(pb.EventsRequest(text="group:web", counts=True), ASKER)
    assert sum(bar.normal + bar.warning + bar.critical for bar in found.bars) == 6
    assert len(found.bars) <= 60
    assert [bar.end for bar in found.bars[:-1]] == [bar.begin for bar in found.bars[1:]]


async def test_people_see_events_of_their_groups_and_of_no_group(filled: Database) -> None:
    service = past(filled, lambda group: group.view.name == "db")
    assert numbers(await service.events(pb.EventsRequest(counts=True), ASKER)) == "8 3"
    assert numbers(await service.events(pb.EventsRequest(text="group:web"), ASKER)) == ""
    assert not (await service.moves(pb.MovesRequest(), ASKER)).moves
    months = await service.availability(pb.AvailabilityRequest(month="2026-05"), ASKER)
    assert [one.group for one in months.groups] == ["db"]
    exported = await service.export(pb.ExportRequest(format="json"), ASKER)
    assert {one["group"] for one in json.loads(exported.data)} == {"db", ""}


async def test_events_about_a_node_do_not_reveal_the_name_of_another_group(database: Database) -> None:
    events = [
        event(1, "NodeDrained", 1, cause="patching db"),
        event(2, "OperationFailed", 2, cause="db stays on n1, no other node can take it"),
        event(3, "NodeWentDown", 3, cause="it lost power while it held removed-group (epoch 3)"),
        event(4, "OperationSucceeded", 4, group="web", cause="web runs on n2"),
    ]
    await Events(database).add("a", events)
    service = past(database, lambda group: group.view.name == "web")
    found = await service.events(pb.EventsRequest(), ASKER)
    assert [one.event.message for one in found.events] == ["web: web runs on n2", "n1: patching (hidden)"]
    assert b"db" not in (await service.export(pb.ExportRequest(format="csv"), ASKER)).data
    assert numbers(await past(database).events(pb.EventsRequest(text="db"), ASKER)) == "2 1"


async def test_who_changed_whose_rights_is_for_those_who_see_all_groups(database: Database) -> None:
    about = objects.Key(kind="Access", name="kim")
    changed = event(2, "ObjectChanged", 10, about=about, cause="spec.groups: web -> web, db")
    await Events(database).add("a", [event(1, "NodeLost"), changed, event(3, "GroupRunning", 11, group="web")])
    for sees, found in (
        (lambda _: True, "3 2 1"),
        (lambda group: group.view.name == "web", "3 1"),
        (lambda _: False, ""),
    ):
        assert numbers(await past(database, sees).events(pb.EventsRequest(), ASKER)) == found


@proves("F13")
async def test_a_move_tells_why_for_how_long_and_where_the_time_went(filled: Database) -> None:
    newest, first = (await past(filled).moves(pb.MovesRequest(cluster="a", group="web"), ASKER)).moves
    assert (newest.kind, newest.source, newest.target, newest.cause) == ("failover", "n1", "n2", "n1 is lost")
    assert newest.outage.ToMilliseconds() == 1800
    assert [(mark.reason, mark.end.ToMilliseconds()) for mark in newest.marks] == [
        ("Detected", 800), ("FailoverStarted", 800), ("ResourceStarted", 1700), ("GroupRunning", 1800),
    ]  # fmt: skip
    assert (first.kind, first.HasField("outage"), first.ended) == ("start", False, "GroupRunning")


@proves("J5")
async def test_the_month_of_a_group_names_each_interruption(filled: Database) -> None:
    months = await past(filled).availability(pb.AvailabilityRequest(month="2026-05", time_zone="Asia/Seoul"), ASKER)
    web = next(one for one in months.groups if one.group == "web")
    assert [(one.cause, one.lasted.ToMilliseconds(), one.planned) for one in web.interruptions] == [
        ("n1 is lost", 1800, False)
    ]
    assert web.known.ToSeconds() == 86_395
    assert getattr(months, "from").ToSeconds() == T0
    assert not (await past(filled).availability(pb.AvailabilityRequest(month="2026-04"), ASKER)).groups


async def test_a_restart_that_began_before_the_span_counts_from_its_beginning(database: Database) -> None:
    course = {0: "GroupRunning", 100: "GroupInterrupted", 101: "GroupDegraded", 400: "GroupRestored"}
    events = Events(database)
    await events.add("a", [event(n + 1, course[at], at, group="web", epoch=1) for n, at in enumerate(course)])
    span = Span((T0 + 200) * 10**6, (T0 + 500) * 10**6)
    found = await History(events).interruptions("a", "web", span, True, 1)
    assert [(one.begin, one.lasted) for one in found] == [(span.begin, 200 * 10**6)]


@proves("F5")
async def test_what_people_wrote_is_no_formula_in_a_spreadsheet(filled: Database) -> None:
    request = pb.ExportRequest(format="csv", search=pb.EventsRequest(text="group:db"), time_zone="Asia/Seoul")
    made = await past(filled).export(request, ASKER)
    heads, row = csv.reader(io.StringIO(made.data.decode("utf-8-sig")))
    assert (heads[0], row[0]) == ("Time (Asia/Seoul)", "2026-05-29 07:58:20.000")
    assert row[heads.index("Cause")] == "'=cmd|' /C calc'!A0"
    request.format = "xlsx"
    with zipfile.ZipFile(io.BytesIO((await past(filled).export(request, ASKER)).data)) as book:
        page = book.read("xl/worksheets/sheet1.xml").decode()
    assert "=cmd" in page
    assert "<f>" not in page


@pytest.mark.parametrize("first", ["=", "+", "\uff1d", "\uff20"])
def test_a_formula_in_letters_as_wide_as_korean_ones_is_text_too(first: str) -> None:
    written = event(1, cause=f"{first}1+1")
    text = sheet("csv", [Kept(1, "a", written, None)], str, UTC, "ko").decode("utf-8-sig")
    assert f",'{first}1+1," in text


@pytest.mark.parametrize(
    ("call", "request_", "says"),
    [
        ("events", pb.EventsRequest(text="grade:loud"), "grade:loud"),
        ("events", pb.EventsRequest(after="x"), "after"),
        ("events", pb.EventsRequest(text="a " * 60), "at most 50"),
        ("availability", pb.AvailabilityRequest(month="2026-13"), "2026-12"),
        ("availability", pb.AvailabilityRequest(month="2026-12", time_zone="Mars"), "Asia/Seoul"),
        ("export", pb.ExportRequest(format="pdf"), "xlsx"),
        ("keep", pb.KeepRequest(days=0), "1 to 3650"),
    ],
)
async def test_a_wrong_request_is_told_how_it_is_right(database: Database, call: str, request_: Any, says: str) -> None:
    with pytest.raises((Invalid, Refused), match=says):
        await getattr(past(database), call)(request_, ASKER)


async def test_for_how_long_events_are_kept_is_set_and_its_size_is_told(filled: Database) -> None:
    made = await past(filled).keep(pb.KeepRequest(days=30), ASKER)
    assert (made.days, made.events, made.since) == (30, 8, Timestamp(seconds=T0))
    assert made.bytes > 0
    assert (await past(filled).kept(pb.KeptRequest(), ASKER)).days == 30
