"""Messages arrive at real servers, which the tests run on this machine."""

from __future__ import annotations

import asyncio
import json
import ssl
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, nullcontext, suppress
from email import message_from_bytes
from email.message import EmailMessage
from email.policy import default
from pathlib import Path
from typing import Any

import pytest
from aiosmtpd.smtp import SMTP, AuthResult, Envelope, LoginPassword, Session

from hasys.manager.database import Database
from hasys.manager.home import Home
from hasys.manager.telling.teller import by_thread
from hasys.manager.telling.ways import NotSent, trap
from hasys.manager.telling.ways.webhook import signature
from hasys.manager.telling.wording import Message, Writer
from hasys.manager.v1 import manager_pb2 as pb
from tests.proofs import proves
from tests.unit.manager.telling.happenings import event, failover, incident
from tests.unit.manager.telling.world import NOON, World

pytestmark = [
    pytest.mark.anyio,
    proves("F7", "F15"),
    pytest.mark.filterwarnings("ignore:'imghdr'"),  # a library of Apprise
]
HERE = "127.0.0.1"
PASSWORD = "비밀 word"


@pytest.fixture
def anyio_backend() -> str:
    return "asyncio"


@pytest.fixture(scope="module")
def home(tmp_path_factory: pytest.TempPathFactory) -> Home:
    made = Home(tmp_path_factory.mktemp("home"))
    made.certificate()
    return made


@pytest.fixture
def authority(home: Home) -> str:
    return home.certificate()[0].read_text()


@pytest.fixture
def served(home: Home) -> ssl.SSLContext:
    made = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    made.load_cert_chain(*home.certificate())
    return made


def _message(contact: pb.Contact, *texts: str) -> Message:
    failed = [event("GroupFailed", NOON, cause=text) for text in texts or ("재고 full",)]
    return Writer(contact).about([incident(*failed)], "k1", NOON)


# ------------------------------------------------------------ mail
class Box:
    """Takes mail as a mail server does."""

    def __init__(self) -> None:
        self.mails: list[EmailMessage] = []
        self.answer = "250 OK queued as 4711"
        self.greylisted: set[str] = set()
        self.recipients: list[list[str]] = []

    async def handle_RCPT(self, server: SMTP, session: Session, envelope: Envelope, to: str, options: object) -> str:
        if to.startswith("nobody"):
            return "550 no such mailbox"
        if to in self.greylisted:
            return "450 greylisted"
        envelope.rcpt_tos.append(to)
        return "250 OK"

    async def handle_DATA(self, server: SMTP, session: Session, envelope: Envelope) -> str:
        assert isinstance(envelope.content, bytes)
        self.mails.append(message_from_bytes(envelope.content, _class=EmailMessage, policy=default))  # type: ignore[arg-type]
        self.recipients.append(envelope.rcpt_tos)
        return self.answer


def _login(server: SMTP, session: Session, envelope: Envelope, mechanism: str, data: object) -> AuthResult:
    right = isinstance(data, LoginPassword) and data.password == PASSWORD.encode()
    return AuthResult(success=right, handled=False)


@asynccontextmanager
async def _mail_server(box: Box, security: str, served: ssl.SSLContext) -> AsyncIterator[int]:
    tls = served if security == "starttls" else None

    def serve() -> SMTP:
        return SMTP(
            box, hostname="mail.example", tls_context=tls, require_starttls=tls is not None, authenticator=_login,
            auth_require_tls=tls is not None, enable_SMTPUTF8=True,
        )  # fmt: skip

    loop = asyncio.get_running_loop()
    async with await loop.create_server(serve, HERE, 0, ssl=served if security == "tls" else None) as server:
        yield server.sockets[0].getsockname()[1]


def _mail(port: int, authority: str, **parts: object) -> pb.Contact:
    settings = {
        "server": HERE, "port": port, "security": "starttls", "user": "hasys", "password": pb.Secret(value=PASSWORD),
        "sender": "하시스 <hasys@example.com>", "recipients": ["김 철수 <kim@example.com>", "lee@example.com"], **parts,
    }  # fmt: skip
    return pb.Contact(id="c", name="c", language="ko", authority=authority, mail=pb.Mail(**settings))  # type: ignore[arg-type]


