"""Test the alerts and the history that result from the statuses and events of real clusters."""

from pathlib import Path

import pytest

from hasys.manager.database import Database
from hasys.manager.history.event_store import ALL_TIME, MATCH_ALL
from hasys.manager.history.group_history import GroupHistory
from hasys.manager.history.missed_outages import MissedOutages
from hasys.manager.history.protobuf_conversion import move_to_proto
from hasys.manager.history.search_query_parser import parse_query
from hasys.manager.v1 import manager_pb2 as pb
from hasys.v1 import api_pb2 as api
from hasys.v1 import objects_pb2 as objects
from tests.support.manager.notifications.event_builders import event
from tests.support.manager.notifications.harness import mail_contact
from tests.support.manager.notifications.replay import Replay
from tests.support.manager.statuses import with_majority, without_majority
from tests.support.messages import has_message

pytestmark = pytest.mark.anyio
ROUTINE_WORK = (
    "witness-creation", "witness-drain-and-reboot", "witness-reboot", "postgresql-backup-and-drill",
    "postgresql-switchover", "postgresql-drain-and-reboot", "postgresql-reboot", "pair-creation", "pair-switchover",
    "pair-drain-and-reboot", "pair-reboot", "systemd-rolling",
)  # fmt: skip


@pytest.fixture
def anyio_backend() -> str:
    return "asyncio"


@pytest.fixture
def replay(database: Database, tmp_path: Path) -> Replay:
    return Replay(database, tmp_path)


async def _finish(replay: Replay, without: str = "") -> None:
    """Replay the rest, and wait for any message that was deferred or throttled."""
    await replay.play(without=without)
    await replay.advance(20)
    await replay.advance(400, 20)
    for _ in range(2):  # a restarted manager must not record an outage again
        await MissedOutages(replay.events, replay.outages, lambda: replay.clusters).record()  # type: ignore[arg-type, return-value]


def _titles(replay: Replay, contact: str = "kim") -> list[str]:
    return [message.subject.split()[0] for recipient, message in replay.sent if recipient == contact]


async def _search(replay: Replay, text: str) -> list[objects.Event]:
    found = await replay.events.find(parse_query(text, lambda name: [name]), ALL_TIME, 100, oldest_first=True)
    return [stored.event for stored in found]


async def _store(replay: Replay, epoch: int, *reasons: str) -> None:
    for reason in reasons:
        item = event(reason, replay.now)
        item.epoch = epoch
        item.metadata.created.CopyFrom(item.time)
        await replay.events.add(replay.cluster.id, [item])


async def _moves(replay: Replay) -> list[pb.Move]:
    records = await GroupHistory(replay.events, replay.outages).moves(MATCH_ALL, ALL_TIME, 10)
    return sorted(map(move_to_proto, records), key=lambda move: move.group)


@pytest.mark.parametrize("recording", ROUTINE_WORK)
async def test_routine_work_sends_nothing(replay: Replay, recording: str) -> None:
    await replay.load(recording)
    await _finish(replay)
    assert replay.arrivals
    assert replay.take_subjects() == []
    assert not any(item.HasField("duration") or item.epoch for item in await _search(replay, "reason:GroupDown"))


@pytest.mark.parametrize("recording", ["witness-power-loss", "postgresql-power-loss"])
async def test_power_loss_gives_one_prompt_alert_and_one_all_clear(replay: Replay, recording: str) -> None:
    await replay.load(recording)
    await _finish(replay)
    assert _titles(replay) == ["[Warning]", "[OK]"]
    (_, alert), (_, all_clear) = replay.sent
    assert has_message(alert.subject, "alert.node_down_since")
    assert has_message(alert.subject, "alert.failed_over_in")
    assert "fence-confirm" not in alert.text
    assert alert.created - replay.arrivals["GroupRunning"] <= 2
    assert 0 <= all_clear.created - replay.arrivals["RedundancyBack"] <= 6


async def test_contact_of_one_group_learns_that_its_standby_is_lost(replay: Replay) -> None:
    await replay.load("witness-power-loss")
    replay.store.put_contact(mail_contact("lee"))
    replay.store.put_rule(pb.Rule(id="r2", contacts=["lee"], grade="Warning", groups=["web"]))
    await _finish(replay)
    assert _titles(replay, "lee") == ["[Warning]", "[OK]"]


@pytest.mark.parametrize(
    ("recording", "titles"), [("witness-power-loss", ["[Warning]", "[OK]"]), ("witness-drain-and-reboot", [])]
)
async def test_restarts_of_the_manager_change_nothing(replay: Replay, recording: str, titles: list[str]) -> None:
    await replay.load(recording)
    for second in range(3, 60, 3):
        await replay.play(second)
        await replay.start()
    await _finish(replay)
    assert _titles(replay) == titles


@pytest.mark.parametrize("recording", ["witness-power-loss", "witness-drain-and-reboot"])
async def test_redundancy_that_does_not_return_with_the_node_is_alerted(replay: Replay, recording: str) -> None:
    await replay.load(recording)
    await _finish(replay, without="RedundancyBack")
    assert "[OK]" not in _titles(replay)
    assert has_message(replay.sent[-1][1].subject, "event.RedundancyLost")


