"""Tests for the history service: event search, moves, availability, export and retention."""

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
from hasys.api.schema.user_roles import Permissions, Role
from hasys.manager.auth.accounts import AccountStore, User
from hasys.manager.cluster_registry import ClusterRegistry
from hasys.manager.cluster_state import ClusterState
from hasys.manager.database import Database
from hasys.manager.history.event_selection import OPTIONAL_REASONS
from hasys.manager.history.event_store import EventStore, StoredEvent, TimeSpan
from hasys.manager.history.export import export_events
from hasys.manager.history.group_history import GroupHistory
from hasys.manager.history.retention_period_setting import RetentionPolicy
from hasys.manager.outages.tracker import OutageTracker
from hasys.manager.rpc_dispatch import Requester
from hasys.manager.services.history import Past
from hasys.manager.v1 import manager_pb2 as pb
from hasys.model.errors import Refused
from hasys.model.event_catalog import CATALOG
from hasys.v1 import api_pb2 as api
from hasys.v1 import objects_pb2 as objects
from tests import ROOT
from tests.proofs import proves
from tests.support.manager.event_builders import T0, event
from tests.support.messages import english, pattern

pytestmark = pytest.mark.anyio

REQUESTER = Requester("192.0.2.1", user=User("kim"))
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


def history_service(database: Database, can_view: Callable[[pb.GroupNews], bool] = lambda _: True) -> Past:
    state = ClusterState()
    views = [api.GroupView(name="web", phase="Running"), api.GroupView(name="db", phase="Failed")]
    state.apply_status(api.StatusResponse(cluster=api.ClusterView(name="Seoul"), groups=views))
    cluster = SimpleNamespace(id="a", name="Seoul", state=state, error="", outages=OutageTracker(0.0, 0.0))
    cluster.rights = lambda user: Permissions(Role.VIEWER)
    accounts = AccountStore(database, lambda: NOW, lambda: NOW)
    return Past(
        EventStore(database), RetentionPolicy(database), cast("ClusterRegistry", [cluster]), accounts,
        lambda requester: lambda _, group: can_view(group),
    )  # fmt: skip


@pytest.fixture
async def populated(database: Database) -> Database:
    """Return a database that holds the ``FAILOVER`` events."""
    await EventStore(database).add("a", FAILOVER)
    await EventStore(database).set_watermarks({"a": round(NOW * 1e6)})
    return database


def event_numbers(response: pb.EventsResponse) -> str:
    return " ".join(item.event.metadata.name[1:] for item in response.events)


async def test_search_pages_are_contiguous(populated: Database) -> None:
    first = await history_service(populated).events(pb.EventsRequest(text="cluster:Seoul", limit=5), REQUESTER)
    second = await history_service(populated).events(
        pb.EventsRequest(text="cluster:Seoul", limit=5, after=first.after), REQUESTER
    )
    assert (event_numbers(first), event_numbers(second), second.after) == ("8 7 6 5 4", "3 2 1", "")


async def test_only_events_of_move_carry_its_id(populated: Database) -> None:
    response = await history_service(populated).events(pb.EventsRequest(), REQUESTER)
    moves = {item.event.metadata.name: item.move for item in response.events}
    assert [name for name, move in moves.items() if move == "a/web/2"] == ["e6", "e5", "e4"]
    assert [name for name, move in moves.items() if not move] == ["e8", "e7", "e3"]


async def test_event_includes_advice(populated: Database) -> None:
    failed, degraded, *others = (await history_service(populated).events(pb.EventsRequest(), REQUESTER)).events
    assert "hasys retry GROUP" in failed.advice
    assert "hasys status GROUP" in degraded.advice
    assert others[0].advice == ""


async def test_histogram_covers_every_matching_event(populated: Database) -> None:
    response = await history_service(populated).events(pb.EventsRequest(text="group:web", counts=True), REQUESTER)
    assert sum(bar.normal + bar.warning + bar.critical for bar in response.bars) == 6
    assert len(response.bars) <= 60
    assert [bar.end for bar in response.bars[:-1]] == [bar.begin for bar in response.bars[1:]]


async def test_user_sees_events_of_visible_groups_and_of_no_group(populated: Database) -> None:
    service = history_service(populated, lambda group: group.view.name == "db")
    assert event_numbers(await service.events(pb.EventsRequest(counts=True), REQUESTER)) == "8 3"
    assert event_numbers(await service.events(pb.EventsRequest(text="group:web"), REQUESTER)) == ""
    assert not (await service.moves(pb.MovesRequest(), REQUESTER)).moves
    months = await service.availability(pb.AvailabilityRequest(month="2026-05"), REQUESTER)
    assert [item.group for item in months.groups] == ["db"]
    exported = await service.export(pb.ExportRequest(format="json"), REQUESTER)
    assert {item["group"] for item in json.loads(exported.data)} == {"db", ""}


