"""Tests that the dispatcher neither duplicates nor loses notifications, and that it sends heartbeats."""

import asyncio
from pathlib import Path

import pytest
import sqlalchemy as sa

from hasys.manager.database import Database
from hasys.manager.notifications.incidents import LATE_SECONDS
from hasys.manager.v1 import manager_pb2 as pb
from hasys.model.errors import Unavailable
from hasys.v1 import api_pb2 as api
from tests.proofs import proves
from tests.support.manager.notifications.event_builders import event, failover
from tests.support.manager.notifications.harness import NOON, NotificationHarness, mail_contact
from tests.support.messages import english, has_message, starts_with_message

pytestmark = [pytest.mark.anyio, proves("F7")]
HOUR = 3600.0


@pytest.fixture
def anyio_backend() -> str:
    return "asyncio"


@pytest.fixture
async def world(database: Database, tmp_path: Path) -> NotificationHarness:
    result = NotificationHarness(database, tmp_path)
    await result.start()
    result.store.put_contact(mail_contact())
    result.store.put_rule(pb.Rule(id="r1", contacts=["kim"], grade="Warning"))
    await result.advance(1)
    return result


async def test_failover_sends_one_message(world: NotificationHarness) -> None:
    await world.publish(*failover(world.now))
    await world.advance(60)
    assert world.take_subjects() == ["[Warning] web is running on n2 after a failover - factory"]


async def test_loss_of_node_with_many_groups_sends_one_message(world: NotificationHarness) -> None:
    await world.publish(event("NodeLost", world.now, node="n1", cause="silent for 1 s"))
    for number in range(40):
        await world.publish(*failover(world.now + 0.1, group=f"g{number}"))
    await world.advance(60)
    (_, message), *others = world.sent
    assert others == []
    assert message.subject.endswith(" g0 failed over to n2 in 1 s and is running. Groups in all: 40. - factory")
    assert message.text.startswith("n1 is down since 12:00.")
    assert "12:00:01  n1 is down since 12:00\nCause: silent for 1 s\n" in message.text


async def test_normal_events_send_no_message(world: NotificationHarness) -> None:
    await world.publish(
        event("GroupPaused", world.now), event("MoveStarted", world.now), event("GroupRunning", world.now)
    )
    await world.advance(60)
    assert world.take_subjects() == []


async def test_message_is_sent_once_when_manager_is_killed_at_any_point(world: NotificationHarness) -> None:
    events = failover(world.now)
    for number, next_event in enumerate(events):
        await world.publish(next_event)
        await world.start()  # The event is not stored yet, so the cluster replays all events.
        await world.publish(*events[: number + 1])
        await world.advance(1)
        await world.start()
        await world.publish(*events[: number + 1])
    await world.advance(60)
    await world.start()
    await world.publish(*events)
    await world.advance(600)
    assert world.take_subjects() == ["[Warning] web is running on n2 after a failover - factory"]


async def test_message_is_resent_with_same_id_when_delivery_was_not_recorded(world: NotificationHarness) -> None:
    await world.publish(event("GroupFailed", world.now))
    await world.advance(5)
    await world.advance(1)
    first = world.sent[-1][1].id
    await world.database.transact(lambda c: c.execute(sa.text("UPDATE deliveries SET state = 'waiting'")))
    await world.start()
    await world.advance(1)
    assert [message.id for _, message in world.sent] == [first, first]


async def test_messages_are_merged_while_mail_server_is_down(world: NotificationHarness) -> None:
    world.send_error = "connection refused"
    await world.publish(event("GroupFailed", world.now, "web"))
    await world.advance(HOUR, 5)
    await world.publish(event("GroupFailed", world.now, "db"), event("GroupRunning", world.now, "web"))
    await world.advance(HOUR, 5)
    waiting = await world.store.deliveries("", 10)
    assert {(delivery.group, delivery.state, delivery.answer) for delivery in waiting} == {
        ("web", "waiting", "connection refused"),
        ("db", "waiting", "connection refused"),
    }
    assert world.dispatcher.contact_errors == {"kim": "connection refused"}
    world.send_error = ""
    await world.advance(900, 5)
    assert world.take_subjects() == ["[Critical] db failed, and 1 more - factory"]
    assert {delivery.state for delivery in await world.store.deliveries("", 10)} == {"delivered"}
    assert world.dispatcher.contact_errors == {}


