"""Alerts follow the observed state, and no message presents an outdated state as the current one."""

from __future__ import annotations

from pathlib import Path

import pytest

from hasys.manager.database import Database
from hasys.manager.v1 import manager_pb2 as pb
from tests.unit.manager.statuses import with_majority, without_majority
from tests.unit.manager.telling.happenings import event, failover
from tests.unit.manager.telling.world import World, mail

pytestmark = pytest.mark.anyio
LOST = "[Critical] cluster factory has no majority: groups down: web; members lost: n1, w, and 1 more - factory"
RESTORED = "[OK] cluster factory has a majority again, and 1 more - factory"


@pytest.fixture
def anyio_backend() -> str:
    return "asyncio"


@pytest.fixture
async def world(database: Database, tmp_path: Path) -> World:
    made = World(database, tmp_path)
    await made.start()
    made.book.put_contact(mail())
    made.book.put_rule(pb.Rule(id="r1", contacts=["kim"], grade="Warning"))
    made.clusters[0].status = with_majority()
    await made.pass_time(1)
    return made


async def _lose_majority(world: World) -> None:
    world.clusters[0].status = without_majority("n2")
    await world.pass_time(10)


async def _recover(world: World, epoch: int = 2, seconds: float = 10) -> None:
    world.clusters[0].status = with_majority(term=epoch, epoch=epoch)
    await world.pass_time(seconds)


async def test_each_loss_of_the_majority_and_each_recovery_is_sent_within_seconds(world: World) -> None:
    for epoch in (2, 3):
        await _lose_majority(world)
        assert world.subjects() == [LOST]
        await _recover(world, epoch)
        assert world.subjects() == [RESTORED]


async def test_a_group_that_restarts_under_its_old_epoch_recovers_in_the_same_message(world: World) -> None:
    await _lose_majority(world)
    world.clusters[0].status = with_majority(term=2, phase="Starting")
    await world.pass_time(3)
    world.clusters[0].status = with_majority(term=2)
    await world.pass_time(10)
    assert world.subjects() == [LOST, RESTORED]


async def test_an_election_raises_no_alert(world: World) -> None:
    world.clusters[0].status = without_majority("n2")
    await world.pass_time(5)
    await _recover(world, seconds=60)
    assert world.subjects() == []


async def test_an_unreachable_cluster_is_reported_once_even_if_the_manager_restarts(world: World) -> None:
    world.clusters[0].trouble = "no server answers"
    await world.pass_time(10)
    assert world.subjects() == ["[Critical] cluster factory is unreachable: no server answers, and 1 more - factory"]
    await world.start()
    await world.pass_time(60)
    world.clusters[0].trouble, world.clusters[0].status = "", without_majority("n2")
    await world.pass_time(2)
    await _recover(world)
    assert world.subjects() == ["[OK] cluster factory is reachable again, and 1 more - factory"]


async def test_a_contact_for_critical_events_of_one_group_gets_its_outage_and_what_follows(world: World) -> None:
    world.book.put_rule(pb.Rule(id="r1", contacts=["kim"], grade="Critical", groups=["web"]))
    await _lose_majority(world)
    world.clusters[0].status = without_majority("n2", held=True, forced=True)
    await world.pass_time(10)
    assert world.subjects() == [
        "[Critical] web is down: the cluster has no majority - factory",
        "[Critical] web runs on n2 without a majority after a forced failover - factory",
    ]


async def test_a_failure_right_after_a_recovery_is_not_throttled(world: World) -> None:
    await _lose_majority(world)
    await world.tell(event("RedundancyLost", world.now))
    await _recover(world)
    assert world.subjects() == [LOST, RESTORED]
    await world.tell(event("GroupFailed", world.now))
    await world.pass_time(10)
    assert world.subjects() == ["[Critical] web failed - factory"]


async def test_a_flapping_connection_ends_in_one_open_alert(world: World) -> None:
    for epoch in range(2, 12):
        await _lose_majority(world)
        await _recover(world, epoch)
    assert world.subjects() == [LOST, RESTORED] * 4 + [LOST]
    await world.pass_time(60)
    assert world.subjects() == [RESTORED]


async def test_a_group_that_stays_down_without_a_critical_event_is_reported(world: World) -> None:
    world.clusters[0].status = with_majority(epoch=2, phase="FailingOver")
    await world.pass_time(55)
    assert world.subjects() == []
    await world.pass_time(10)
    await _recover(world)
    assert world.subjects() == ["[Critical] web is down: FailingOver - factory", "[OK] web runs on n1 - factory"]


async def test_an_event_just_before_the_outage_is_not_sent_as_the_current_state(world: World) -> None:
    await world.tell(event("RedundancyLost", world.now, cause="n2 is lost"))
    await _lose_majority(world)
    await world.pass_time(400)
    (message,) = [message for _, message in world.sent]
    assert message.subject == LOST
    assert "alone" not in message.text


async def test_a_message_that_waited_for_its_hours_names_the_current_state(world: World) -> None:
    world.book.put_rule(pb.Rule(id="r1", contacts=["kim"], grade="Warning", hours=pb.Hours(begin="12:10")))
    world.clusters[0].status = with_majority(epoch=2, node="n2")
    await world.tell(*failover(world.now))
    await world.pass_time(60)
    world.clusters[0].status = with_majority(epoch=3, node="n1")  # a switchover, whose events match no rule
    await world.pass_time(600, 2)
    assert world.subjects() == ["[Warning] web runs on n1 (earlier: web runs on n2 after a failover) - factory"]


async def test_an_outage_that_ended_before_it_could_be_sent_is_sent_as_past(world: World) -> None:
    world.refusal = "connection refused"
    await _lose_majority(world)
    world.refusal = ""
    await _recover(world)
    (subject,) = world.subjects()
    assert subject.startswith("[Critical] cluster factory has a majority (earlier: cluster factory has no")


async def test_a_critical_alert_does_not_wait_for_the_backoff_of_an_earlier_message(world: World) -> None:
    world.refusal = "connection refused"
    await world.tell(event("NodeLost", world.now, node="w"))
    await world.pass_time(300, 2)
    world.refusal = ""
    await _lose_majority(world)
    assert [subject[:42] for subject in world.subjects()] == [LOST[:42]]
