"""Tests that messages give the cause, advice and event timeline, whatever text the events contain."""

import re

import pytest

from hasys.api.schema.prose_fields import set_prose
from hasys.manager.notifications.incidents import MAX_EVENTS, merge_incidents
from hasys.manager.notifications.message_format import MAX_SUBJECT_LENGTH, Message, MessageFormatter
from hasys.manager.notifications.recommended_actions import advice_for
from hasys.manager.v1 import manager_pb2 as pb
from hasys.model.coded_messages import msg
from hasys.model.event_catalog import CATALOG, Severity
from tests.support.manager.notifications.event_builders import event, failover, incident
from tests.support.manager.notifications.harness import NOON, mail_contact
from tests.support.messages import has_message

MANAGER_URL = "https://manager.example:7443"


def _format_message(*incidents: pb.Incident, **contact: object) -> Message:
    return MessageFormatter(mail_contact(page=f"{MANAGER_URL}/", time_zone="Asia/Seoul", **contact)).incident_message(
        incidents, "k", NOON
    )


def test_message_starts_with_cause_and_advice_and_ends_with_link() -> None:
    failed = incident(
        event("ResourceFailed", NOON, cause="exit status 1"),
        event("GroupFailed", NOON + 1, cause="db failed everywhere"),
    )
    message = _format_message(failed)
    assert message.subject == "[Critical] web failed: db failed everywhere - factory"
    assert message.text.splitlines() == [
        "web failed: db failed everywhere",
        "Cause: exit status 1",
        "What to do: Run `hasys describe` on the failed resource to see its exit status and output. "
        "Fix the problem, then run `hasys retry web`.",
        "",
        "Events (Asia/Seoul time):",
        "21:00:00  db failed on n1: exit status 1",
        "21:00:01  web failed: db failed everywhere",
        "",
        "Cluster: factory",
        "",
        f"{MANAGER_URL}/clusters/c1/groups/web",
    ]


def test_message_is_translated_for_korean_contact() -> None:
    events = failover(NOON)
    set_prose(events[0], cause=msg("node_fault.agent", "the agent of {node} does not respond", node="n1"))
    message = _format_message(incident(*events), language="ko")
    assert message.subject == "[경고] web 그룹이 장애 절체되어 n2 노드에서 실행 중입니다 - factory"
    assert "\n원인: n1 노드의 에이전트가 응답하지 않습니다\n조치: 이전 노드가" in message.text


def test_subject_starts_with_the_display_name_of_the_group() -> None:
    moved = incident(*failover(NOON))
    moved.labels["hasys.display"] = "주문\n서비스"
    assert _format_message(moved).subject == "[Warning] 주문\\n서비스: web is running on n2 after a failover - factory"


def test_failover_is_headline_even_when_redundancy_is_lost_afterwards() -> None:
    redundancy_lost = event("RedundancyLost", NOON + 2, node="n2", cause="n1 is lost")
    lost = incident(event("NodeLost", NOON - 1, cause="no keep-alive"))
    message = _format_message(lost, incident(*failover(NOON), redundancy_lost))
    story = "n1 is down since 20:59. web failed over to n2 in 1 s and is running."
    assert message.subject == f"[Warning] {story} - factory"


def test_control_characters_in_event_text_are_escaped() -> None:
    text = "<b>rows</b>\r\nBcc: all@example.com\n\x1b[31m 재고\u202e \U0001f4a5"
    message = _format_message(incident(event("GroupFailed", NOON, cause=text)))
    assert "\n" not in message.subject
    assert "\r" not in message.text
    assert "<b>rows</b>\\r\\nBcc: all@example.com\\n\\x1b[31m 재고\\u202e" in message.text


def test_message_length_is_bounded_for_huge_incidents() -> None:
    long = incident(*(event("ResourceFailed", NOON, cause="x" * 900) for _ in range(200)))
    for _ in range(10):
        long = merge_incidents(long, long)
    message = _format_message(*[long] * 100)
    assert len(long.events) == MAX_EVENTS
    assert len(message.subject) < MAX_SUBJECT_LENGTH + 60
    assert len(message.text) < 40_000
    assert len(message.brief) <= 300
    assert has_message(message.text, "notification.omitted", count=80)


@pytest.mark.parametrize("language", ["en", "ko"])
def test_every_event_has_message_and_warnings_have_advice(language: str) -> None:
    without_advice = []
    for reason, entry in CATALOG.items():
        fields = dict.fromkeys({*re.findall(r"\{(\w+)\}", entry.template)} - {"group", "node", "cause"}, "x")
        sample = event(reason, NOON, cause="why", **fields)
        message = _format_message(incident(sample), language=language)
        assert message.subject
        if entry.severity != Severity.NORMAL and not advice_for(sample):
            without_advice.append(reason)
    assert without_advice == ["OathEnded", "ForeignPrimary", "CommitsDropped"]


@pytest.mark.parametrize("reason", ["BackupFailed", "GroupBackupFailed", "GroupBackupOverdue", "MassChangeDetected"])
def test_message_about_backups_links_to_their_page(reason: str) -> None:
    message = _format_message(incident(event(reason, NOON, cause="n1")))
    assert message.text.splitlines()[-1] == f"{MANAGER_URL}/clusters/c1/groups/web/backups"
