"""Tests for the notification settings service: contacts, secrets, rules and permission to create silences."""

from collections.abc import Callable
from pathlib import Path

import pytest
import sqlalchemy as sa

from hasys.api.schema.errors import Denied
from hasys.manager.auth.accounts import User
from hasys.manager.database import Database
from hasys.manager.notifications.contacts import check_contact, keep_unchanged_secrets, without_secrets
from hasys.manager.rpc_dispatch import Requester
from hasys.manager.services.notifications import Notifications
from hasys.manager.v1 import manager_pb2 as pb
from hasys.model.errors import NotFound, Refused
from hasys.v1 import api_pb2 as api
from tests.support.manager.notifications.event_builders import event, failover
from tests.support.manager.notifications.harness import NotificationHarness, mail_contact
from tests.support.messages import pattern

pytestmark = [pytest.mark.anyio, pytest.mark.filterwarnings("ignore:'imghdr'")]  # raised by a dependency of Apprise
ADMINISTRATOR = Requester("192.0.2.1", user=User("root", administrator=True))
KIM, LEE = Requester("192.0.2.2", user=User("kim")), Requester("192.0.2.3", user=User("lee"))
SECRET = "swordfish"


@pytest.fixture
def anyio_backend() -> str:
    return "asyncio"


@pytest.fixture
async def harness(database: Database, tmp_path: Path) -> NotificationHarness:
    result = NotificationHarness(database, tmp_path)
    await result.start()
    result.cluster.set_groups(api.GroupView(name="web"), api.GroupView(name="db"))
    return result


@pytest.fixture
def service(harness: NotificationHarness) -> Notifications:
    async def can_operate(requester: Requester, cluster: str, group: str) -> bool:
        return (requester.name, cluster, group) == ("kim", "c1", "web")

    class FakeAuditLog:
        async def audit(self, user: str, action: str, address: str) -> None:
            assert SECRET not in action

    return Notifications(
        harness.dispatcher, harness.clusters, FakeAuditLog(), lambda requester: lambda cluster, news: True, can_operate
    )  # type: ignore[arg-type]


def _new_contact(**mail_fields: object) -> pb.Contact:
    contact = mail_contact("")
    contact.name = "Night shift"
    contact.time_zone = "Asia/Seoul"
    contact.mail.user, contact.mail.password.value = "hasys", SECRET
    for name, value in mail_fields.items():
        setattr(contact.mail, name, value)
    return contact


async def test_new_contact_receives_warnings_at_any_hour(service: Notifications, harness: NotificationHarness) -> None:
    await service.put_contact(_new_contact(), ADMINISTRATOR)
    await harness.publish(event("GroupPaused", harness.now))  # 21:00 in Seoul
    await harness.advance(60)
    assert harness.take_subjects() == []
    for events in (
        [event("NodeLost", harness.now)], failover(harness.now), [event("RedundancyLost", harness.now, "db")],
        [event("GroupFailed", harness.now)],
    ):  # fmt: skip
        await harness.publish(*events)
        await harness.advance(10)
        assert len(harness.take_subjects()) == 1


async def test_secret_is_stored_encrypted_and_never_returned(
    service: Notifications, harness: NotificationHarness, database: Database
) -> None:
    settings = await service.put_contact(_new_contact(), ADMINISTRATOR)
    (contact,) = settings.contacts
    assert SECRET not in str(settings)
    assert contact.mail.password.known
    stored = await database.transact(lambda c: str(c.execute(sa.text("SELECT body, secrets FROM contacts")).all()))
    assert SECRET not in stored
    contact.name = "Day shift"
    await service.put_contact(contact, ADMINISTRATOR)
    await harness.start()
    assert harness.store.contacts[contact.id].mail.password.value == SECRET


@pytest.mark.parametrize(
    "change", [{"server": "elsewhere.example"}, {"port": 2525}, {"security": "none", "user": ""}], ids=str
)
async def test_stored_password_is_not_reused_when_mail_server_changes(
    service: Notifications, harness: NotificationHarness, change: dict[str, object]
) -> None:
    (contact,) = (await service.put_contact(_new_contact(), ADMINISTRATOR)).contacts
    for name, value in change.items():
        setattr(contact.mail, name, value)
    with pytest.raises(Refused, match=pattern("contact.secret_for_other_server", field="password")):
        await service.test(contact, ADMINISTRATOR)
    contact.mail.password.value = "another"
    if contact.mail.security != "none":
        assert (await service.test(contact, ADMINISTRATOR)).sent