async def test_delivery_is_marked_failed_after_one_day(world: NotificationHarness) -> None:
    world.send_error = "535 wrong password"
    await world.publish(event("GroupFailed", world.now))
    await world.advance(23 * HOUR, 900)
    assert [delivery.state for delivery in await world.store.deliveries("", 10)] == ["waiting"]
    await world.advance(2 * HOUR, 900)
    (failed,) = await world.store.deliveries("", 10)
    assert (failed.state, failed.answer, failed.contact) == ("failed", "535 wrong password", "kim")
    assert failed.attempts > 90


async def test_clock_jump_neither_expires_nor_delays_delivery(world: NotificationHarness) -> None:
    world.send_error = "connection refused"
    await world.publish(event("GroupFailed", world.now))
    await world.advance(10)
    world.now += 30 * 86400
    await world.advance(10)
    world.now -= 60 * 86400
    await world.advance(10)
    world.send_error = ""
    await world.advance(300)
    assert len(world.take_subjects()) == 1


async def test_events_during_manager_downtime_are_one_message_marked_late(world: NotificationHarness) -> None:
    await world.publish(event("GroupPaused", world.now))
    await world.advance(10)
    stopped_at = world.now
    world.now += 3 * 86400
    await world.start()
    await world.publish(
        *failover(stopped_at + HOUR),
        *failover(stopped_at + 2 * HOUR, "db"),
        event("GroupFailed", stopped_at + 3 * HOUR, "mes", cause="full"),
    )
    await world.advance(600)
    (_, message), *others = world.sent
    assert others == []
    assert message.subject == "[Critical] mes failed: full, and 2 more - factory"
    assert starts_with_message(message.text, "notification.delayed")


async def test_event_is_not_marked_late_when_cluster_clock_is_skewed(world: NotificationHarness) -> None:
    world.cluster.ahead = -10 * LATE_SECONDS
    await world.advance(1)
    await world.publish(event("GroupFailed", world.now - 10 * LATE_SECONDS))
    await world.advance(10)
    assert [message.incidents[0].late for _, message in world.sent] == [False]


async def test_past_events_of_newly_added_cluster_are_not_sent(world: NotificationHarness) -> None:
    world.now += HOUR
    await world.start()
    world.cluster.id = "c2"
    await world.publish(*failover(NOON - HOUR), *failover(NOON - 1800))
    await world.publish(*failover(NOON))
    await world.advance(60)
    assert world.take_subjects() == []
    await world.publish(*failover(world.now))
    await world.advance(60)
    assert len(world.take_subjects()) == 1


async def test_events_are_sent_when_numbering_restarts_after_restore(world: NotificationHarness) -> None:
    high_numbered = event("GroupFailed", world.now, "web")
    high_numbered.metadata.name = "e900000"
    await world.publish(high_numbered)
    await world.advance(10)
    world.take_subjects()
    await world.publish(event("GroupFailed", world.now, "db"))
    await world.advance(10)
    assert world.take_subjects() == ["[Critical] db failed - factory"]


async def test_message_is_sent_when_disk_is_full(world: NotificationHarness, monkeypatch: pytest.MonkeyPatch) -> None:
    async def fail_with_full_disk(work: object) -> None:
        raise Unavailable("the disk is full")

    with monkeypatch.context() as patch:
        patch.setattr(world.database, "transact", fail_with_full_disk)
        await world.publish(event("GroupFailed", world.now))
        await world.advance(10)
        assert world.take_subjects() == ["[Critical] web failed - factory"]
    await world.advance(1)
    assert [delivery.state for delivery in await world.store.deliveries("", 10)] == ["delivered"]


