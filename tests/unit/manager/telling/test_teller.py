"""Nothing is told twice, nothing is lost, and silence is noticed."""

from __future__ import annotations

import asyncio
from pathlib import Path

import pytest
import sqlalchemy as sa

from hasys.manager.database import Database
from hasys.manager.telling.incidents import OLD
from hasys.manager.v1 import manager_pb2 as pb
from hasys.model.errors import Unavailable
from hasys.v1 import api_pb2 as api
from tests.proofs import proves
from tests.unit.manager.telling.happenings import event, failover
from tests.unit.manager.telling.world import NOON, World, mail

pytestmark = [pytest.mark.anyio, proves("F7")]
HOUR = 3600.0


@pytest.fixture
def anyio_backend() -> str:
    return "asyncio"


@pytest.fixture
async def world(database: Database, tmp_path: Path) -> World:
    made = World(database, tmp_path)
    await made.start()
    made.book.put_contact(mail())
    made.book.put_rule(pb.Rule(id="r1", contacts=["kim"], grade="Warning"))
    await made.pass_time(1)
    return made


async def test_a_failover_is_one_message(world: World) -> None:
    await world.tell(*failover(world.now))
    await world.pass_time(60)
    assert world.subjects() == ["[Warning] web runs on n2 after a failover - factory"]


async def test_the_death_of_a_node_with_many_groups_is_one_message(world: World) -> None:
    await world.tell(event("NodeLost", world.now, node="n1", cause="silent for 1 s"))
    for number in range(40):
        await world.tell(*failover(world.now + 0.1, group=f"g{number}"))
    await world.pass_time(60)
    (_, message), *others = world.sent
    assert others == []
    assert message.subject.endswith(", and 40 more - factory")
    assert message.text.startswith("12:00:01  n1 is lost: silent for 1 s\n")


async def test_normal_events_tell_nobody(world: World) -> None:
    await world.tell(event("GroupPaused", world.now), event("MoveStarted", world.now), event("GroupRunning", world.now))
    await world.pass_time(60)
    assert world.subjects() == []


async def test_a_manager_that_is_killed_at_any_moment_tells_once(world: World) -> None:
    events = failover(world.now)
    for number, one in enumerate(events):
        await world.tell(one)
        await world.start()  # the event was not written yet: the cluster tells all it has again
        await world.tell(*events[: number + 1])
        await world.pass_time(1)
        await world.start()
        await world.tell(*events[: number + 1])
    await world.pass_time(60)
    await world.start()
    await world.tell(*events)
    await world.pass_time(600)
    assert world.subjects() == ["[Warning] web runs on n2 after a failover - factory"]


async def test_a_message_whose_receipt_was_not_written_down_comes_again_with_the_same_id(world: World) -> None:
    await world.tell(event("GroupFailed", world.now))
    await world.pass_time(5)
    await world.pass_time(1)
    first = world.sent[-1][1].id
    await world.database.do(lambda c: c.execute(sa.text("UPDATE deliveries SET state = 'waiting'")))
    await world.start()
    await world.pass_time(1)
    assert [message.id for _, message in world.sent] == [first, first]


async def test_a_mail_server_that_is_away_gets_one_summary_later(world: World) -> None:
    world.refusal = "connection refused"
    await world.tell(event("GroupFailed", world.now, "web"))
    await world.pass_time(HOUR, 5)
    await world.tell(event("GroupFailed", world.now, "db"), event("GroupRunning", world.now, "web"))
    await world.pass_time(HOUR, 5)
    waiting = await world.book.deliveries("", 10)
    assert {(one.group, one.state, one.answer) for one in waiting} == {
        ("web", "waiting", "connection refused"),
        ("db", "waiting", "connection refused"),
    }
    assert world.teller.troubles == {"kim": "connection refused"}
    world.refusal = ""
    await world.pass_time(900, 5)
    assert world.subjects() == ["[Critical] db failed, and 1 more - factory"]
    assert {one.state for one in await world.book.deliveries("", 10)} == {"delivered"}
    assert world.teller.troubles == {}


async def test_a_message_is_given_up_after_a_day_and_that_is_shown(world: World) -> None:
    world.refusal = "535 wrong password"
    await world.tell(event("GroupFailed", world.now))
    await world.pass_time(23 * HOUR, 900)
    assert [one.state for one in await world.book.deliveries("", 10)] == ["waiting"]
    await world.pass_time(2 * HOUR, 900)
    (given_up,) = await world.book.deliveries("", 10)
    assert (given_up.state, given_up.answer, given_up.contact) == ("failed", "535 wrong password", "kim")
    assert given_up.attempts > 90


