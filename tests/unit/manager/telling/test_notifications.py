"""What administrators set, what they see of it, and who may silence what."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

import pytest
import sqlalchemy as sa

from hasys.api.schema.errors import Denied
from hasys.manager.accounts import Person
from hasys.manager.calls import Asker
from hasys.manager.database import Database
from hasys.manager.services.notifications import Notifications
from hasys.manager.telling.contacts import check, keep_secrets, shown
from hasys.manager.v1 import manager_pb2 as pb
from hasys.model.errors import NotFound, Refused
from hasys.v1 import api_pb2 as api
from tests.unit.manager.telling.happenings import event, failover
from tests.unit.manager.telling.world import World, mail

pytestmark = [pytest.mark.anyio, pytest.mark.filterwarnings("ignore:'imghdr'")]  # a library of Apprise
ADMINISTRATOR = Asker("192.0.2.1", person=Person("root", administrator=True))
KIM, LEE = Asker("192.0.2.2", person=Person("kim")), Asker("192.0.2.3", person=Person("lee"))
SECRET = "swordfish"


@pytest.fixture
def anyio_backend() -> str:
    return "asyncio"


@pytest.fixture
async def world(database: Database, tmp_path: Path) -> World:
    made = World(database, tmp_path)
    await made.start()
    made.clusters[0].show(api.GroupView(name="web"), api.GroupView(name="db"))
    return made


@pytest.fixture
def service(world: World) -> Notifications:
    async def operates(asker: Asker, cluster: str, group: str) -> bool:
        return (asker.name, cluster, group) == ("kim", "c1", "web")

    class Found(list):  # type: ignore[type-arg]
        def find(self, key: str) -> object:
            return next(one for one in self if one.id == key)

    class Log:
        async def note(self, person: str, what: str, address: str) -> None:
            assert SECRET not in what

    clusters = Found(world.clusters)
    return Notifications(world.teller, clusters, Log(), lambda asker: lambda cluster, news: True, operates)  # type: ignore[arg-type]


def _new(**way: object) -> pb.Contact:
    made = mail("")
    made.name = "Night shift"
    made.time_zone = "Asia/Seoul"
    made.mail.user, made.mail.password.value = "hasys", SECRET
    for name, value in way.items():
        setattr(made.mail, name, value)
    return made


async def test_a_new_contact_gets_warnings_at_any_hour(service: Notifications, world: World) -> None:
    await service.put_contact(_new(), ADMINISTRATOR)
    await world.tell(event("GroupPaused", world.now))  # at 21:00 in Seoul
    await world.pass_time(60)
    assert world.subjects() == []
    for events in (
        [event("NodeLost", world.now)], failover(world.now), [event("RedundancyLost", world.now, "db")],
        [event("GroupFailed", world.now)],
    ):  # fmt: skip
        await world.tell(*events)
        await world.pass_time(10)
        assert len(world.subjects()) == 1


async def test_a_secret_goes_in_and_never_comes_out(service: Notifications, world: World, database: Database) -> None:
    settings = await service.put_contact(_new(), ADMINISTRATOR)
    (contact,) = settings.contacts
    assert SECRET not in str(settings)
    assert contact.mail.password.known
    stored = await database.do(lambda c: str(c.execute(sa.text("SELECT body, secrets FROM contacts")).all()))
    assert SECRET not in stored
    contact.name = "Day shift"
    await service.put_contact(contact, ADMINISTRATOR)
    await world.start()
    assert world.book.contacts[contact.id].mail.password.value == SECRET


@pytest.mark.parametrize(
    "change", [{"server": "elsewhere.example"}, {"port": 2525}, {"security": "none", "user": ""}], ids=str
)
async def test_a_secret_is_not_sent_to_another_server_than_it_was_given_for(
    service: Notifications, world: World, change: dict[str, object]
) -> None:
    (contact,) = (await service.put_contact(_new(), ADMINISTRATOR)).contacts
    for name, value in change.items():
        setattr(contact.mail, name, value)
    with pytest.raises(Refused, match="password: give it again"):
        await service.test(contact, ADMINISTRATOR)
    contact.mail.password.value = "another"
    if contact.mail.security != "none":
        assert (await service.test(contact, ADMINISTRATOR)).sent


async def test_a_new_url_needs_its_key_again(service: Notifications) -> None:
    hook = pb.Webhook(url=pb.Secret(value="https://a.example/x"), key=pb.Secret(value=SECRET))
    settings = await service.put_contact(pb.Contact(name="hook", language="ko", webhook=hook), ADMINISTRATOR)
    (contact,) = settings.contacts
    assert (contact.webhook.host, contact.webhook.url.value) == ("https://a.example", "")
    contact.webhook.url.value = "https://b.example/x"
    with pytest.raises(Refused, match="key: give it again"):
        await service.put_contact(contact, ADMINISTRATOR)


async def test_the_test_button_says_what_the_other_side_says(service: Notifications, world: World) -> None:
    answer = await service.test(_new(), ADMINISTRATOR)
    assert (answer.sent, answer.answer) == (True, "250 OK")
    world.refusal = "535 5.7.8 wrong password"
    answer = await service.test(_new(), ADMINISTRATOR)
    assert (answer.sent, answer.answer) == (False, "535 5.7.8 wrong password")


async def test_a_contact_that_was_mended_gets_at_once_what_waited(service: Notifications, world: World) -> None:
    (contact,) = (await service.put_contact(_new(), ADMINISTRATOR)).contacts
    world.refusal = "535 wrong password"
    await world.tell(event("GroupFailed", world.now))
    await world.pass_time(7200, 10)
    (shown_now,) = (await service.get(pb.GetNotificationsRequest(), ADMINISTRATOR)).contacts
    assert shown_now.trouble == "535 wrong password"
    world.refusal = ""
    contact.mail.password.value = "right"
    await service.put_contact(contact, ADMINISTRATOR)
    await world.pass_time(1)
    assert len(world.subjects()) == 1


def _wrong(change: Callable[[pb.Contact], object]) -> pb.Contact:
    made = _new()
    change(made)
    return made


@pytest.mark.parametrize(
    ("contact", "says"),
    [
        (_wrong(lambda c: setattr(c, "name", "two\nlines")), "name: "),
        (_wrong(lambda c: setattr(c, "language", "de")), "ko or en"),
        (_wrong(lambda c: setattr(c, "daily", "at noon")), "like 08:00"),
        (_wrong(lambda c: setattr(c, "page", "manager:7443")), "like https://HOST/PATH"),
        (_wrong(lambda c: setattr(c, "authority", "none")), "PEM"),
        (_wrong(lambda c: c.ClearField("mail")), "say how"),
        (_new(security="none"), "give starttls or tls"),
        (_new(server="mail.example/x"), "server: "),
        (_new(port=70000), "port: "),
        (_new(sender="hasys"), "sender: 'hasys' is no address"),
        (_wrong(lambda c: c.mail.recipients.append("a@b.example\r\nBcc: c@d.example")), "is no address"),
        (_wrong(lambda c: c.mail.recipients.append("a@b.example, c@d.example")), "is no address"),
        (_wrong(lambda c: c.mail.ClearField("recipients")), "recipients: "),
        (pb.Contact(name="x", language="ko", syslog=pb.Syslog(server="x", protocol="http")), "protocol: "),
        (pb.Contact(name="x", language="ko", webhook=pb.Webhook(url=pb.Secret(value="file:///etc/passwd"))), "url: "),
        (pb.Contact(name="x", language="ko", service=pb.Service(url=pb.Secret(value="no-such://x"))), "Apprise"),
        (
            pb.Contact(
                name="x",
                language="ko",
                service=pb.Service(url=pb.Secret(value=f"discord://1234567890/{'a' * 64}?template=/etc/hostname")),
            ),
            "names a file",
        ),
        (pb.Contact(name="x", language="ko", heartbeat=pb.Heartbeat(url=pb.Secret(known=True))), "none is stored"),
    ],
    ids=lambda value: value if isinstance(value, str) else "",
)
def test_a_contact_that_cannot_be_told_is_refused_with_what_is_wrong(contact: pb.Contact, says: str) -> None:
    def take() -> None:
        keep_secrets(contact, None)
        check(contact)

    with pytest.raises(Refused, match=says):
        take()


async def test_a_deleted_contact_takes_its_own_rules_along(service: Notifications, world: World) -> None:
    (first,) = (await service.put_contact(_new(), ADMINISTRATOR)).contacts
    world.book.put_contact(mail("other"))
    await service.put_rule(pb.Rule(contacts=[first.id, "other"], grade="Normal"), ADMINISTRATOR)
    settings = await service.delete_contact(pb.DeleteContactRequest(id=first.id), ADMINISTRATOR)
    assert [(list(rule.contacts), rule.grade) for rule in settings.rules] == [(["other"], "Normal")]
    with pytest.raises(NotFound):
        await service.put_rule(pb.Rule(contacts=[first.id], grade="Normal"), ADMINISTRATOR)


# ------------------------------------------------------------ silences
def _silence(world: World, cluster: str, group: str, seconds: float = 3600) -> pb.SilenceEntry:
    made = pb.SilenceEntry(cluster=cluster, group=group, reason="점검")
    made.until.FromSeconds(int(world.now + seconds))
    return made


async def test_whoever_operates_a_group_may_silence_it_and_nothing_else(service: Notifications, world: World) -> None:
    answer = await service.silence(_silence(world, "c1", "web"), KIM)
    (entry,) = answer.silences
    assert (entry.person, entry.reason) == ("kim", "점검")
    for asker, cluster, group in ((KIM, "c1", "db"), (KIM, "c1", ""), (KIM, "", "web"), (LEE, "c1", "web")):
        with pytest.raises(Denied):
            await service.silence(_silence(world, cluster, group), asker)
    with pytest.raises(Denied):
        await service.end_silence(pb.EndSilenceRequest(id=entry.id), LEE)
    widened = _silence(world, "c1", "web")
    widened.id = (await service.silence(_silence(world, "c1", ""), ADMINISTRATOR)).silences[-1].id
    with pytest.raises(Denied):
        await service.silence(widened, KIM)
    assert len((await service.end_silence(pb.EndSilenceRequest(id=entry.id), KIM)).silences) == 1


@pytest.mark.parametrize("seconds", [-1, 367 * 86400])
async def test_a_silence_has_an_end(service: Notifications, world: World, seconds: float) -> None:
    with pytest.raises(Refused, match="until"):
        await service.silence(_silence(world, "c1", "", seconds), ADMINISTRATOR)


def test_a_contact_is_shown_as_it_is_but_for_its_secrets() -> None:
    contact = _new()
    seen = shown(contact)
    assert (seen.mail.password.value, seen.mail.password.known) == ("", True)
    seen.mail.password.CopyFrom(contact.mail.password)
    assert seen == contact