@pytest.mark.parametrize(("recording", "title"), [("witness-reboot", "[Warning]"), ("pair-reboot", "[Critical]")])
async def test_node_that_does_not_return_from_a_reboot_is_alerted(replay: Replay, recording: str, title: str) -> None:
    await replay.load(recording)
    await replay.play(20)
    await replay.advance(840, 2)
    assert _titles(replay) == []
    await replay.advance(120, 2)
    assert _titles(replay) == [title]


async def _begin_long_resync(replay: Replay, kind: str) -> None:
    await replay.load("witness-power-loss")
    await replay.play(without="RedundancyBack")
    await replay.publish(event("RedundancyBack", replay.now, "web"))
    cluster = replay.cluster
    shop = next(view for view in cluster.status.groups if view.name == "shop")
    resource = shop.resources.add(kind=kind, name="disk")
    if kind == "ReplicatedVolume":
        volume = objects.Object(replicated_volume={"metadata": {"name": "disk", "group": "shop", "uid": "u1"}})
        cluster.state.apply_object_changes([api.Change(object=volume)])
        cluster.status.nodes[0].figures.volumes["u1"].peers.add(state="SyncSource")
    else:
        resource.copies.add(state="Copying")
    await replay.advance(1200, 20)


@pytest.mark.parametrize("kind", ["ReplicatedDirectory", "ReplicatedVolume"])
async def test_long_resync_gives_one_all_clear(replay: Replay, kind: str) -> None:
    await _begin_long_resync(replay, kind)
    await replay.publish(event("RedundancyBack", replay.now, "shop"))
    await _finish(replay)
    assert _titles(replay) == ["[Warning]", "[OK]"]
    assert not any(incident.late for incident in replay.sent[-1][1].incidents)


async def test_resync_that_does_not_end_is_alerted_without_an_all_clear(replay: Replay) -> None:
    await _begin_long_resync(replay, "ReplicatedDirectory")
    await replay.advance(560, 20)
    await replay.advance(100)
    await replay.advance(1200, 20)
    assert _titles(replay) == ["[Warning]", "[Warning]"]


async def test_node_that_is_lost_again_during_a_resync_is_alerted_at_once(replay: Replay) -> None:
    await _begin_long_resync(replay, "ReplicatedDirectory")
    (lost,) = await _search(replay, "reason:NodeLost")
    await replay.publish(event("NodeLost", replay.now, node=lost.node))
    await replay.advance(6)
    assert _titles(replay) == ["[Warning]", "[Warning]"]
    assert not any(incident.late for incident in replay.sent[-1][1].incidents)


async def test_fault_during_a_drain_is_alerted(replay: Replay) -> None:
    await replay.load("witness-drain-and-reboot")
    await replay.play(10)
    await replay.publish(event("NodeLost", replay.now, node="w"))
    await replay.advance(7)
    ((_, alert),) = replay.sent
    assert "w is lost" in alert.text


@pytest.mark.parametrize(("timeline", "event_id"), [("7f3a", ""), ("own", "a1")], ids=["diverged", "modified"])
async def test_quarantine_of_a_former_replica_is_alerted_even_after_a_change(
    replay: Replay, timeline: str, event_id: str
) -> None:
    await replay.load("witness-creation")
    await replay.play()
    kept = event("FilesSetAside", replay.now, "shop", cause=f"/srv/.hasys/kept-{timeline}-b5aa13f8")
    kept.id = event_id
    await replay.publish(kept)
    await replay.advance(7)
    assert _titles(replay) == ["[Warning]"]


async def test_syslog_gets_expected_warnings_and_their_end(replay: Replay) -> None:
    await replay.load("witness-reboot")
    replay.store.put_contact(pb.Contact(id="log", syslog=pb.Syslog(server="127.0.0.1", protocol="udp")))
    replay.store.put_rule(pb.Rule(id="r2", contacts=["log"], grade="Warning", groups=["web"]))
    await _finish(replay)
    sent = [
        (item.reason, item.type, message.created) for _, message in replay.sent for item in message.incidents[0].events
    ]
    assert sent == [
        ("RedundancyLost", "Warning", replay.arrivals["RedundancyLost"]),
        ("RedundancyBack", "Normal", replay.arrivals["RedundancyBack"]),
    ]


async def test_rescue_is_confirmed_and_the_return_of_the_majority_is_one_all_clear(replay: Replay) -> None:
    await replay.load("witness-rescue")
    await _finish(replay)
    assert _titles(replay) == ["[Critical]", "[Warning]", "[OK]"]
    (_, alert), (_, rescue), (_, all_clear) = replay.sent
    assert "…" not in alert.subject
    assert has_message(rescue.subject, "alert.group_forced_without_majority")
    assert has_message(all_clear.text, "alert.group_running", group="shop")


