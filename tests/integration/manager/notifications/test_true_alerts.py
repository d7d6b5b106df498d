"""Test that a subject tells what ``hasys status`` does, and that an all-clear means that the groups are redundant."""

from datetime import UTC
from pathlib import Path

import pytest

from hasys.cli.output.status_headline import describe_situation
from hasys.manager.database import Database
from hasys.manager.notifications.alert_conditions import UNPROTECTED_SECONDS
from hasys.manager.notifications.planned_work import SETTLE_SECONDS
from hasys.manager.notifier.process import FallbackNotifier
from hasys.manager.notifier.protocol import Invitation
from hasys.manager.v1 import manager_pb2 as pb
from hasys.v1 import api_pb2 as api
from tests.support.manager.notifications.event_builders import event, failover
from tests.support.manager.notifications.harness import mail_contact
from tests.support.manager.notifications.replay import Replay
from tests.support.manager.statuses import with_majority
from tests.support.messages import has_message

pytestmark = pytest.mark.anyio
ALONE, HALF_PREPARED = 45, 90
"""The seconds of the recording ``pair-replacement`` at which n2 runs alone, and at which only ``web`` lacks n1."""


@pytest.fixture
def anyio_backend() -> str:
    return "asyncio"


@pytest.fixture
async def replay(database: Database, tmp_path: Path) -> Replay:
    return Replay(database, tmp_path)


def _titles(replay: Replay) -> list[str]:
    return [subject.split()[0] for subject in replay.take_subjects()]


def _subject_from_status(replay: Replay) -> str:
    lines = describe_situation(replay.cluster.status, lambda time: f"{time.ToDatetime(UTC):%H:%M}")
    return f"[Warning] {' '.join(lines)} - {replay.cluster.name}"


async def _begin(replay: Replay, policy: str = "") -> api.GroupView:
    """Start with ``web`` on n2 and its Standby on n1, and return the group's view."""
    await replay.start()
    replay.store.put_contact(mail_contact())
    replay.store.put_rule(pb.Rule(id="r1", contacts=["kim"], grade="Warning"))
    status = replay.cluster.status = with_majority(node="n2", policy=policy)
    status.nodes.add(name="n1", state="Ready")
    status.groups[0].nodes["n1"], status.groups[0].redundant = "Standby", True
    await replay.advance(2)
    return status.groups[0]


async def _lose_n1(replay: Replay, group: api.GroupView) -> None:
    replay.cluster.status.nodes[1].MergeFrom(api.NodeView(state="Lost", lost_since={"seconds": int(replay.now)}))
    group.nodes["n1"], group.redundant, group.alone = "Lost", False, "n1: Lost"
    await replay.publish(event("NodeLost", replay.now, cause="no keep-alive"))


async def _return_empty_n1(replay: Replay, group: api.GroupView) -> None:
    replay.cluster.status.nodes[1].state = group.nodes["n1"] = "Drained"
    await replay.publish(event("NodeDrained", replay.now), event("NodeReady", replay.now))