async def test_webhook_key_is_required_again_when_url_changes(service: Notifications) -> None:
    hook = pb.Webhook(url=pb.Secret(value="https://a.example/x"), key=pb.Secret(value=SECRET))
    settings = await service.put_contact(pb.Contact(name="hook", language="ko", webhook=hook), ADMINISTRATOR)
    (contact,) = settings.contacts
    assert (contact.webhook.host, contact.webhook.url.value) == ("https://a.example", "")
    contact.webhook.url.value = "https://b.example/x"
    with pytest.raises(Refused, match=pattern("contact.secret_for_other_server", field="key")):
        await service.put_contact(contact, ADMINISTRATOR)


async def test_contact_test_returns_server_response(service: Notifications, harness: NotificationHarness) -> None:
    response = await service.test(_new_contact(), ADMINISTRATOR)
    assert (response.sent, response.answer) == (True, "250 OK")
    harness.send_error = "535 5.7.8 wrong password"
    response = await service.test(_new_contact(), ADMINISTRATOR)
    assert (response.sent, response.answer) == (False, "535 5.7.8 wrong password")


async def test_pending_messages_are_sent_immediately_when_contact_is_fixed(
    service: Notifications, harness: NotificationHarness
) -> None:
    (contact,) = (await service.put_contact(_new_contact(), ADMINISTRATOR)).contacts
    harness.send_error = "535 wrong password"
    await harness.publish(event("GroupFailed", harness.now))
    await harness.advance(7200, 10)
    (listed,) = (await service.get(pb.GetNotificationsRequest(), ADMINISTRATOR)).contacts
    assert listed.trouble == "535 wrong password"
    harness.send_error = ""
    contact.mail.password.value = "right"
    await service.put_contact(contact, ADMINISTRATOR)
    await harness.advance(1)
    assert len(harness.take_subjects()) == 1


def _invalid_contact(change: Callable[[pb.Contact], object]) -> pb.Contact:
    contact = _new_contact()
    change(contact)
    return contact


@pytest.mark.parametrize(
    ("contact", "expected_error"),
    [
        (_invalid_contact(lambda c: setattr(c, "name", "two\nlines")), pattern("contact.name_invalid")),
        (_invalid_contact(lambda c: setattr(c, "language", "de")), pattern("contact.language_invalid")),
        (
            _invalid_contact(lambda c: setattr(c, "daily", "at noon")),
            pattern("notification_rule.time_invalid", text="'at noon'"),
        ),
        (_invalid_contact(lambda c: setattr(c, "page", "manager:7443")), pattern("contact.url_invalid")),
        (_invalid_contact(lambda c: setattr(c, "authority", "none")), pattern("contact.authority_invalid")),
        (_invalid_contact(lambda c: c.ClearField("mail")), pattern("contact.channel_missing")),
        (_new_contact(security="none"), pattern("contact.password_without_tls")),
        (_new_contact(server="mail.example/x"), pattern("contact.server_invalid")),
        (_new_contact(port=70000), pattern("contact.port_invalid")),
        (_new_contact(sender="hasys"), pattern("contact.address_invalid", field="sender", text="'hasys'")),
        (
            _invalid_contact(lambda c: c.mail.recipients.append("a@b.example\r\nBcc: c@d.example")),
            pattern("contact.address_invalid", field="recipients"),
        ),
        (
            _invalid_contact(lambda c: c.mail.recipients.append("a@b.example, c@d.example")),
            pattern("contact.address_invalid", field="recipients"),
        ),
        (_invalid_contact(lambda c: c.mail.ClearField("recipients")), pattern("contact.recipient_count")),
        (
            pb.Contact(name="x", language="ko", syslog=pb.Syslog(server="x", protocol="http")),
            pattern("contact.protocol_invalid"),
        ),
        (
            pb.Contact(name="x", language="ko", webhook=pb.Webhook(url=pb.Secret(value="file:///etc/passwd"))),
            pattern("contact.url_invalid"),
        ),
        (
            pb.Contact(name="x", language="ko", service=pb.Service(url=pb.Secret(value="no-such://x"))),
            pattern("contact.service_unknown"),
        ),
        (
            pb.Contact(
                name="x",
                language="ko",
                service=pb.Service(url=pb.Secret(value=f"discord://1234567890/{'a' * 64}?template=/etc/hostname")),
            ),
            pattern("contact.url_names_file"),
        ),
        (
            pb.Contact(name="x", language="ko", heartbeat=pb.Heartbeat(url=pb.Secret(known=True))),
            pattern("contact.secret_missing"),
        ),
    ],
    ids=[
        "name",
        "language",
        "daily",
        "page",
        "authority",
        "no channel",
        "password without TLS",
        "server",
        "port",
        "sender",
        "header in recipient",
        "list in recipient",
        "no recipients",
        "protocol",
        "file URL",
        "unknown service",
        "file in service URL",
        "missing secret",
    ],
)
def test_invalid_contact_is_refused_with_reason(contact: pb.Contact, expected_error: str) -> None:
    def validate() -> None:
        keep_unchanged_secrets(contact, None)
        check_contact(contact)

    with pytest.raises(Refused, match=expected_error):
        validate()


