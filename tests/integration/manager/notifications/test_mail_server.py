"""Tests for the mail server that email contacts share, with a real SMTP receiver on loopback."""

import asyncio
import re
from collections.abc import AsyncIterator
from pathlib import Path

import pytest
import sqlalchemy as sa
from aiosmtpd.smtp import SMTP

from hasys.api.schema.prose_fields import set_prose
from hasys.manager.auth.accounts import AccountStore, User
from hasys.manager.database import Database
from hasys.manager.notifications.dispatcher import send_in_thread
from hasys.manager.notifier.manager_endpoint import Notifiers
from hasys.manager.rpc_dispatch import Requester
from hasys.manager.services.notifications import Notifications
from hasys.manager.v1 import manager_pb2 as pb
from hasys.model import event_catalog
from hasys.model.coded_messages import msg
from hasys.model.errors import Conflict, Refused
from hasys.v1 import objects_pb2 as objects
from tests.proofs import proves
from tests.support.manager.notifications.event_builders import event
from tests.support.manager.notifications.harness import NotificationHarness, mail_contact
from tests.support.manager.notifications.mailbox import Mailbox
from tests.support.messages import english, has_message, pattern
from tests.support.ports import free_port

pytestmark = [pytest.mark.anyio, proves("F7")]
KIM = Requester("here", user=User("kim", administrator=True))
LOOPBACK, SECRET = "127.0.0.1", "swordfish"


@pytest.fixture
async def harness(database: Database, tmp_path: Path) -> NotificationHarness:
    result = NotificationHarness(database, tmp_path)
    result._send = send_in_thread  # type: ignore[method-assign]
    await result.start()
    return result


@pytest.fixture
def service(harness: NotificationHarness, database: Database) -> Notifications:
    return Notifications(harness.dispatcher, harness.clusters, AccountStore(database, float, float), None, None)  # type: ignore[arg-type]


@pytest.fixture
def mailbox() -> Mailbox:
    return Mailbox()


@pytest.fixture
async def relay(mailbox: Mailbox) -> AsyncIterator[pb.Mail]:
    """Yield the settings of a mail server that offers neither TLS nor a login."""
    loop = asyncio.get_running_loop()
    async with await loop.create_server(lambda: SMTP(mailbox, hostname="mail.example"), LOOPBACK, 0) as server:
        yield pb.Mail(server=LOOPBACK, port=server.sockets[0].getsockname()[1], security="none", sender="ha@x.example")


def contact(name: str, language: str = "en") -> pb.Contact:
    return pb.Contact(name=name, language=language, mail=pb.Mail(shared=True, recipients=[f"{name}@x.example"]))


def provider(server: str = "smtp.example", password: pb.Secret | None = None) -> pb.MailServer:
    password = password or pb.Secret(value=SECRET)
    return pb.MailServer(
        mail=pb.Mail(server=server, security="tls", user="ha", password=password, sender="ha@x.example")
    )


def translatable_event(reason: str, at: float, node: str, cause: str = "") -> objects.Event:
    """Build an event with the message codes that a cluster records."""
    result = event(reason, at, node=node)
    message = event_catalog.format_message(reason, group="web", node=node, previous="n1", cause=cause)
    set_prose(result, message=message, cause=cause)
    return result


async def test_mail_of_failover_and_split_brain_arrives_in_english_and_korean(
    service: Notifications, harness: NotificationHarness, relay: pb.Mail, mailbox: Mailbox
) -> None:
    await service.put_mail_server(pb.MailServer(mail=relay), KIM)
    await service.put_contact(contact("john"), KIM)
    await service.put_contact(contact("minsu", "ko"), KIM)
    await harness.start()  # The settings survive a restart.
    await harness.publish(
        translatable_event("FailoverStarted", harness.now, "n2", msg("replica_status.node_lost", "its node is lost")),
        translatable_event("GroupRunning", harness.now + 1, "n2"),
    )
    await harness.advance(6)
    await harness.publish(
        translatable_event(
            "SplitBrain", harness.now, "n1", msg("guard_report.split_brain", "{node} stops it", node="n1")
        )
    )
    await harness.advance(6)
    john, minsu = ([mail for mail in mailbox.mails if mail["To"] == f"{name}@x.example"] for name in ("john", "minsu"))
    assert john[0]["Subject"] == "[Warning] web is running on n2 after a failover - factory"
    assert john[1]["Subject"].startswith("[Critical] web ran on both nodes at the same time")
    assert "절체" in minsu[0]["Subject"]
    assert "두 노드에서 동시에 실행" in minsu[1]["Subject"]
    for mail in (john[1], minsu[1]):
        assert mail["Importance"] == "high"
        assert "hasys data quarantine list" in mail.get_content()
    for mail in minsu:
        text = f"{mail['Subject']}\n{mail.get_content()}"
        assert not re.findall(r"[a-z]{2,} [a-z]{2,}", re.sub("`.*?`", "", text))


async def test_change_of_the_server_reaches_shared_contacts_and_notifiers_only(
    service: Notifications, harness: NotificationHarness, database: Database
) -> None:
    await service.put_contact(mail_contact("", name="older"), KIM)
    await service.put_mail_server(provider(), KIM)
    await service.put_contact(contact("john"), KIM)
    with pytest.raises(Refused, match=pattern("contact.secret_for_other_server", field="password")):
        await service.put_mail_server(provider("new.example", pb.Secret(known=True)), KIM)
    await service.put_mail_server(provider("new.example"), KIM)
    settings = await service.put_mail_server(provider("new.example", pb.Secret(known=True)), KIM)
    query = sa.text("SELECT value FROM settings UNION SELECT secrets FROM contacts")
    assert SECRET not in f"{settings} {await database.transact(lambda c: c.execute(query).all())}"
    await service.put_contact(settings.contacts[0], KIM)  # The page sends a contact back as it received it.
    await harness.start()
    assert harness.store.mail_server.mail.password.value == SECRET
    # A notifier of an earlier version knows no shared server, so each contact must be complete.
    synced = Notifiers(None, None, harness.store, [])._settings_for_cluster("c1", [])  # type: ignore[arg-type]
    assert {item.name: (item.mail.server, item.mail.password.value) for item in synced.contacts} == {
        "john": ("new.example", SECRET), "older": ("mail.example", ""),
    }  # fmt: skip


async def test_shared_contact_needs_the_server(service: Notifications) -> None:
    with pytest.raises(Refused, match=pattern("contact.no_mail_server")):
        await service.put_contact(contact("john"), KIM)
    await service.put_mail_server(provider(), KIM)
    (john,) = (await service.put_contact(contact("john"), KIM)).contacts
    with pytest.raises(Conflict, match=pattern("contact.mail_server_in_use", names="john")):
        await service.delete_mail_server(pb.DeleteMailServerRequest(), KIM)
    await service.delete_contact(pb.DeleteContactRequest(id=john.id), KIM)
    assert not (await service.delete_mail_server(pb.DeleteMailServerRequest(), KIM)).HasField("mail_server")


async def test_wrong_port_or_encryption_is_explained(service: Notifications, relay: pb.Mail) -> None:
    async def answer(**changes: object) -> str:
        attempt = pb.Contact(name="john", language="en", mail=relay)
        attempt.mail.MergeFrom(pb.Mail(recipients=["john@x.example"], **changes))  # type: ignore[arg-type]
        return (await service.test(attempt, KIM)).answer

    assert await answer(security="starttls") == english("delivery.no_starttls")
    assert await answer(security="tls") == english("delivery.no_implicit_tls", port=relay.port)
    assert has_message(await answer(port=free_port()), "delivery.connection_refused")