@pytest.mark.parametrize("security", ["starttls", "tls"])
async def test_mail_arrives_with_tls_and_a_login(security: str, served: ssl.SSLContext, authority: str) -> None:
    box = Box()
    async with _mail_server(box, security, served) as port:
        contact = _mail(port, authority, security=security)
        message = _message(contact, "x" * 3000 + "\r\nBcc: all@example.com", ".", "<script>")
        assert await by_thread(contact, message) == "OK queued as 4711"
    (mail,) = box.mails
    assert mail["Subject"] == message.subject
    assert str(mail["To"]) == "김 철수 <kim@example.com>, lee@example.com"
    assert str(mail["From"]) == "하시스 <hasys@example.com>"
    assert (mail["Bcc"], mail["Message-ID"], mail.get_content_type()) == (None, "<k1@hasys.invalid>", "text/plain")
    assert mail.get_content().replace("\r\n", "\n") == message.text


async def test_the_answer_of_a_mail_server_is_told_word_for_word(served: ssl.SSLContext, authority: str) -> None:
    box = Box()
    async with _mail_server(box, "starttls", served) as port:

        async def refusal(**parts: object) -> str:
            contact = _mail(**{"port": port, "authority": authority, **parts})  # type: ignore[arg-type]
            with pytest.raises(NotSent) as refused:
                await by_thread(contact, _message(contact))
            return str(refused.value)

        assert await refusal(password=pb.Secret(value="wrong")) == "535 5.7.8 Authentication credentials invalid"
        assert await refusal(recipients=["nobody@example.com"]) == "nobody@example.com: 550 no such mailbox"
        assert await refusal(authority="") == "certificate refused: self-signed certificate"
        assert "refused" in await refusal(port=_closed_port())
        box.answer = "452 mailbox\tfull"
        assert await refusal() == "452 mailbox full"
        box.answer = "250 OK"
        contact = _mail(port, authority, recipients=["kim@example.com", "nobody@example.com"])
        answer = await by_thread(contact, _message(contact))
        assert answer == "OK; nobody@example.com: 550 no such mailbox"