async def test_a_clock_that_jumps_gives_nothing_up_and_holds_nothing_up(world: World) -> None:
    world.refusal = "connection refused"
    await world.tell(event("GroupFailed", world.now))
    await world.pass_time(10)
    world.now += 30 * 86400
    await world.pass_time(10)
    world.now -= 60 * 86400
    await world.pass_time(10)
    world.refusal = ""
    await world.pass_time(300)
    assert len(world.subjects()) == 1


async def test_what_happened_while_the_manager_was_off_is_one_message_that_says_so(world: World) -> None:
    await world.tell(event("GroupPaused", world.now))
    await world.pass_time(10)
    off = world.now
    world.now += 3 * 86400
    await world.start()
    await world.tell(
        *failover(off + HOUR),
        *failover(off + 2 * HOUR, "db"),
        event("GroupFailed", off + 3 * HOUR, "mes", cause="full"),
    )
    await world.pass_time(600)
    (_, message), *others = world.sent
    assert others == []
    assert message.subject == "[Critical] mes failed: full, and 2 more - factory"
    assert message.text.startswith("This is not new")


async def test_a_cluster_whose_clock_is_wrong_tells_news(world: World) -> None:
    world.clusters[0].ahead = -10 * OLD
    await world.tell(event("GroupFailed", world.now - 10 * OLD))
    await world.pass_time(10)
    assert [message.incidents[0].late for _, message in world.sent] == [False]


async def test_the_history_of_a_cluster_that_is_added_is_not_told(world: World) -> None:
    world.now += HOUR
    await world.start()
    world.clusters[0].id = "c2"
    await world.tell(*failover(NOON - HOUR), *failover(NOON - 1800))
    await world.tell(*failover(NOON))
    await world.pass_time(60)
    assert world.subjects() == []
    await world.tell(*failover(world.now))
    await world.pass_time(60)
    assert len(world.subjects()) == 1


async def test_a_cluster_that_was_restored_from_a_backup_is_told_of(world: World) -> None:
    late = event("GroupFailed", world.now, "web")
    late.metadata.name = "e900000"
    await world.tell(late)
    await world.pass_time(10)
    world.subjects()
    await world.tell(event("GroupFailed", world.now, "db"))
    await world.pass_time(10)
    assert world.subjects() == ["[Critical] db failed - factory"]


async def test_a_full_disk_keeps_nobody_uninformed(world: World, monkeypatch: pytest.MonkeyPatch) -> None:
    async def full(work: object) -> None:
        raise Unavailable("the disk is full")

    with monkeypatch.context() as patch:
        patch.setattr(world.database, "do", full)
        await world.tell(event("GroupFailed", world.now))
        await world.pass_time(10)
        assert world.subjects() == ["[Critical] web failed - factory"]
    await world.pass_time(1)
    assert [one.state for one in await world.book.deliveries("", 10)] == ["delivered"]


async def test_hours_hold_a_message_until_they_begin(world: World) -> None:
    world.book.put_rule(pb.Rule(id="r1", contacts=["kim"], grade="Warning", hours=pb.Hours(begin="08:00", end="11:00")))
    await world.tell(event("GroupFailed", world.now, "web"))
    await world.pass_time(10 * HOUR, 600)
    await world.tell(event("GroupFailed", world.now, "db"))
    await world.pass_time(9 * HOUR, 600)
    assert world.subjects() == []
    await world.pass_time(2 * HOUR, 600)
    assert world.subjects() == ["[Critical] web failed, and 1 more - factory"]


async def test_a_silence_tells_at_its_end_what_is_still_wrong(world: World) -> None:
    entry = pb.SilenceEntry(id="s1", cluster="c1")
    entry.until.FromSeconds(int(world.now + HOUR))
    world.book.put_silence(entry)
    await world.tell(event("GroupFailed", world.now, "web"), event("GroupFailed", world.now, "db"))
    await world.pass_time(600, 5)
    await world.tell(event("GroupRunning", world.now, "web"))
    await world.pass_time(2900, 5)
    assert world.subjects() == []
    await world.pass_time(200, 5)
    assert world.subjects() == ["[Critical] db failed - factory"]
    assert {(one.group, one.state) for one in await world.book.deliveries("", 10)} == {
        ("web", "dropped"),
        ("db", "delivered"),
    }


async def test_a_sign_of_life_comes_each_day_and_says_what_is_wrong(world: World) -> None:
    world.clusters[0].show(
        api.GroupView(name="web", phase="Running"),
        api.GroupView(name="db", phase="Blocked", reason="no node can take it"),
    )
    world.book.put_contact(mail(daily="13:00", time_zone="UTC"))
    await world.pass_time(49 * HOUR, 600)
    assert [subject for subject in world.subjects() if "watches" in subject] == [
        "hasys watches: 2 groups, 1 not well"
    ] * 3


