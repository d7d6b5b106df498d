"""Tests that a mail client shows the subject as it was written."""

import email
import email.policy

from hasys.manager.notifications.channels.mail import build_email
from hasys.manager.notifications.message_format import Message
from tests.support.manager.notifications.harness import NOON, mail_contact


def test_korean_subject_keeps_its_spaces_wherever_it_is_folded() -> None:
    for length in range(1, 25):
        subject = f"[경고] {'é' * length}: web 그룹이 장애 절체되어 n2 노드에서 실행 중입니다 - factory"
        sent = build_email(mail_contact(), Message("id", NOON, "Warning", subject, "text", "brief")).as_bytes()
        assert email.message_from_bytes(sent, policy=email.policy.default)["Subject"] == subject