@pytest.mark.parametrize(
    ("recording", "title"), [("pair-blackout", "[Critical]"), ("witness-witness-reboot", "[Warning]")]
)
async def test_fault_without_a_failover_gives_one_alert_and_one_all_clear(
    replay: Replay, recording: str, title: str
) -> None:
    await replay.load(recording)
    await _finish(replay)
    assert _titles(replay) == [title, "[OK]"]


async def test_group_that_fails_to_start_after_a_blackout_is_alerted(replay: Replay) -> None:
    await replay.load("pair-blackout")
    await replay.play(36)
    await replay.advance(60)
    assert _titles(replay) == ["[Critical]", "[Critical]"]


async def test_slow_takeover_of_a_pair_is_reported_as_a_failover(replay: Replay) -> None:
    await replay.load("pair-power-loss")
    await _finish(replay)
    assert _titles(replay) == ["[Critical]", "[Warning]", "[OK]"]
    assert has_message(replay.sent[1][1].subject, "notification.failed_over", group="shop")


@pytest.mark.parametrize(
    ("recording", "kinds", "seconds"),
    [
        ("pair-blackout", ["outage", "outage"], [39, 26]),
        ("pair-power-loss", ["adoption"], [26]),
        ("pair-reboot", ["move", "move"], [3, 0]),
    ],
)
async def test_moves_show_the_downtime_without_a_majority(
    replay: Replay, recording: str, kinds: list[str], seconds: list[int]
) -> None:
    await replay.load(recording)
    await _finish(replay)
    moves = await _moves(replay)
    assert [move.kind for move in moves] == kinds
    assert [move.outage.seconds for move in moves] == pytest.approx(seconds, abs=2)


async def test_outage_is_in_the_events_and_in_the_moves(replay: Replay) -> None:
    await replay.load("witness-rescue")
    await replay.play(20)
    assert [(move.kind, move.ended) for move in await _moves(replay)] == [("outage", "")] * 2
    await _finish(replay)
    (down,) = await _search(replay, "group:web grade:critical")
    (lost,) = await _search(replay, "majority reason:MajorityLost")
    assert down.reason == "GroupDown"
    assert "shop" not in str(lost)
    stored = await replay.events.find_by_name("c1", down.metadata.name)
    assert stored is not None
    assert stored.event == down
    assert await replay.events.gaps("c1", ALL_TIME) == []
    assert [(move.kind, move.outage.seconds) for move in await _moves(replay)] == [
        ("adoption", pytest.approx(30, abs=2)),
        ("restart", pytest.approx(56, abs=2)),
    ]


@pytest.mark.parametrize("back_at", [26, 30, 35, 42])
async def test_blackout_that_also_stopped_the_manager_is_in_the_history(replay: Replay, back_at: int) -> None:
    await replay.load("pair-blackout")
    await replay.play(1)
    await replay.miss(back_at)
    await _finish(replay)
    assert sorted(item.regarding.name for item in await _search(replay, "reason:GroupDown")) == ["shop", "web"]
    assert [(move.kind, move.HasField("outage")) for move in await _moves(replay)] == [("outage", False)] * 2


async def test_failover_while_the_manager_is_down_has_only_its_own_rows(replay: Replay) -> None:
    await replay.load("witness-power-loss")
    await replay.play(1)
    await replay.miss(25)
    await _finish(replay)
    assert {move.kind for move in await _moves(replay)} == {"failover"}


@pytest.mark.parametrize(("is_restarted", "seconds"), [(True, [5]), (False, [])], ids=["outage", "slow election"])
async def test_outage_that_is_too_short_for_an_alert_is_in_the_history(
    replay: Replay, is_restarted: bool, seconds: list[int]
) -> None:
    await replay.start()
    cluster = replay.cluster
    for status in (with_majority(), without_majority("n2")):
        cluster.status = status
        await replay.advance(5)
    cluster.status = with_majority(term=2)
    await replay.advance(1)
    if is_restarted:
        await _store(replay, 1, "GroupPermitted", "ResourceStarted")
    await _finish(replay)
    assert [item.duration.seconds for item in await _search(replay, "reason:GroupDown")] == seconds
    assert [move.outage.seconds for move in await _moves(replay)] == seconds


@pytest.mark.parametrize("is_observed", [True, False], ids=["blackout", "restart of the manager"])
async def test_move_that_spans_a_gap_has_one_row(replay: Replay, is_observed: bool) -> None:
    await replay.start()
    cluster = replay.cluster
    cluster.status = with_majority(epoch=2, phase="FailingOver")
    await _store(replay, 2, "FailoverStarted")
    await replay.advance(20)
    cluster.error = "no server responds"
    await replay.advance(20, 1 if is_observed else 20)
    await _store(replay, 2, "GroupPermitted", "ResourceStarted", "GroupRunning")
    cluster.error, cluster.status = "", with_majority(term=2, epoch=2)
    await _finish(replay)
    assert [(move.kind, move.outage.seconds) for move in await _moves(replay)] == [("failover", 40)]
