"""Test the alerts and the history of two servers, of which n2 fails while n1 reports what it observes."""

import re
from copy import deepcopy
from pathlib import Path
from types import SimpleNamespace
from typing import Any, cast

import pytest

from hasys.api.schema.failover_timeline import build_timelines, list_starts, timeline_key
from hasys.api.schema.failure_history import FailureHistory
from hasys.manager.cluster_state import ClusterState, SentRevisions
from hasys.manager.database import Database
from hasys.manager.history.event_store import ALL_TIME, MATCH_ALL, TimeSpan
from hasys.manager.history.group_history import GroupHistory
from hasys.manager.history.protobuf_conversion import move_to_proto
from hasys.manager.notifications.alert_conditions import describe_cluster_contact
from hasys.manager.notifications.outbox import OutboxEntry, SendDecision
from hasys.manager.notifier.sender_selection import SenderCoordinator
from hasys.manager.outages.no_quorum_polling import UncommittedEventPoller, merge_responses
from hasys.manager.outages.tracker import OutageTracker, is_missing_majority
from hasys.manager.translation import translate_text
from hasys.manager.v1 import manager_pb2 as pb
from hasys.model.errors import Unknown
from hasys.v1 import api_pb2 as api
from hasys.v1 import objects_pb2 as objects
from tests.support.manager.notifications.event_builders import event, incident
from tests.support.manager.notifications.harness import mail_contact
from tests.support.manager.notifications.replay import Replay
from tests.support.manager.statuses import with_majority, without_majority

pytestmark = pytest.mark.anyio
JARGON = re.compile(r"quorum|majority|leader|epoch|recover|\d more")
ALL_CLEAR = "[OK] n2 is back. web is running on n1. - factory"


class Pair(Replay):
    """A manager that follows n1 and n2, with the group ``web``."""

    def __init__(self, database: Database, directory: Path) -> None:
        super().__init__(database, directory)
        self.outbox: list[objects.Event] = []
        self.committed: list[objects.Event] = []

    async def begin(self, active: str = "n2") -> None:
        await self.start()
        self.store.put_contact(mail_contact())
        self.store.put_rule(pb.Rule(id="r1", contacts=["kim"], grade="Warning"))
        self.show_both(active, term=1, epoch=1)
        await self.commit(*(self.build(reason, 1, active) for reason in ("GroupAssigned", "GroupRunning")))
        await self.advance(15)

    def build(self, reason: str, epoch: int = 0, node: str = "n1", took: int = 0) -> objects.Event:
        result = event(reason, self.now, node=node, previous="n2", cause="no response")
        result.epoch, result.actor, result.duration.seconds = epoch, "controller", took
        result.ClearField("metadata")
        return result

    async def observe(self, reason: str, epoch: int = 0, node: str = "n1", took: int = 0) -> None:
        """Add an event to the outbox of n1, and list all of it."""
        self.outbox.append(self.build(reason, epoch, node, took))
        self.outbox[-1].id, self.outbox[-1].actor = f"id{len(self.outbox)}", "agent/n1"
        await self.events.add("c1", await self.receive(*self.outbox))

    async def commit(self, *events: objects.Event) -> None:
        for item in map(deepcopy, events):
            self.committed.append(item)
            item.metadata.name = f"e{len(self.committed)}"
            item.metadata.created.FromSeconds(int(self.now))
            item.time.nanos = 1_000_000 * bool(item.id)  # The leader dates it from its age.
        await self.events.add("c1", await self.receive(*self.committed))

    def show_both(self, active: str, term: int, epoch: int) -> None:
        status = self.cluster.status = with_majority(term=term, epoch=epoch, node=active, policy="gateway")
        status.nodes.add(name="n2" if active == "n1" else "n1", state="Ready")

    def show_survivor(self, phase: str, **fields: Any) -> None:
        status = self.cluster.status = _survivor_status(phase, **fields)
        history = FailureHistory()
        for item in self.outbox:
            history.observe(item)
        history.add_to_status(status)

    async def take_over(self, wait: int = 5) -> None:
        self.show_survivor("FailingOver", starts_in={})
        await self.advance(3)
        await self.observe("NodeLost", node="n2", took=3)
        await self.advance(wait - 3)
        await self.observe("FailoverStarted", 2, took=wait)
        self.show_survivor("Starting", active="n1")
        await self.advance(2)
        await self.observe("GroupRunning", 2)
        await self.observe("PartnerDropped", 2)
        self.show_survivor("Running", active="n1", held_by="n1")
        await self.advance(3)

    async def bring_back(self, *, is_adopted: bool = True) -> None:
        self.show_both("n1", term=2, epoch=3 if is_adopted else 1)
        adoption = [self.build(reason, 3) for reason in ("OathAdopted", "GroupGranted", "GroupRunning")]
        await self.commit(*self.outbox, *(adoption if is_adopted else ()))
        await self.advance(15)  # The store of n2 starts before its agent.
        await self.commit(self.build("NodeReady", node="n2"), self.build("PartnerJoined", 3))
        await self.advance(10)
        await self.advance(400, 20)

    async def list_moves(self) -> list[pb.Move]:
        records = await GroupHistory(self.events, self.outages).moves(MATCH_ALL, ALL_TIME, 10)
        return [move for move in map(move_to_proto, reversed(records)) if move.kind != "start"]

    async def list_interruptions(self) -> list[tuple[float, str]]:
        span = TimeSpan(0, self.cluster.outages.observed_until)
        found = await GroupHistory(self.events, self.outages).interruptions("c1", "web", span, True, 0)
        return [(item.duration / 1e6, item.cause) for item in found]