async def test_node_events_do_not_reveal_hidden_group_names(database: Database) -> None:
    events = [
        event(1, "NodeDrained", 1, cause="patching db"),
        event(2, "OperationFailed", 2, cause="db stays on n1, no other node can take it"),
        event(3, "NodeWentDown", 3, cause="it lost power while it held removed-group (epoch 3)"),
        event(4, "OperationSucceeded", 4, group="web", cause="web runs on n2"),
    ]
    await EventStore(database).add("a", events)
    service = history_service(database, lambda group: group.view.name == "web")
    response = await service.events(pb.EventsRequest(), REQUESTER)
    assert [item.event.message for item in response.events] == [
        "web: web runs on n2",
        english("event.NodeDrained", node="n1", cause="(hidden)"),
    ]
    assert b"db" not in (await service.export(pb.ExportRequest(format="csv"), REQUESTER)).data
    assert event_numbers(await history_service(database).events(pb.EventsRequest(text="db"), REQUESTER)) == "2 1"


async def test_access_changes_are_visible_only_to_users_who_see_all_groups(database: Database) -> None:
    subject = objects.Key(kind="Access", name="kim")
    changed = event(2, "ObjectChanged", 10, about=subject, cause="spec.groups: web -> web, db")
    await EventStore(database).add("a", [event(1, "NodeLost"), changed, event(3, "GroupRunning", 11, group="web")])
    for can_view, expected in (
        (lambda _: True, "3 2 1"),
        (lambda group: group.view.name == "web", "3 1"),
        (lambda _: False, ""),
    ):
        assert (
            event_numbers(await history_service(database, can_view).events(pb.EventsRequest(), REQUESTER)) == expected
        )


@proves("F13")
async def test_move_reports_cause_outage_and_timeline(populated: Database) -> None:
    newest, first = (await history_service(populated).moves(pb.MovesRequest(cluster="a", group="web"), REQUESTER)).moves
    assert (newest.kind, newest.source, newest.target, newest.cause) == ("failover", "n1", "n2", "n1 is lost")
    assert newest.outage.ToMilliseconds() == 1800
    assert [(mark.reason, mark.end.ToMilliseconds()) for mark in newest.marks] == [
        ("Detected", 800), ("FailoverStarted", 800), ("ResourceStarted", 1700), ("GroupRunning", 1800),
    ]  # fmt: skip
    assert (first.kind, first.HasField("outage"), first.ended) == ("start", False, "GroupRunning")


@proves("J5")
async def test_monthly_availability_lists_each_interruption(populated: Database) -> None:
    months = await history_service(populated).availability(
        pb.AvailabilityRequest(month="2026-05", time_zone="Asia/Seoul"), REQUESTER
    )
    web = next(item for item in months.groups if item.group == "web")
    assert [(item.cause, item.lasted.ToMilliseconds(), item.planned) for item in web.interruptions] == [
        ("n1 is lost", 1800, False)
    ]
    assert web.known.ToSeconds() == 86_395
    assert getattr(months, "from").ToSeconds() == T0
    assert not (
        await history_service(populated).availability(pb.AvailabilityRequest(month="2026-04"), REQUESTER)
    ).groups


async def test_restart_that_began_before_span_counts_from_span_start(database: Database) -> None:
    reasons = {0: "GroupRunning", 100: "GroupInterrupted", 101: "GroupDegraded", 400: "GroupRestored"}
    events = EventStore(database)
    await events.add("a", [event(n + 1, reasons[at], at, group="web", epoch=1) for n, at in enumerate(reasons)])
    span = TimeSpan((T0 + 200) * 10**6, (T0 + 500) * 10**6)
    interruptions = await GroupHistory(events).interruptions("a", "web", span, True, 1)
    assert [(item.begin, item.duration) for item in interruptions] == [(span.begin, 200 * 10**6)]


@proves("F5")
async def test_export_escapes_spreadsheet_formulas(populated: Database) -> None:
    request = pb.ExportRequest(format="csv", search=pb.EventsRequest(text="group:db"), time_zone="Asia/Seoul")
    response = await history_service(populated).export(request, REQUESTER)
    header, row = csv.reader(io.StringIO(response.data.decode("utf-8-sig")))
    assert (header[0], row[0]) == ("Time (Asia/Seoul)", "2026-05-29 07:58:20.000")
    assert row[header.index("Cause")] == "'=cmd|' /C calc'!A0"
    request.format = "xlsx"
    with zipfile.ZipFile(io.BytesIO((await history_service(populated).export(request, REQUESTER)).data)) as workbook:
        sheet = workbook.read("xl/worksheets/sheet1.xml").decode()
    assert "=cmd" in sheet
    assert "<f>" not in sheet


@pytest.mark.parametrize("first", ["=", "+", "\uff1d", "\uff20"])
def test_export_escapes_full_width_formula_prefixes(first: str) -> None:
    written = event(1, cause=f"{first}1+1")
    text = export_events("csv", [StoredEvent(1, "a", written, None)], str, UTC, "ko").decode("utf-8-sig")
    assert f",'{first}1+1," in text