# ---------------------------------------------------------------- The loss of a server
@pytest.mark.parametrize("host", ["10.77.0.1", "manager.example"])
async def test_loss_of_the_managers_server_is_one_story(replay: Replay, tmp_path: Path, host: str) -> None:
    """The takeover is slower than the alert about the manager. A host name does not tell where the manager ran."""
    await replay.load("pair-replacement")
    url = f"https://{host}:7443"
    replay.store.put_contact(mail_contact(page=url))
    invitation = Invitation("n2", replay.cluster.id, "digest", url, "key")
    notifier = FallbackNotifier(tmp_path, invitation, replay.dispatcher, replay.cluster, lambda: replay.monotonic)
    for second in range(1, ALONE):
        await replay.play(second)
        notifier.on_manager_failure("timed out")
    ((_, alert),) = replay.sent
    assert alert.subject == _subject_from_status(replay)
    assert has_message(alert.subject, "headline.failed_over", names="shop, web")
    assert "web manager is unreachable" in alert.text
    assert "lost" not in alert.text
    assert host not in alert.text + alert.brief

    await replay.play()
    for _ in range(int(SETTLE_SECONDS) // 2 + 5):
        await replay.advance(2, 2)
        notifier.on_manager_failure("timed out")
    about_manager = [message for _, message in replay.sent if has_message(message.subject, "alert.manager_unreachable")]
    assert len(about_manager) == (host == "10.77.0.1"), "a manager that does not return with its server is reported"


@pytest.mark.parametrize("was_active", [True, False])
async def test_subject_with_a_witness_says_that_there_is_no_standby(replay: Replay, was_active: bool) -> None:
    group = await _begin(replay)
    await _lose_n1(replay, group)
    if was_active:
        group.failover.MergeFrom(api.FailoverView(node="n2", took={"seconds": 7}))
        await replay.publish(*failover(replay.now))
    await replay.publish(event("GroupBackupFailed", replay.now, node="n2", cause="the disk is full"))
    await replay.publish(event("RedundancyLost", replay.now, node="n2", cause="n1 is lost"))
    await replay.advance(10)
    ((_, alert),) = replay.sent
    assert alert.subject == _subject_from_status(replay)
    assert has_message(alert.subject, "headline.no_standby")
    assert "lost" not in alert.text
    assert "the disk is full" in alert.text


async def test_end_of_a_slow_failover_is_no_all_clear(replay: Replay) -> None:
    group = await _begin(replay)
    await _lose_n1(replay, group)
    group.failover.MergeFrom(api.FailoverView(node="n2", time={"seconds": int(replay.now)}, took={"seconds": 20}))
    await replay.publish(failover(replay.now)[0])
    await replay.advance(20)
    await replay.publish(event("GroupRunning", replay.now, node="n2"))
    await replay.advance(6)
    assert replay.take_subjects()[1:] == ["[Warning] web is running on n2, but is not redundant - factory"]
    for reason in ("GroupFailed", "GroupRunning"):
        await replay.publish(event(reason, replay.now, node="n2"))
        await replay.advance(6)
    assert _titles(replay) == ["[Critical]", "[OK]"]


# ---------------------------------------------------------------- Its return
async def test_prompt_replacement_gives_one_all_clear_once_every_group_is_redundant(replay: Replay) -> None:
    await replay.load("pair-replacement")
    await replay.play(HALF_PREPARED)
    assert "[OK]" not in _titles(replay)
    await replay.play()
    await replay.advance(400, 2)
    assert _titles(replay) == ["[OK]"]


async def test_unfinished_replacement_gives_a_warning_and_later_the_all_clear(replay: Replay) -> None:
    await replay.load("pair-replacement")
    await replay.play(HALF_PREPARED)
    replay.take_subjects()
    await replay.advance(200, 2)
    ((_, alert),) = replay.sent
    assert alert.subject.startswith("[Warning] n1 is back.")
    assert has_message(alert.subject, "alert.not_redundant", group="web")
    assert "/mnt/sleep does not exist" in alert.text

    await replay.advance(60, 2)
    assert _titles(replay) == ["[Warning]", "[Warning]"]  # The second is the cluster's event about the difference.
    await replay.start()
    web = next(group for group in replay.cluster.status.groups if group.name == "web")
    web.phase = "Starting"  # A restart of the group is no outage.
    await replay.advance(20)
    web.phase, web.redundant = "Running", True
    await replay.advance(10)
    assert replay.take_subjects() == ["[OK] web on n2 is redundant again - demo"]


async def test_empty_replacement_with_a_witness_gives_no_all_clear(replay: Replay) -> None:
    """The drain explains the missing redundancy for longer than an all-clear waits."""
    group = await _begin(replay)
    await _lose_n1(replay, group)
    await replay.publish(event("RedundancyLost", replay.now, node="n2", cause="n1 is lost"))
    await replay.advance(200, 2)
    await _return_empty_n1(replay, group)
    await replay.advance(2500, 2.5)
    assert _titles(replay) == ["[Warning]", "[Warning]"]
    group.redundant = True
    await replay.publish(event("RedundancyBack", replay.now, node="n2"))
    await replay.advance(10)
    assert _titles(replay) == ["[OK]"]


async def test_replica_in_sync_is_no_all_clear_while_its_node_cannot_take_over(replay: Replay) -> None:
    group = await _begin(replay)
    group.redundant = False
    await replay.publish(*(event(reason, replay.now, node="n2") for reason in ("PartnerDropped", "RedundancyLost")))
    await replay.advance(10)
    await replay.publish(event("PartnerJoined", replay.now, node="n2"))
    await replay.advance(10)
    assert _titles(replay) == ["[Warning]", "[Warning]"]


async def test_return_of_a_node_waits_for_redundancy_whose_loss_had_no_event(replay: Replay) -> None:
    group = await _begin(replay)
    await _lose_n1(replay, group)
    await replay.advance(10)
    await _return_empty_n1(replay, group)
    await replay.advance(60)
    assert _titles(replay) == ["[Warning]"]
    group.redundant = True
    await replay.advance(2)
    assert _titles(replay) == ["[OK]"]


@pytest.mark.parametrize(("kind", "title"), [("NeededForMajority", "[OK]"), ("", "[Warning]")])
async def test_standby_under_the_policy_safe_is_enough_for_an_all_clear(replay: Replay, kind: str, title: str) -> None:
    group = await _begin(replay, "safe")
    group.redundant, group.typed_alone.kind, replay.cluster.error = False, kind, "no server responds"
    await replay.advance(20)
    replay.cluster.error = ""
    await replay.advance(70)
    assert _titles(replay) == ["[Critical]", title]


async def test_late_end_of_the_clusters_own_event_does_not_follow_the_all_clear(replay: Replay) -> None:
    group = await _begin(replay)
    group.redundant, replay.cluster.error = False, "no server responds"
    await replay.advance(20)
    replay.cluster.error = ""
    await replay.advance(10)
    await replay.publish(event("RedundancyLost", replay.now, node="n2"))
    await replay.advance(400, 2)
    group.redundant = True
    await replay.advance(8)
    await replay.publish(event("RedundancyBack", replay.now, node="n2"))
    await replay.advance(200, 2)
    assert _titles(replay) == ["[Critical]", "[Warning]", "[OK]"]


async def test_pair_that_stays_without_redundancy_is_reported(replay: Replay) -> None:
    group = await _begin(replay, "gateway")
    group.redundant, group.alone = False, "n1: command /opt/app does not exist on this node"
    await replay.advance(UNPROTECTED_SECONDS - 10, 2.5)
    assert _titles(replay) == []
    await replay.advance(20)
    assert replay.take_subjects() == [f"[Warning] web is running on n2, but is not redundant: {group.alone} - factory"]
    group.redundant = True
    await replay.advance(10)
    assert _titles(replay) == ["[OK]"]