def _survivor_status(phase: str, **fields: Any) -> api.StatusResponse:
    return api.StatusResponse(
        cluster=api.ClusterView(member="n1", policy="gateway", observed=True, voters=2),
        nodes=[api.NodeView(name="n1", state="Ready"), api.NodeView(name="n2", state="Lost")],
        groups=[api.GroupView(name="web", phase=phase, **fields)],
    )


@pytest.fixture
def anyio_backend() -> str:
    return "asyncio"


@pytest.fixture
def pair(database: Database, tmp_path: Path) -> Pair:
    return Pair(database, tmp_path)


@pytest.mark.parametrize("wait", [5, 25])
async def test_failover_is_one_warning_and_the_return_one_all_clear(pair: Pair, wait: int) -> None:
    await pair.begin()
    await pair.take_over(wait)
    ((_, alert),) = pair.sent
    assert not JARGON.search(alert.text), alert.text
    await pair.advance(20)
    await pair.bring_back()
    story = f"n2 is down since 12:00. web failed over to n1 in {wait + 2} s and is running. It has no Standby."
    assert pair.take_subjects() == [f"[Warning] {story} - factory", ALL_CLEAR]


@pytest.mark.parametrize(("detection", "opening"), [(3, "n2 is down since 12:00"), (20, "n2 is down")])
async def test_loss_of_the_standby_is_one_warning(pair: Pair, detection: int, opening: str) -> None:
    await pair.begin("n1")
    pair.show_survivor("Running", active="n1", held_by="n1")
    await pair.advance(detection)
    await pair.observe("NodeLost", node="n2", took=detection)
    await pair.advance(10)
    await pair.observe("PartnerDropped", 1)
    await pair.advance(10)
    await pair.bring_back(is_adopted=False)
    alert = f"[Warning] {opening}. web is running on n1. It has no Standby. - factory"
    assert pair.take_subjects() == [alert, ALL_CLEAR]


@pytest.mark.parametrize(("silence", "grades"), [(9, []), (14, ["[Critical]"])])
async def test_restart_of_the_survivors_store_is_no_emergency(pair: Pair, silence: int, grades: list[str]) -> None:
    await pair.begin()
    await pair.take_over()
    await pair.advance(30)
    pair.take_subjects()
    pair.cluster.error = "no server responds"
    await pair.advance(silence)
    pair.cluster.error = ""
    pair.show_survivor("Running", active="n1", held_by="n1", held_for={"seconds": 60})
    await pair.advance(3)
    assert [subject.split()[0] for subject in pair.take_subjects()] == grades


async def test_group_that_is_not_taken_over_is_critical(pair: Pair) -> None:
    await pair.begin()
    pair.show_survivor("Blocked")
    await pair.observe("NodeLost", node="n2")
    await pair.advance(8)
    assert pair.take_subjects() == ["[Critical] n2 is down since 12:00. web is down. - factory"]


