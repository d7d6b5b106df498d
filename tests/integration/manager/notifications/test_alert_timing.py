"""Test that throttling delays neither a failover, nor a different problem, nor an all-clear."""

import json

import pytest
import sqlalchemy as sa

from hasys.manager.database.tables import OPEN_INCIDENTS
from tests.support.manager.notifications.event_builders import event, failover
from tests.support.manager.notifications.harness import NotificationHarness, world
from tests.support.manager.statuses import with_majority, without_majority
from tests.support.messages import has_message

__all__ = ["world"]
pytestmark = pytest.mark.anyio
FAILED_OVER = "[Warning] web is running on n2 after a failover - factory"


@pytest.fixture
def anyio_backend() -> str:
    return "asyncio"


async def _titles_after(world: NotificationHarness, reason: str, seconds: float = 6) -> list[str]:
    await world.publish(event(reason, world.now, operation="restart", actor="kim", object="Monitor/db"))
    await world.advance(seconds)
    return [subject.split()[0] for subject in world.take_subjects()]


@pytest.mark.parametrize("earlier", ["OperationFailed", "GroupFailed", "RedundancyLost"])
async def test_no_earlier_alert_delays_a_failover(world: NotificationHarness, earlier: str) -> None:
    assert await _titles_after(world, earlier)
    for _ in range(3):
        await world.publish(*failover(world.now))
        await world.advance(2)
        assert world.take_subjects() == [FAILED_OVER]


async def test_move_after_a_failed_monitor_is_a_failover(world: NotificationHarness) -> None:
    for _ in range(2):
        events = [event(reason, world.now, node="n2") for reason in ("MonitorFailed", "MoveStarted", "GroupRunning")]
        events[1].actor = "controller"
        await world.publish(*events)
        await world.advance(2)
        assert world.take_subjects() == [FAILED_OVER]


async def test_slow_failover_is_sent_despite_other_events_and_so_is_its_end(world: NotificationHarness) -> None:
    await world.publish(event("FailoverStarted", world.now, node="n2"))
    for _ in range(10):
        await world.publish(*(event("ResourceRestarted", world.now) for _ in range(10)))
        await world.advance(1)
    assert world.take_subjects() == ["[Warning] web is failing over from n1 to n2 - factory"]
    assert await _titles_after(world, "GroupRunning") == ["[OK]"]


async def test_quick_takeover_of_a_pair_is_one_alert_that_names_the_failover(world: NotificationHarness) -> None:
    world.cluster.status = with_majority(policy="gateway")
    await world.advance(1)
    world.cluster.status = without_majority("n2", held=True, policy="gateway")
    await world.advance(30)
    (subject,) = world.take_subjects()
    assert has_message(subject, "alert.groups_failed_over")


async def test_combined_message_does_not_hide_lost_writes(world: NotificationHarness) -> None:
    loss = event("AsynchronousFailover", world.now + 2, node="n2")
    await world.publish(event("NodeLost", world.now), *failover(world.now), loss)
    await world.advance(2)
    assert loss.message in world.sent[0][1].text


async def test_failover_skips_the_backoff_of_an_earlier_message(world: NotificationHarness) -> None:
    world.send_error = "connection refused"
    await _titles_after(world, "DriftRepaired")
    world.send_error = ""
    await world.publish(*failover(world.now))
    await world.advance(2)
    assert world.take_subjects() == [FAILED_OVER]


@pytest.mark.parametrize(
    ("problem", "end"),
    [
        ("GroupFailed", "GroupRunning"),
        ("BackupFailed", "BackupCompleted"),
        ("WalArchiveFailing", "WalArchiveResumed"),
        ("PartnerDropped", "PartnerJoined"),
        ("NameNotWritten", "NameWritten"),
    ],
)
async def test_unrelated_problem_delays_neither_alert_nor_all_clear(
    world: NotificationHarness, problem: str, end: str
) -> None:
    assert await _titles_after(world, "StandbyDiffers") == ["[Warning]"]
    assert len(await _titles_after(world, problem)) == 1
    assert await _titles_after(world, end) == ["[OK]"]


async def test_each_server_of_a_load_balancer_has_its_own_alert_and_all_clear(world: NotificationHarness) -> None:
    for reason, detail in (("ServerLeftOut", ": refused"), ("ServerTakenIn", "")):
        for server in ("192.0.2.1:80", "192.0.2.2:80"):
            await world.publish(event(reason, world.now, cause=server + detail))
            await world.advance(6)
    assert [message.incidents[0].over for _, message in world.sent] == [False, False, False, True]


@pytest.mark.parametrize(("work", "titles"), [("ObjectCreated", []), ("OperationSucceeded", ["[Warning]"])])
async def test_only_a_first_copy_may_take_hours(world: NotificationHarness, work: str, titles: list[str]) -> None:
    world.cluster.status = status = with_majority()
    status.groups[0].resources.add().copies.add(state="Joining")
    await _titles_after(world, work)
    assert await _titles_after(world, "RedundancyLost") == []
    await world.advance(7200, 600)
    assert [subject.split()[0] for subject in world.take_subjects()] == titles


async def test_late_report_of_a_silent_peer_does_not_spoil_the_all_clear(world: NotificationHarness) -> None:
    world.cluster.status = without_majority("n1", held=True, policy="safe")
    await world.advance(10)
    world.take_subjects()
    world.cluster.status = with_majority(term=2, policy="safe")
    await world.publish(event("InterfaceLost", world.now))
    assert await _titles_after(world, "InterfaceBack", 20) == ["[OK]"]


async def test_flapping_problem_keeps_one_alert_open_until_it_is_stable(world: NotificationHarness) -> None:
    titles = []
    for reason in ("MonitorFailed", "MonitorRecovered") * 10:
        titles += await _titles_after(world, reason)
    assert titles == ["[Warning]", "[OK]", "[Warning]"]
    await world.advance(60)
    assert world.take_subjects() == ["[OK] monitor db recovered on n1 - factory"]


async def test_group_that_stops_for_lack_of_a_node_gets_no_all_clear(world: NotificationHarness) -> None:
    world.cluster.status = with_majority()
    await _titles_after(world, "GroupFailed")
    world.cluster.status = with_majority(phase="Stopped")
    assert await _titles_after(world, "GroupStopped", 70) == ["[Critical]"]


async def test_probe_of_a_command_is_no_warning_even_from_an_older_leader(world: NotificationHarness) -> None:
    probe = event("OperationFailed", world.now, operation="run-1", cause="exit status 3")
    probe.internal = True
    await world.publish(probe)
    await world.advance(40)
    assert world.take_subjects() == []


async def test_new_member_is_alerted_only_if_it_does_not_start(world: NotificationHarness) -> None:
    world.cluster.status = status = with_majority()
    await world.advance(1)
    status.nodes.add(name="n3", state="Lost")
    await world.publish(event("NodeLost", world.now, node="n3"))
    await world.advance(880, 20)
    assert world.take_subjects() == []
    await world.advance(80, 20)
    assert world.take_subjects() == ["[Warning] n3 is lost - factory"]


async def test_stored_incident_has_only_keys_that_version_0_3_0_accepts(world: NotificationHarness) -> None:
    await _titles_after(world, "GroupFailed")
    query = sa.select(OPEN_INCIDENTS.c.state)
    state = json.loads(await world.database.transact(lambda connection: connection.execute(query).scalar_one()))
    assert state.keys() <= {"first", "last", "told", "told_grade", "owed", "troubles"}
    assert state["owed"] == "Critical"