async def test_a_clock_that_is_set_back_and_forth_brings_no_second_sign_of_life(world: World) -> None:
    world.book.put_contact(mail(daily="13:00", time_zone="UTC"))
    await world.pass_time(2 * HOUR, 600)
    for jump in (48 * HOUR, -48 * HOUR):
        world.now += jump
        await world.pass_time(600, 60)
    assert len([subject for subject in world.subjects() if "watches" in subject]) == 1


async def test_a_heartbeat_goes_out_each_minute_and_one_that_is_refused_is_shown(world: World) -> None:
    beat = pb.Contact(id="beat", name="beat", language="en", heartbeat=pb.Heartbeat(url=pb.Secret(value="https://h")))
    world.book.put_contact(beat)
    await world.pass_time(600)
    assert len(world.subjects()) == 10
    world.refusal = "404 Not Found"
    await world.pass_time(60)
    assert world.teller.troubles == {"beat": "404 Not Found"}


async def test_a_fault_of_the_manager_itself_blocks_no_contact(world: World, monkeypatch: pytest.MonkeyPatch) -> None:
    async def broken(contact: pb.Contact, message: object) -> str:
        raise KeyError("a library")

    with monkeypatch.context() as patch:
        patch.setattr(world.teller, "_send", broken)
        await world.tell(event("GroupFailed", world.now))
        await world.pass_time(10)
    assert "KeyError" in world.teller.troubles["kim"]
    await world.pass_time(60)
    assert len(world.subjects()) == 1


async def test_what_waits_says_for_what(world: World) -> None:
    world.book.put_contact(mail("lee"))
    world.book.put_rule(pb.Rule(id="r2", contacts=["lee"], grade="Warning", hours=pb.Hours(begin="01:00", end="02:00")))
    entry = pb.SilenceEntry(id="s1", group="db")
    entry.until.FromSeconds(int(world.now + HOUR))
    world.book.put_silence(entry)
    await world.tell(event("GroupFailed", world.now, "web"), event("GroupFailed", world.now, "db"))
    await world.pass_time(10)
    assert {(one.contact, one.subject, one.answer) for one in await world.book.deliveries("", 10)} == {
        ("kim", "web failed", "250 OK"),
        ("kim", "db failed", "silenced"),
        ("lee", "web failed", "waits for the hours of its rule"),
        ("lee", "db failed", "silenced"),
    }


async def test_whoever_was_told_of_a_fault_hears_of_its_end_after_a_silence(world: World) -> None:
    await world.tell(event("GroupFailed", world.now))
    await world.pass_time(10)
    entry = pb.SilenceEntry(id="s1", group="web")
    entry.until.FromSeconds(int(world.now + HOUR))
    world.book.put_silence(entry)
    await world.tell(event("GroupRunning", world.now))
    await world.pass_time(HOUR - 60, 10)
    assert world.subjects() == ["[Critical] web failed - factory"]
    await world.pass_time(120, 10)
    assert world.subjects() == ["[OK] web runs on n1 - factory"]


async def test_other_systems_are_told_everything_also_in_a_silence(world: World) -> None:
    log = pb.Contact(id="log", name="log", language="en", syslog=pb.Syslog(server="192.0.2.9", protocol="udp"))
    world.book.put_contact(log)
    world.book.put_rule(pb.Rule(id="r2", contacts=["log"], grade="Normal"))
    entry = pb.SilenceEntry(id="s1")
    entry.until.FromSeconds(int(world.now + HOUR))
    world.book.put_silence(entry)
    await world.tell(*failover(world.now), event("ObjectChanged", world.now, actor="kim", object="Group web"))
    await world.pass_time(10)
    ((contact, message),) = world.sent
    assert contact == "log"
    assert [one.reason for one in message.incidents[0].events][-1] == "ObjectChanged"


async def test_a_database_that_hangs_does_not_hold_alerts_back(world: World, monkeypatch: pytest.MonkeyPatch) -> None:
    answers, do = asyncio.Event(), world.database.do

    async def hang(work):
        await answers.wait()
        return await do(work)

    monkeypatch.setattr(world.database, "do", hang)
    monkeypatch.setattr("hasys.manager.telling.teller.WRITE_TIMEOUT", 0.0)
    await world.tell(event("GroupFailed", world.now))
    async with asyncio.timeout(30):
        for _ in range(10):
            world.now += 1
            await world.teller.turn()
            await asyncio.sleep(0)
    assert world.subjects() == ["[Critical] web failed - factory"]
    answers.set()
    await world.teller.idle()