@pytest.mark.parametrize(
    ("call", "request_", "expected_error"),
    [
        ("events", pb.EventsRequest(text="grade:loud"), "severity:loud"),
        ("events", pb.EventsRequest(after="x"), "after"),
        ("events", pb.EventsRequest(text="a " * 60), pattern("event_history.too_many_terms", limit=50)),
        ("availability", pb.AvailabilityRequest(month="2026-13"), "2026-12"),
        (
            "availability",
            pb.AvailabilityRequest(month="2026-12", time_zone="Mars"),
            pattern("notification_rule.time_zone_unknown", text="'Mars'"),
        ),
        ("export", pb.ExportRequest(format="pdf"), "xlsx"),
        ("keep", pb.KeepRequest(days=0), pattern("event_history.retention_invalid", limit=3650)),
    ],
    ids=["severity", "cursor", "too many terms", "month", "time zone", "format", "retention"],
)
async def test_invalid_request_error_describes_valid_input(
    database: Database, call: str, request_: Any, expected_error: str
) -> None:
    with pytest.raises((Invalid, Refused), match=expected_error):
        await getattr(history_service(database), call)(request_, REQUESTER)


async def test_retention_can_be_set_and_reports_store_size(populated: Database) -> None:
    response = await history_service(populated).keep(pb.KeepRequest(days=30), REQUESTER)
    assert (response.days, response.events, response.since) == (30, 8, Timestamp(seconds=T0))
    assert response.bytes > 0
    assert (await history_service(populated).kept(pb.KeptRequest(), REQUESTER)).days == 30


def _excluding(*reasons: str, **scope: list[str]) -> pb.EventSelection:
    return pb.EventSelection(exclusions=[pb.EventSelection.Exclusion(reasons=reasons, **scope)])


@proves("F6")
async def test_excluded_events_are_not_stored_and_leave_availability_whole(database: Database) -> None:
    service, month = history_service(database), pb.AvailabilityRequest(month="2026-05")
    await service.set_selection(_excluding("PacketsLost", nodes=["n1"]), REQUESTER)
    later = [event(9 + i, "PacketsLost", 10_000 + 1000 * i, node=node) for i, node in enumerate(("n1", "n1", "n2"))]
    for item in (*FAILOVER, *later):
        await EventStore(database).add("a", [item])
    await service.set_selection(pb.EventSelection(), REQUESTER)
    await EventStore(database).add("a", later[1:])  # A cluster repeats its events after a reconnection.
    await EventStore(database).set_watermarks({"a": round(NOW * 1e6)})
    assert event_numbers(await service.events(pb.EventsRequest(), REQUESTER)) == "11 8 7 6 5 4 3 2 1"
    assert await EventStore(database).gaps("a", TimeSpan()) == []
    web = next(item for item in (await service.availability(month, REQUESTER)).groups if item.group == "web")
    assert (web.known.ToSeconds(), web.down.ToMilliseconds()) == (86_395, 1800)


async def test_exclusion_does_not_hide_a_real_gap(populated: Database) -> None:
    store = EventStore(populated)
    await store.set_selection(_excluding("PacketsLost"))
    await store.add("a", [event(10, "PacketsLost", 90_000), event(11, "NodeReady", 90_001)])
    assert len(await store.gaps("a", TimeSpan())) == 1
    await store.add("a", [event(9, "PacketsLost", 89_000)])
    assert await store.gaps("a", TimeSpan()) == []


async def test_events_of_audits_and_reports_cannot_be_excluded(database: Database) -> None:
    for reason in ("ObjectChanged", "OperationSucceeded", "GroupPaused", "GroupRunning", "NodeLost", "SplitBrain"):
        with pytest.raises(Refused, match=pattern("event_history.reason_required")):
            await history_service(database).set_selection(_excluding(reason), REQUESTER)
    readers = [*ROOT.glob("hasys/manager/history/*.py"), ROOT / "hasys/api/schema/failover_timeline.py"]
    source = "".join(path.read_text("utf-8") for path in readers if path.stem != "event_selection")
    assert [reason for reason in OPTIONAL_REASONS if reason not in CATALOG or f'"{reason}"' in source] == []


@proves("F13")
@pytest.mark.parametrize(
    ("ending", "expected"),
    [
        ([], ("outage", 0, "")),
        ([event(11, "GroupRunning", 10_240, group="web", node="n2", epoch=2)], ("outage", 240, "GroupRecovered")),
        (
            [
                event(11, "FailoverStarted", 10_240, group="web", epoch=3, took=241),
                event(12, "GroupRunning", 10_242, group="web", epoch=3),
            ],
            ("failover", 243, "GroupRunning"),
        ),
    ],
)
async def test_outage_of_a_blocked_group_is_listed_once(
    populated: Database, ending: list[objects.Event], expected: tuple[str, int, str]
) -> None:
    blocked = [event(9 + i, "GroupBlocked", 10_000 + i, group="web", node="n2", epoch=2) for i in range(2)]
    await EventStore(populated).add("a", [*blocked, *ending])
    moves = (await history_service(populated).moves(pb.MovesRequest(group="web"), REQUESTER)).moves[:-2]
    assert [(move.kind, move.outage.ToSeconds(), move.ended) for move in moves] == [expected]