@pytest.mark.parametrize(("others", "expected"), [((), "n2 is down"), (("w",), "n2, w are down")])
async def test_contact_names_the_members_that_are_down(pair: Pair, others: tuple[str, ...], expected: str) -> None:
    await pair.begin()
    pair.show_survivor("Blocked")
    pair.cluster.status.nodes.extend(api.NodeView(name=name, state="Lost") for name in others)
    await pair.advance(10)
    contact = describe_cluster_contact(pair.cluster)
    assert contact == expected
    assert not re.search("[a-z]{2}", translate_text(contact, "ko"))


async def test_interruption_without_a_takeover_names_the_failed_server(pair: Pair) -> None:
    await pair.begin()
    pair.show_survivor("Blocked")
    await pair.advance(20)
    ((_, cause),) = await pair.list_interruptions()
    assert cause == "n2 is down, and the cluster has no majority"
    assert is_missing_majority(cause)
    assert [move.cause for move in await pair.list_moves()] == [cause]
    assert not re.search("[a-z]{2}", translate_text(str.__str__(cause), "ko"))  # It is stored without its codes.


@pytest.mark.parametrize("is_observed", [True, False])
async def test_warning_is_followed_by_a_critical_alert_when_the_group_goes_down(pair: Pair, is_observed: bool) -> None:
    await pair.begin()
    await pair.take_over()
    await pair.advance(20)
    assert [subject.split()[0] for subject in pair.take_subjects()] == ["[Warning]"]
    pair.show_survivor("Blocked")
    pair.cluster.status.cluster.observed = is_observed
    await pair.advance(400, 2)
    assert [subject.split()[0] for subject in pair.take_subjects()] == ["[Critical]"]
    assert list(pair.store.open_problems("c1", "").values()) == ["Warning" if is_observed else "Critical"]


async def test_blocked_writes_are_critical(pair: Pair) -> None:
    await pair.begin("n1")
    pair.show_survivor("Degraded", active="n1", held_by="n1", typed_reason={"kind": "WritesBlocked"})
    await pair.observe("NodeLost", node="n2")
    await pair.advance(8)
    assert [subject.split()[0] for subject in pair.take_subjects()] == ["[Critical]"]


async def test_start_that_does_not_end_is_critical(pair: Pair) -> None:
    await pair.begin()
    pair.show_survivor("Starting", active="n1")
    await pair.advance(70, 2)
    assert [subject.split()[0] for subject in pair.take_subjects()] == ["[Critical]"]


async def test_stop_on_the_survivor_raises_no_alert(pair: Pair) -> None:
    await pair.begin()
    await pair.take_over()
    pair.show_survivor("Stopped", stopped=True)
    await pair.advance(20)
    assert len(pair.sent) == 1


async def test_each_event_of_the_survivor_is_sent_and_stored_once(pair: Pair) -> None:
    await pair.begin()
    pair.store.put_contact(pb.Contact(id="log", syslog=pb.Syslog(server="127.0.0.1", protocol="udp")))
    pair.store.put_rule(pb.Rule(id="r2", contacts=["log"], grade="Normal"))
    await pair.take_over()
    for reason in ("MonitorFailed", "MonitorRecovered"):
        await pair.observe(reason, 2)
        count = sum(contact == "kim" for contact, _ in pair.sent)
        await pair.advance(6)
        assert sum(contact == "kim" for contact, _ in pair.sent) == count + 1
        pair.cluster.state = ClusterState()
        await pair.start()
        await pair.events.add("c1", await pair.receive(*pair.outbox))
        await pair.advance(10)
    await pair.bring_back()
    assert [message.subject for contact, message in pair.sent if contact == "kim"][1:] == [
        "[Warning] monitor db failed on n1: no response - factory",
        "[OK] monitor db recovered on n1 - factory",
        ALL_CLEAR,
    ]
    logged = [e for to, message in pair.sent if to == "log" for item in message.incidents for e in item.events]
    stored = [item.event for item in await pair.events.find(MATCH_ALL, ALL_TIME, 100)]
    live = pair.cluster.state.take_unsent_changes(SentRevisions(), lambda group: True)
    assert live is not None
    for events in (logged, stored, live.events):
        assert sorted(item.id for item in events if item.id) == [item.id for item in pair.outbox]
    assert await pair.events.gaps("c1", ALL_TIME) == []