async def test_a_greylisted_recipient_gets_the_mail_later_and_the_others_only_once(
    served: ssl.SSLContext, authority: str, database: Database, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    box, world = Box(), World(database, tmp_path)
    box.greylisted.add("lee@example.com")
    monkeypatch.setattr(world, "_send", by_thread)
    async with _mail_server(box, "starttls", served) as port:
        await world.start()
        world.book.put_contact(_mail(port, authority))
        world.book.put_rule(pb.Rule(id="r1", contacts=["c"], grade="Warning"))
        await world.tell(event("GroupFailed", world.now))
        await world.pass_time(60, 2)
        assert [one.state for one in await world.book.deliveries("", 10)] == ["waiting"]
        box.greylisted.clear()
        await world.start()
        await world.pass_time(60, 2)
    assert box.recipients == [["kim@example.com"], ["lee@example.com"]]
    assert [one.state for one in await world.book.deliveries("", 10)] == ["delivered"]


def _closed_port() -> int:
    import socket

    with socket.socket() as taken:
        taken.bind((HERE, 0))
        return int(taken.getsockname()[1])


# ------------------------------------------------------------ web servers
Requests = list[tuple[str, dict[str, str], bytes]]


@asynccontextmanager
async def _web_server(answer: str, served: ssl.SSLContext | None = None) -> AsyncIterator[tuple[int, Requests]]:
    """Gives this answer to everybody."""
    asked: Requests = []

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        head = (await reader.readuntil(b"\r\n\r\n")).decode().split("\r\n")
        headers = {name.lower(): value for name, _, value in (line.partition(": ") for line in head[1:] if line)}
        body = await reader.readexactly(int(headers.get("content-length", 0)))
        asked.append((head[0], headers, body))
        writer.write(f"HTTP/1.1 {answer}\r\nConnection: close\r\n\r\nthe answer\n".encode())
        await writer.drain()
        writer.close()
        with suppress(ConnectionResetError):  # whoever asked has left already
            await writer.wait_closed()

    async with await asyncio.start_server(serve, HERE, 0, ssl=served) as server:
        yield server.sockets[0].getsockname()[1], asked


def _webhook(url: str, authority: str = "") -> pb.Contact:
    way = pb.Webhook(url=pb.Secret(value=url), key=pb.Secret(value="whsec_c2VjcmV0"))
    return pb.Contact(id="c", name="c", language="en", authority=authority, webhook=way)


async def test_a_webhook_gets_json_that_it_can_check(served: ssl.SSLContext, authority: str) -> None:
    async with _web_server("200 OK", served) as (port, asked):
        contact = _webhook(f"https://{HERE}:{port}/hook?for=hasys", authority)
        assert await by_thread(contact, _message(contact)) == "200 OK: the answer"
    ((line, headers, body),) = asked
    assert line == "POST /hook?for=hasys HTTP/1.1"
    assert headers["webhook-id"] == "k1"
    assert headers["webhook-signature"] == signature("whsec_c2VjcmV0", "k1", headers["webhook-timestamp"], body)
    told = json.loads(body)
    assert (told["grade"], told["subject"]) == ("Critical", "[Critical] web failed: 재고 full - factory")
    assert told["incidents"][0]["events"][0]["reason"] == "GroupFailed"


def test_signatures_are_those_of_the_standard() -> None:
    # the example of its specification
    made = signature(
        "whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw", "msg_p5jXN8AQM9LWM0D4loKWxJek", "1614265330", b'{"test": 2432232314}'
    )
    assert made == "v1,g0hM9SsE+OTPJTGt/tmIKtSyZlE3uFJELVlNIOLJ1OE="


async def test_a_redirection_is_told_and_not_followed() -> None:
    async with _web_server("200 OK") as (inner, reached):
        async with _web_server(f"302 Found\r\nLocation: http://{HERE}:{inner}/") as (port, _):
            for contact in (
                _webhook(f"http://{HERE}:{port}/"),
                pb.Contact(
                    name="c", language="en", heartbeat=pb.Heartbeat(url=pb.Secret(value=f"http://{HERE}:{port}"))
                ),
                pb.Contact(
                    name="c",
                    language="en",
                    service=pb.Service(url=pb.Secret(value=f"json://{HERE}:{port}/?redirect=yes")),
                ),
            ):
                with pytest.raises(NotSent, match="302"):
                    await by_thread(contact, _message(contact))
        assert reached == []


async def test_a_service_of_apprise_is_told_and_its_refusal_too() -> None:
    for answer, sent in (("200 OK", True), ("429 Too Many Requests", False)):
        async with _web_server(answer) as (port, asked):
            contact = pb.Contact(
                name="c", language="en", service=pb.Service(url=pb.Secret(value=f"json://{HERE}:{port}"))
            )
            message = _message(contact)
            if sent:
                assert await by_thread(contact, message) == "Sent JSON POST notification."
                assert json.loads(asked[0][2])["title"] == message.subject
            else:
                with pytest.raises(NotSent, match="429"):
                    await by_thread(contact, message)


@pytest.mark.parametrize("trusted_by", ["contact", "machine", "nobody"])
async def test_a_service_with_a_private_ca_is_reached_if_the_contact_or_the_machine_trusts_it(
    trusted_by: str, served: ssl.SSLContext, home: Home, authority: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    for name in ("REQUESTS_CA_BUNDLE", "CURL_CA_BUNDLE"):
        monkeypatch.delenv(name, raising=False)
    if trusted_by == "machine":
        monkeypatch.setenv("SSL_CERT_FILE", str(home.certificate()[0]))
    async with _web_server("200 OK", served) as (port, asked):
        service = pb.Service(url=pb.Secret(value=f"jsons://{HERE}:{port}"))
        contact = pb.Contact(language="en", service=service, authority=authority if trusted_by == "contact" else "")
        with pytest.raises(NotSent) if trusted_by == "nobody" else nullcontext():
            await by_thread(contact, _message(contact))
    assert len(asked) == (trusted_by != "nobody")


# ------------------------------------------------------------ syslog, traps
class _Datagrams(asyncio.DatagramProtocol):
    def __init__(self) -> None:
        self.got: asyncio.Queue[bytes] = asyncio.Queue()

    def datagram_received(self, data: bytes, addr: object) -> None:
        self.got.put_nowait(data)


@asynccontextmanager
async def _datagrams() -> AsyncIterator[tuple[int, asyncio.Queue[bytes]]]:
    transport, protocol = await asyncio.get_running_loop().create_datagram_endpoint(_Datagrams, (HERE, 0))
    try:
        yield transport.get_extra_info("sockname")[1], protocol.got
    finally:
        transport.close()


def _syslog(port: int, protocol: str, authority: str = "") -> pb.Contact:
    way = pb.Syslog(server=HERE, port=port, protocol=protocol)
    return pb.Contact(name="c", language="en", authority=authority, syslog=way)


async def test_syslog_gets_a_line_for_each_event() -> None:
    async with _datagrams() as (port, got):
        contact = _syslog(port, "udp")
        await by_thread(contact, Writer(contact).about([incident(*failover(NOON))], "k", NOON))
        lines = [got.get_nowait().decode() for _ in range(3)]
    assert lines[0].startswith("<28>1 2025-12-29T12:00:00.000Z ")
    assert lines[0].endswith(" FailoverStarted - \ufefffactory/web: web fails over from n1 to n2: n1 is lost")
    assert lines[2].startswith("<29>1 2025-12-29T12:00:01.400Z ")


@pytest.mark.parametrize("protocol", ["tcp", "tls"])
async def test_syslog_by_a_stream_counts_its_bytes(protocol: str, served: ssl.SSLContext, authority: str) -> None:
    got: asyncio.Future[bytes] = asyncio.get_running_loop().create_future()

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        got.set_result(await reader.read())
        writer.close()

    tls = served if protocol == "tls" else None
    async with await asyncio.start_server(serve, HERE, 0, ssl=tls) as server:
        contact = _syslog(server.sockets[0].getsockname()[1], protocol, authority)
        await by_thread(contact, _message(contact, "재고\nfull", "x" * 5000))
        stream = await got
    length, _, rest = stream.partition(b" ")
    line, rest = rest[: int(length)], rest[int(length) :]
    assert line.decode().endswith("GroupFailed - \ufefffactory/web: web failed: 재고 full")
    length, _, rest = rest.partition(b" ")
    assert int(length) == len(rest) <= 2048


async def test_nobody_listens_is_told_where_the_network_says_so() -> None:
    for protocol in ("udp", "tcp"):
        contact = _syslog(_closed_port(), protocol)
        with pytest.raises(NotSent, match="refused"):
            await by_thread(contact, _message(contact))


async def test_a_trap_is_sent_for_each_event() -> None:
    async with _datagrams() as (port, got):
        way = pb.Trap(server=HERE, port=port, community=pb.Secret(value="plant"))
        contact = pb.Contact(name="c", language="en", trap=way)
        await by_thread(contact, _message(contact, "재고 full"))
        version, community, (_, error, _, bindings) = _decoded(await got.get())
    assert (version, community, error) == (1, b"plant", 0)
    names, values = zip(*bindings, strict=True)
    assert names[1:3] == ("1.3.6.1.6.3.1.1.4.1.0", ".".join(map(str, (*trap.ROOT, 1, 1, 0))))
    assert values[1:] == (
        ".".join(map(str, trap.EVENT)), 3, b"factory", b"web", b"n1", b"GroupFailed", "web failed: 재고 full".encode(),
    )  # fmt: skip


def _decoded(data: bytes) -> Any:
    """One value of BER: a constructed one is the list of its parts."""
    value, rest = _value(data)
    assert rest == b""
    return value


def _value(data: bytes) -> tuple[Any, bytes]:
    tag, size, start = data[0], data[1], 2
    if size & 0x80:
        start += size & 0x7F
        size = int.from_bytes(data[2:start], "big")
    body, rest = data[start : start + size], data[start + size :]
    assert len(body) == size
    if tag & 0x20:
        parts = []
        while body:
            part, body = _value(body)
            parts.append(part)
        return parts, rest
    if tag == 0x04:
        return body, rest
    if tag != 0x06:
        return int.from_bytes(body, "big", signed=True), rest
    numbers = [body[0] // 40, body[0] % 40, 0]
    for byte in body[1:]:
        numbers[-1] = numbers[-1] << 7 | byte & 0x7F
        if byte < 0x80:
            numbers.append(0)
    return ".".join(map(str, numbers[:-1])), rest
