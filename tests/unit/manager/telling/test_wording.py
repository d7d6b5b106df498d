"""Messages say why, what to do and what happened, whatever people and programs wrote."""

from __future__ import annotations

import re

import pytest

from hasys.manager.telling.advice import advice
from hasys.manager.telling.incidents import MOST, join
from hasys.manager.telling.wording import SUBJECT, Message, Writer
from hasys.manager.v1 import manager_pb2 as pb
from hasys.model.events import CATALOGUE, Grade
from tests.unit.manager.telling.happenings import event, failover, incident
from tests.unit.manager.telling.world import NOON, mail

PAGE = "https://manager.example:7443"


def _written(*incidents: pb.Incident, **contact: object) -> Message:
    return Writer(mail(page=f"{PAGE}/", time_zone="Asia/Seoul", **contact)).about(incidents, "k", NOON)


def test_a_message_begins_with_the_cause_and_what_to_do_and_ends_with_the_page() -> None:
    failed = incident(
        event("ResourceFailed", NOON, cause="exit status 1"),
        event("GroupFailed", NOON + 1, cause="db failed everywhere"),
    )
    message = _written(failed)
    assert message.subject == "[Critical] web failed: db failed everywhere - factory"
    assert message.text.splitlines() == [
        "web failed: db failed everywhere",
        "Cause: exit status 1",
        "What to do: `hasys describe` the failed resource: exit status and output. Mend it, then `hasys retry web`.",
        "",
        "What happened, Asia/Seoul time:",
        "21:00:00  db failed on n1: exit status 1",
        "21:00:01  web failed: db failed everywhere",
        "",
        "Cluster: factory",
        "",
        f"{PAGE}/clusters/c1/groups/web",
    ]


def test_a_reader_of_korean_is_told_in_korean() -> None:
    message = _written(incident(*failover(NOON)), language="ko")
    assert message.subject == "[경고] web 그룹이 장애 절체되어 n2 노드에서 실행 중입니다 - factory"
    assert "\n원인: n1 노드가 응답하지 않습니다\n조치: 이전 노드가" in message.text


def test_a_failover_is_the_headline_although_the_group_is_alone_since() -> None:
    alone = event("RedundancyLost", NOON + 2, node="n2", cause="n1 is lost")
    lost = incident(event("NodeLost", NOON - 1, cause="no keep-alive"))
    message = _written(lost, incident(*failover(NOON), alone))
    assert message.subject == "[Warning] web runs on n2 after a failover, and 1 more - factory"


def test_what_programs_write_stays_in_its_line_and_text() -> None:
    text = "<b>rows</b>\r\nBcc: all@example.com\n\x1b[31m 재고\u202e \U0001f4a5"
    message = _written(incident(event("GroupFailed", NOON, cause=text)))
    assert "\n" not in message.subject
    assert "\r" not in message.text
    assert "<b>rows</b>\\r\\nBcc: all@example.com\\n\\x1b[31m 재고\\u202e" in message.text


def test_the_longest_messages_can_be_read_on_a_phone_and_are_sent() -> None:
    long = incident(*(event("ResourceFailed", NOON, cause="x" * 900) for _ in range(200)))
    for _ in range(10):
        long = join(long, long)
    message = _written(*[long] * 100)
    assert len(long.events) == MOST
    assert len(message.subject) < SUBJECT + 60
    assert len(message.text) < 40_000
    assert len(message.brief) <= 300
    assert "and 80 more: see the page" in message.text


@pytest.mark.parametrize("language", ["en", "ko"])
def test_every_event_has_a_message_and_all_but_the_quiet_ones_say_what_to_do(language: str) -> None:
    silent = []
    for reason, row in CATALOGUE.items():
        parts = dict.fromkeys({*re.findall(r"\{(\w+)\}", row.template)} - {"group", "node", "cause"}, "x")
        made = event(reason, NOON, cause="why", **parts)
        message = _written(incident(made), language=language)
        assert message.subject
        if row.grade != Grade.NORMAL and not advice(made):
            silent.append(reason)
    assert silent == ["OathEnded", "OathAdopted", "ForeignPrimary", "CommitsDropped"]