async def test_takeover_is_one_failover_in_the_history_before_and_after_the_return(pair: Pair) -> None:
    await pair.begin()
    await pair.take_over()
    (move,) = await pair.list_moves()
    assert (move.kind, move.source, move.target, move.cause) == ("failover", "n2", "n1", "n2 failed: no response")
    assert await pair.list_interruptions() == [(pytest.approx(7, abs=1), move.cause)]
    assert pair.cluster.state.groups()[0].last_failover.cause == move.cause
    await pair.advance(20)
    await pair.observe("GroupInterrupted", 2)
    await pair.advance(4)
    await pair.observe("GroupRestored", 2)
    await pair.bring_back()
    assert await pair.list_moves() == [move]
    assert await pair.list_interruptions() == [(pytest.approx(7, abs=1), move.cause), (4, "no response")]
    assert [timeline.kind for timeline in build_timelines(pair.committed)] == ["start", "failover"]


@pytest.mark.parametrize(("end", "planned"), [("GroupRestored", [True]), ("GroupFailed", [True, False])])
async def test_requested_restart_is_planned_unless_it_fails(pair: Pair, end: str, planned: list[bool]) -> None:
    async def list_planned() -> list[bool]:
        span = TimeSpan(0, pair.cluster.outages.observed_until)
        found = await GroupHistory(pair.events, pair.outages).interruptions("c1", "web", span, True, 0)
        return [item.planned for item in found[1:]]

    await pair.begin()
    await pair.take_over()
    await pair.advance(20)
    pair.outbox.append(pair.build("GroupInterrupted", 2))
    pair.outbox[-1].MergeFrom(objects.Event(id="restart", actor="agent/n1", requested=True))
    await pair.advance(4)
    await pair.observe(end, 2)
    if end == "GroupFailed":
        pair.show_survivor("Failed", active="n1")
    await pair.advance(10)
    assert await list_planned() == planned
    await pair.bring_back()
    assert await list_planned() == planned


async def test_late_report_of_the_unplugged_active_does_not_change_the_interruption(pair: Pair) -> None:
    await pair.begin()
    frozen = pair.build("GroupInterrupted", 1, "n2")
    frozen.id, frozen.actor, frozen.time.seconds = "frozen", "agent/n2", frozen.time.seconds + 1
    await pair.take_over()
    before = await pair.list_interruptions()
    pair.outbox.append(frozen)
    await pair.bring_back()
    assert await pair.list_interruptions() == before


async def test_reboot_of_the_survivor_has_its_own_row(pair: Pair) -> None:
    await pair.begin()
    await pair.take_over()
    await pair.advance(20)
    pair.cluster.error = "no server responds"
    await pair.advance(20)
    pair.cluster.error = ""
    pair.show_survivor("Running", active="n1", held_by="n1", held_for={"seconds": 1})
    await pair.advance(10)
    rows = [(move.kind, move.outage.seconds) for move in await pair.list_moves()]
    assert rows == [("failover", pytest.approx(7, abs=1)), ("outage", pytest.approx(20, abs=1))]


async def test_orderly_reboot_of_the_survivor_leaves_no_unplanned_remainder(pair: Pair) -> None:
    await pair.begin()
    await pair.take_over()
    await pair.advance(20)
    await pair.observe("GroupStopped", 2)
    pair.cluster.error = "no server responds"
    await pair.advance(17)
    await pair.observe("RestartOnNode", 2)
    await pair.advance(3)
    await pair.observe("GroupRunning", 2)
    pair.cluster.error = ""
    pair.show_survivor("Running", active="n1", held_by="n1", held_for={"nanos": 980_000_000})
    await pair.advance(1)
    pair.cluster.status.groups[0].held_for.seconds = 10
    await pair.advance(10)
    assert [round(seconds) for seconds, _ in await pair.list_interruptions()][1:] == [20]