async def test_deleting_contact_deletes_rules_that_have_no_other_contact(
    service: Notifications, harness: NotificationHarness
) -> None:
    (first,) = (await service.put_contact(_new_contact(), ADMINISTRATOR)).contacts
    harness.store.put_contact(mail_contact("other"))
    await service.put_rule(pb.Rule(contacts=[first.id, "other"], grade="Normal"), ADMINISTRATOR)
    settings = await service.delete_contact(pb.DeleteContactRequest(id=first.id), ADMINISTRATOR)
    assert [(list(rule.contacts), rule.grade) for rule in settings.rules] == [(["other"], "Normal")]
    with pytest.raises(NotFound):
        await service.put_rule(pb.Rule(contacts=[first.id], grade="Normal"), ADMINISTRATOR)


# ------------------------------------------------------------ silences
def _silence(harness: NotificationHarness, cluster: str, group: str, seconds: float = 3600) -> pb.SilenceEntry:
    entry = pb.SilenceEntry(cluster=cluster, group=group, reason="점검")
    entry.until.FromSeconds(int(harness.now + seconds))
    return entry


async def test_operator_can_silence_only_own_group(service: Notifications, harness: NotificationHarness) -> None:
    response = await service.silence(_silence(harness, "c1", "web"), KIM)
    (entry,) = response.silences
    assert (entry.person, entry.reason) == ("kim", "점검")
    for requester, cluster, group in ((KIM, "c1", "db"), (KIM, "c1", ""), (KIM, "", "web"), (LEE, "c1", "web")):
        with pytest.raises(Denied):
            await service.silence(_silence(harness, cluster, group), requester)
    with pytest.raises(Denied):
        await service.end_silence(pb.EndSilenceRequest(id=entry.id), LEE)
    widened = _silence(harness, "c1", "web")
    widened.id = (await service.silence(_silence(harness, "c1", ""), ADMINISTRATOR)).silences[-1].id
    with pytest.raises(Denied):
        await service.silence(widened, KIM)
    assert len((await service.end_silence(pb.EndSilenceRequest(id=entry.id), KIM)).silences) == 1


@pytest.mark.parametrize("seconds", [-1, 367 * 86400])
async def test_silence_is_refused_when_end_is_past_or_too_far_ahead(
    service: Notifications, harness: NotificationHarness, seconds: float
) -> None:
    with pytest.raises(Refused, match=pattern("silence.end_invalid")):
        await service.silence(_silence(harness, "c1", "", seconds), ADMINISTRATOR)


def test_without_secrets_removes_only_secrets() -> None:
    contact = _new_contact()
    redacted = without_secrets(contact)
    assert (redacted.mail.password.value, redacted.mail.password.known) == ("", True)
    redacted.mail.password.CopyFrom(contact.mail.password)
    assert redacted == contact
