"""Tests that alerts follow the observed state and never present an outdated state as the current one."""

from copy import deepcopy
from pathlib import Path

import pytest

from hasys.manager.database import Database
from hasys.manager.v1 import manager_pb2 as pb
from tests.support.manager.notifications.event_builders import event, failover
from tests.support.manager.notifications.harness import NotificationHarness, mail_contact
from tests.support.manager.statuses import with_majority, without_majority
from tests.support.messages import has_message

pytestmark = pytest.mark.anyio
LOST = "[Critical] cluster factory has no majority: no response from n1, w; groups down: web, and 1 more - factory"
RESTORED = "[OK] cluster factory has a majority again. web is running on n1. - factory"


@pytest.fixture
def anyio_backend() -> str:
    return "asyncio"


@pytest.fixture
async def harness(database: Database, tmp_path: Path) -> NotificationHarness:
    result = NotificationHarness(database, tmp_path)
    await result.start()
    result.store.put_contact(mail_contact())
    result.store.put_rule(pb.Rule(id="r1", contacts=["kim"], grade="Warning"))
    result.cluster.status = with_majority()
    await result.advance(1)
    return result


async def _lose_majority(harness: NotificationHarness) -> None:
    harness.cluster.status = without_majority("n2")
    await harness.advance(10)


async def _recover(harness: NotificationHarness, epoch: int = 2, seconds: float = 10) -> None:
    harness.cluster.status = with_majority(term=epoch, epoch=epoch)
    await harness.advance(seconds)


async def test_each_quorum_loss_and_recovery_is_sent_within_seconds(harness: NotificationHarness) -> None:
    for epoch in (2, 3):
        await _lose_majority(harness)
        assert harness.take_subjects() == [LOST]
        await _recover(harness, epoch)
        assert harness.take_subjects() == [RESTORED]


async def test_group_restart_in_same_epoch_is_part_of_recovery_message(harness: NotificationHarness) -> None:
    await _lose_majority(harness)
    harness.cluster.status = with_majority(term=2, phase="Starting")
    await harness.advance(3)
    harness.cluster.status = with_majority(term=2)
    await harness.advance(10)
    assert harness.take_subjects() == [LOST, RESTORED]


async def test_backup_alert_of_a_lone_survivor_is_sent_once(harness: NotificationHarness) -> None:
    harness.cluster.status = without_majority("n2", held=True)
    await harness.advance(20)
    harness.take_subjects()
    alert = event("MassChangeDetected", harness.now, node="n2")
    alert.id = "n2-1"
    unrecorded = deepcopy(alert)
    unrecorded.ClearField("metadata")
    await harness.receive(unrecorded, unrecorded)
    await harness.advance(310)
    (subject,) = harness.take_subjects()
    assert subject.startswith("[Critical] unusually many files of web")
    await _recover(harness)
    await harness.receive(alert)
    await harness.advance(10)
    assert harness.take_subjects() == [RESTORED]
    await harness.receive(event("MassChangeDetected", harness.now, node="n2"))
    await harness.advance(310)
    assert len(harness.take_subjects()) == 1


async def test_leader_election_raises_no_alert(harness: NotificationHarness) -> None:
    harness.cluster.status = without_majority("n2")
    await harness.advance(5)
    await _recover(harness, seconds=60)
    assert harness.take_subjects() == []


async def test_unreachable_cluster_is_reported_once_across_manager_restart(harness: NotificationHarness) -> None:
    harness.cluster.error = "no server answers"
    await harness.advance(10)
    assert harness.take_subjects() == [
        "[Critical] cluster factory is unreachable: no server answers, and 1 more - factory"
    ]
    await harness.start()
    await harness.advance(60)
    harness.cluster.error, harness.cluster.status = "", without_majority("n2")
    await harness.advance(2)
    await _recover(harness)
    assert harness.take_subjects() == ["[OK] cluster factory is reachable again. web is running on n1. - factory"]