async def test_message_is_held_until_rule_hours_begin(world: NotificationHarness) -> None:
    world.store.put_rule(
        pb.Rule(id="r1", contacts=["kim"], grade="Warning", hours=pb.Hours(begin="08:00", end="11:00"))
    )
    await world.publish(event("GroupFailed", world.now, "web"))
    await world.advance(10 * HOUR, 600)
    await world.publish(event("GroupFailed", world.now, "db"))
    await world.advance(9 * HOUR, 600)
    assert world.take_subjects() == []
    await world.advance(2 * HOUR, 600)
    assert world.take_subjects() == ["[Critical] web failed, and 1 more - factory"]


async def test_only_unresolved_problems_are_sent_when_silence_ends(world: NotificationHarness) -> None:
    entry = pb.SilenceEntry(id="s1", cluster="c1")
    entry.until.FromSeconds(int(world.now + HOUR))
    world.store.put_silence(entry)
    await world.publish(event("GroupFailed", world.now, "web"), event("GroupFailed", world.now, "db"))
    await world.advance(600, 5)
    await world.publish(event("GroupRunning", world.now, "web"))
    await world.advance(2900, 5)
    assert world.take_subjects() == []
    await world.advance(200, 5)
    assert world.take_subjects() == ["[Critical] db failed - factory"]
    assert {(delivery.group, delivery.state) for delivery in await world.store.deliveries("", 10)} == {
        ("web", "dropped"),
        ("db", "delivered"),
    }


def _take_daily_reports(world: NotificationHarness) -> list[str]:
    codes = ("notification.daily_healthy", "notification.daily_unhealthy")
    return [subject for subject in world.take_subjects() if any(has_message(subject, code) for code in codes)]


async def test_daily_report_is_sent_each_day_and_counts_unhealthy_groups(world: NotificationHarness) -> None:
    world.cluster.set_groups(
        api.GroupView(name="web", phase="Running"),
        api.GroupView(name="db", phase="Blocked", reason="no node can take it"),
    )
    world.store.put_contact(mail_contact(daily="13:00", time_zone="UTC"))
    await world.advance(49 * HOUR, 600)
    assert _take_daily_reports(world) == [english("notification.daily_unhealthy", count=1, total=2)] * 3


async def test_daily_report_is_not_repeated_when_clock_jumps(world: NotificationHarness) -> None:
    world.store.put_contact(mail_contact(daily="13:00", time_zone="UTC"))
    await world.advance(2 * HOUR, 600)
    for jump in (48 * HOUR, -48 * HOUR):
        world.now += jump
        await world.advance(600, 60)
    assert len(_take_daily_reports(world)) == 1


async def test_heartbeat_is_sent_each_minute_and_failure_is_reported(world: NotificationHarness) -> None:
    heartbeat = pb.Contact(
        id="beat", name="beat", language="en", heartbeat=pb.Heartbeat(url=pb.Secret(value="https://h"))
    )
    world.store.put_contact(heartbeat)
    await world.advance(600)
    assert len(world.take_subjects()) == 10
    world.send_error = "404 Not Found"
    await world.advance(60)
    assert world.dispatcher.contact_errors == {"beat": "404 Not Found"}