async def test_takeover_that_is_repeated_after_a_reboot_does_not_replace_the_failover(pair: Pair) -> None:
    await pair.begin()
    await pair.take_over()
    before = await pair.list_interruptions()
    await pair.advance(20)
    pair.cluster.error = "no server responds"
    await pair.advance(17)
    await pair.observe("RestartOnNode", 2)
    await pair.advance(3)
    await pair.observe("GroupRunning", 2)
    pair.cluster.error = ""
    pair.show_survivor("Running", active="n1", held_by="n1", held_for={})
    await pair.advance(10)
    await pair.bring_back()
    first, second = await pair.list_interruptions()
    assert ([first], second[0]) == (before, pytest.approx(20, abs=1))
    rows = [(move.kind, move.source, move.outage.seconds) for move in await pair.list_moves()]
    assert rows == [("failover", "n2", pytest.approx(7, abs=1)), ("restart", "n1", pytest.approx(20, abs=1))]
    timelines = {timeline.key: timeline for timeline in build_timelines(pair.committed)}
    found = [timelines[timeline_key(start)] for start in list_starts(pair.committed)[1:]]
    assert [(timeline.kind, timeline.ended_at) for timeline in found] == [("failover", 7), ("restart", 3)]


async def test_daily_report_does_not_call_a_survivor_unreachable(pair: Pair) -> None:
    await pair.begin()
    await pair.take_over()
    pair.store.enqueue_daily_report("kim", "2025-12-29", pair.now)
    await pair.advance(1)
    assert "daily report" in pair.sent[-1][1].subject
    assert "unreachable" not in pair.sent[-1][1].text


async def test_returning_sender_does_not_repeat_what_another_has_sent_uncommitted(pair: Pair) -> None:
    await pair.begin()
    coordinator = SenderCoordinator("", pair.dispatcher, (), lambda: pair.monotonic)
    await pair.observe("MonitorFailed")
    coordinator.on_delivered([OutboxEntry("1", "kim", pair.now, incident(*pair.outbox))])
    await pair.commit(*pair.outbox)
    repeated = OutboxEntry("2", "kim", pair.now, incident(pair.committed[-1]))
    assert coordinator.decide_delivery(repeated) is SendDecision.DISCARD
    ended = OutboxEntry("3", "kim", pair.now, incident(pair.committed[-1], event("MonitorRecovered")))
    assert coordinator.decide_delivery(ended) is SendDecision.SEND
    assert {item.type for item in ended.incident.events} == {"Normal"}


async def test_events_are_listed_when_they_change_and_again_after_a_failure() -> None:
    tracker, status, calls, received = OutageTracker(0.0, 0.0), _survivor_status("Running"), [], []

    async def list_events(request: api.ListRequest, timeout: float) -> api.ListResponse:
        calls.append((request.consistency, request.events.after))
        if len(calls) == 1:
            raise Unknown("the connection was closed")
        return api.ListResponse(objects=[objects.Object(event={"id": status.cluster.uncommitted_event})])

    async def on_events(listed: Any) -> None:
        received.extend(obj.event.id for obj in listed)

    poller = UncommittedEventPoller(tracker, lambda: "e7@9", on_events)
    for status.cluster.uncommitted_event in ("", "a", "a", "a", "b"):
        await poller.poll(cast(Any, SimpleNamespace(target="n1", unary=lambda *_: list_events)), status)
    assert (calls, received) == ([(api.Observed, "e7@9")] * 3, ["a", "b"])


def test_state_has_the_survivors_view_figures_and_replica() -> None:
    resources = [api.ResourceView(kind="PostgreSQL", name="pg", node="n1", state="Running")]
    status, state = _survivor_status("Running", active="n1", held_by="n1", resources=resources), ClusterState()
    status.nodes[0].figures.seen = 1
    database = objects.PostgreSQL(metadata={"name": "pg", "group": "web"})
    database.status.copies["n1"].state, database.status.copies["n2"].state = "InStep", "Primary"
    state.apply_object_changes([api.Change(object=objects.Object(postgresql=database))])
    state.apply_status(merge_responses({"n1": status, "w": without_majority("w")}))
    assert state.group_views() == list(status.groups)
    assert state.nodes()[0].HasField("figures")
    assert dict(state.groups()[0].replication) == {"pg/n1": "Primary", "pg/n2": "Unknown"}