async def test_critical_rule_for_one_group_gets_its_outage_and_forced_failover(harness: NotificationHarness) -> None:
    harness.store.put_rule(pb.Rule(id="r1", contacts=["kim"], grade="Critical", groups=["web"]))
    await _lose_majority(harness)
    harness.cluster.status = without_majority("n2", held=True, forced=True)
    await harness.advance(10)
    assert harness.take_subjects() == [
        "[Critical] web is down: the cluster has no majority - factory",
        "[Warning] web is running on n2 without a majority after a forced failover - factory",
    ]


async def test_failure_right_after_recovery_is_not_throttled(harness: NotificationHarness) -> None:
    await _lose_majority(harness)
    await harness.publish(event("RedundancyLost", harness.now))
    await _recover(harness)
    assert harness.take_subjects() == [LOST, RESTORED]
    await harness.publish(event("GroupFailed", harness.now))
    await harness.advance(10)
    assert harness.take_subjects() == ["[Critical] web failed - factory"]


async def test_flapping_connection_is_damped_to_one_open_alert(harness: NotificationHarness) -> None:
    for epoch in range(2, 12):
        await _lose_majority(harness)
        await _recover(harness, epoch)
    assert harness.take_subjects() == [LOST, RESTORED] * 4 + [LOST]
    await harness.advance(60)
    assert harness.take_subjects() == [RESTORED]


async def test_group_that_stays_down_is_reported_without_critical_event(harness: NotificationHarness) -> None:
    harness.cluster.status = with_majority(epoch=2, phase="FailingOver")
    await harness.advance(55)
    assert harness.take_subjects() == []
    await harness.advance(10)
    await _recover(harness)
    assert harness.take_subjects() == [
        "[Critical] web is down: FailingOver - factory",
        "[OK] web is running on n1 - factory",
    ]


async def test_event_just_before_outage_is_not_sent_as_current_state(harness: NotificationHarness) -> None:
    await harness.publish(event("RedundancyLost", harness.now, cause="n2 is lost"))
    await _lose_majority(harness)
    await harness.advance(400)
    (message,) = [message for _, message in harness.sent]
    assert message.subject == LOST
    assert not has_message(message.text, "event.RedundancyLost")


async def test_message_delayed_by_rule_hours_reports_current_state(harness: NotificationHarness) -> None:
    harness.store.put_rule(pb.Rule(id="r1", contacts=["kim"], grade="Warning", hours=pb.Hours(begin="12:10")))
    harness.cluster.status = with_majority(epoch=2, node="n2")
    await harness.publish(*failover(harness.now))
    await harness.advance(60)
    harness.cluster.status = with_majority(epoch=3, node="n1")  # a switchover; its events match no rule
    await harness.advance(600, 2)
    assert harness.take_subjects() == [
        "[Warning] web is running on n1 (earlier: web is running on n2 after a failover) - factory"
    ]


async def test_outage_is_reported_as_past_when_it_ends_before_delivery(harness: NotificationHarness) -> None:
    harness.send_error = "connection refused"
    await _lose_majority(harness)
    harness.send_error = ""
    await _recover(harness)
    (subject,) = harness.take_subjects()
    assert subject.startswith("[Critical] cluster factory has a majority (earlier: cluster factory has no")


async def test_critical_alert_skips_backoff_of_earlier_message(harness: NotificationHarness) -> None:
    harness.send_error = "connection refused"
    await harness.publish(event("NodeLost", harness.now, node="w"))
    await harness.advance(300, 2)
    harness.send_error = ""
    await _lose_majority(harness)
    assert [subject[:42] for subject in harness.take_subjects()] == [LOST[:42]]


async def test_silent_server_is_named_before_its_peer_declares_it_lost(harness: NotificationHarness) -> None:
    status = harness.cluster.status = without_majority("n2")
    for node in status.nodes[:2]:
        node.role, node.state = "Voter", "NotReady"
    await harness.advance(10)
    assert harness.take_subjects() == [LOST]