async def test_internal_error_during_send_does_not_block_contact(
    world: NotificationHarness, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def broken_send(contact: pb.Contact, message: object) -> str:
        raise KeyError("a library")

    with monkeypatch.context() as patch:
        patch.setattr(world.dispatcher, "_send", broken_send)
        await world.publish(event("GroupFailed", world.now))
        await world.advance(10)
    assert "KeyError" in world.dispatcher.contact_errors["kim"]
    await world.advance(60)
    assert len(world.take_subjects()) == 1


async def test_pending_delivery_shows_why_it_is_waiting(world: NotificationHarness) -> None:
    world.store.put_contact(mail_contact("lee"))
    world.store.put_rule(
        pb.Rule(id="r2", contacts=["lee"], grade="Warning", hours=pb.Hours(begin="01:00", end="02:00"))
    )
    entry = pb.SilenceEntry(id="s1", group="db")
    entry.until.FromSeconds(int(world.now + HOUR))
    world.store.put_silence(entry)
    await world.publish(event("GroupFailed", world.now, "web"), event("GroupFailed", world.now, "db"))
    await world.advance(10)
    assert {
        (delivery.contact, delivery.subject, delivery.answer) for delivery in await world.store.deliveries("", 10)
    } == {
        ("kim", "web failed", "250 OK"),
        ("kim", "db failed", "silenced"),
        ("lee", "web failed", english("delivery.outside_rule_hours")),
        ("lee", "db failed", "silenced"),
    }


async def test_resolution_of_notified_problem_is_sent_after_silence_ends(world: NotificationHarness) -> None:
    await world.publish(event("GroupFailed", world.now))
    await world.advance(10)
    entry = pb.SilenceEntry(id="s1", group="web")
    entry.until.FromSeconds(int(world.now + HOUR))
    world.store.put_silence(entry)
    await world.publish(event("GroupRunning", world.now))
    await world.advance(HOUR - 60, 10)
    assert world.take_subjects() == ["[Critical] web failed - factory"]
    await world.advance(120, 10)
    assert world.take_subjects() == ["[OK] web is running on n1 - factory"]


async def test_syslog_contact_receives_all_events_during_silence(world: NotificationHarness) -> None:
    log = pb.Contact(id="log", name="log", language="en", syslog=pb.Syslog(server="192.0.2.9", protocol="udp"))
    world.store.put_contact(log)
    world.store.put_rule(pb.Rule(id="r2", contacts=["log"], grade="Normal"))
    entry = pb.SilenceEntry(id="s1")
    entry.until.FromSeconds(int(world.now + HOUR))
    world.store.put_silence(entry)
    await world.publish(*failover(world.now), event("ObjectChanged", world.now, actor="kim", object="Group web"))
    await world.advance(10)
    ((contact, message),) = world.sent
    assert contact == "log"
    assert [item.reason for item in message.incidents[0].events][-1] == "ObjectChanged"


async def test_contacts_get_the_commands_of_people_but_no_internal_ones(world: NotificationHarness) -> None:
    log = pb.Contact(id="log", name="log", language="en", syslog=pb.Syslog(server="192.0.2.9", protocol="udp"))
    world.store.put_contact(log)
    world.store.put_rule(pb.Rule(id="r2", contacts=list(world.store.contacts), grade="Normal"))
    step, command = (event("OperationFailed", world.now, operation=name, cause="failed") for name in ("run-1", "run-2"))
    step.internal = True
    await world.publish(step, command)
    await world.advance(60)
    assert {contact for contact, _ in world.sent} == world.store.contacts.keys()
    sent = {item.message for _, message in world.sent for incident in message.incidents for item in incident.events}
    assert sent == {command.message}


async def test_hung_database_does_not_delay_alerts(world: NotificationHarness, monkeypatch: pytest.MonkeyPatch) -> None:
    unblocked, transact = asyncio.Event(), world.database.transact

    async def hang(work):
        await unblocked.wait()
        return await transact(work)

    monkeypatch.setattr(world.database, "transact", hang)
    monkeypatch.setattr("hasys.manager.notifications.dispatcher.FLUSH_TIMEOUT_SECONDS", 0.0)
    await world.publish(event("GroupFailed", world.now))
    async with asyncio.timeout(30):
        for _ in range(10):
            world.now += 1
            await world.dispatcher.run_once()
            await asyncio.sleep(0)
    assert world.take_subjects() == ["[Critical] web failed - factory"]
    unblocked.set()
    await world.dispatcher.wait_idle()
