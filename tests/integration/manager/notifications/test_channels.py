"""Tests that each notification channel delivers to a real server, which the test runs on loopback."""

import asyncio
import json
import ssl
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, nullcontext, suppress
from pathlib import Path
from typing import Any

import pytest
from aiosmtpd.smtp import SMTP, AuthResult, Envelope, LoginPassword, Session

from hasys.manager.data_directory import DataDirectory
from hasys.manager.database import Database
from hasys.manager.notifications.channels import SendError, snmp_trap
from hasys.manager.notifications.channels.webhook import sign
from hasys.manager.notifications.dispatcher import send_in_thread
from hasys.manager.notifications.message_format import Message, MessageFormatter
from hasys.manager.v1 import manager_pb2 as pb
from tests.proofs import proves
from tests.support import certs
from tests.support.manager.notifications.event_builders import event, failover, incident
from tests.support.manager.notifications.harness import NOON, NotificationHarness
from tests.support.manager.notifications.mailbox import Mailbox
from tests.support.messages import english
from tests.support.ports import free_port

pytestmark = [
    pytest.mark.anyio,
    proves("F7", "F15"),
    pytest.mark.filterwarnings("ignore:'imghdr'"),  # raised by a dependency of Apprise
]
LOOPBACK = "127.0.0.1"
PASSWORD = "비밀 word"


@pytest.fixture
def anyio_backend() -> str:
    return "asyncio"


@pytest.fixture(scope="module")
def data_directory(tmp_path_factory: pytest.TempPathFactory) -> DataDirectory:
    directory = DataDirectory(tmp_path_factory.mktemp("home"))
    directory.default_certificate()
    return directory


@pytest.fixture
def ca_pem(data_directory: DataDirectory) -> str:
    return data_directory.default_certificate()[0].read_text()


@pytest.fixture
def server_context(data_directory: DataDirectory) -> ssl.SSLContext:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(*data_directory.default_certificate())
    return context


def _message(contact: pb.Contact, *causes: str) -> Message:
    failed = [event("GroupFailed", NOON, cause=cause) for cause in causes or ("재고 full",)]
    return MessageFormatter(contact).incident_message([incident(*failed)], "k1", NOON)


# ------------------------------------------------------------ mail
def _authenticate(server: SMTP, session: Session, envelope: Envelope, mechanism: str, data: object) -> AuthResult:
    is_valid = isinstance(data, LoginPassword) and data.password == PASSWORD.encode()
    return AuthResult(success=is_valid, handled=False)


@asynccontextmanager
async def _mail_server(mailbox: Mailbox, security: str, server_tls: ssl.SSLContext) -> AsyncIterator[int]:
    tls = server_tls if security == "starttls" else None

    def serve() -> SMTP:
        return SMTP(
            mailbox, hostname="mail.example", tls_context=tls, require_starttls=tls is not None,
            authenticator=_authenticate,
            auth_require_tls=tls is not None, enable_SMTPUTF8=True,
        )  # fmt: skip

    loop = asyncio.get_running_loop()
    async with await loop.create_server(serve, LOOPBACK, 0, ssl=server_tls if security == "tls" else None) as server:
        yield server.sockets[0].getsockname()[1]


def _mail_contact(port: int, authority: str, **overrides: object) -> pb.Contact:
    settings = {
        "server": LOOPBACK, "port": port, "security": "starttls", "user": "hasys",
        "password": pb.Secret(value=PASSWORD), "sender": "하시스 <hasys@example.com>",
        "recipients": ["김 철수 <kim@example.com>", "lee@example.com"], **overrides,
    }  # fmt: skip
    return pb.Contact(id="c", name="c", language="ko", authority=authority, mail=pb.Mail(**settings))  # type: ignore[arg-type]


@pytest.mark.parametrize("security", ["starttls", "tls"])
async def test_mail_is_delivered_with_tls_and_authentication(
    security: str, server_context: ssl.SSLContext, ca_pem: str
) -> None:
    mailbox = Mailbox()
    async with _mail_server(mailbox, security, server_context) as port:
        contact = _mail_contact(port, ca_pem, security=security)
        message = _message(contact, "x" * 3000 + "\r\nBcc: all@example.com", ".", "<script>")
        assert await send_in_thread(contact, message) == "OK queued as 4711"
    (mail,) = mailbox.mails
    assert mail["Subject"] == message.subject
    assert str(mail["To"]) == "김 철수 <kim@example.com>, lee@example.com"
    assert str(mail["From"]) == "하시스 <hasys@example.com>"
    assert (mail["Bcc"], mail["Message-ID"], mail.get_content_type()) == (None, "<k1@hasys.invalid>", "text/plain")
    assert mail.get_content().replace("\r\n", "\n") == message.text


async def test_mail_server_reply_is_reported_verbatim(server_context: ssl.SSLContext, ca_pem: str) -> None:
    mailbox = Mailbox()
    async with _mail_server(mailbox, "starttls", server_context) as port:

        async def send_error(**overrides: object) -> str:
            contact = _mail_contact(**{"port": port, "authority": ca_pem, **overrides})  # type: ignore[arg-type]
            with pytest.raises(SendError) as raised:
                await send_in_thread(contact, _message(contact))
            return str(raised.value)

        assert await send_error(password=pb.Secret(value="wrong")) == "535 5.7.8 Authentication credentials invalid"
        assert await send_error(recipients=["nobody@example.com"]) == "nobody@example.com: 550 no such mailbox"
        assert await send_error(authority="") == english(
            "delivery.certificate_rejected", output="self-signed certificate"
        )
        assert "refused" in await send_error(port=free_port())
        mailbox.data_reply = "452 mailbox\tfull"
        assert await send_error() == "452 mailbox full"
        mailbox.data_reply = "250 OK"
        contact = _mail_contact(port, ca_pem, recipients=["kim@example.com", "nobody@example.com"])
        reply = await send_in_thread(contact, _message(contact))
        assert reply == "OK; nobody@example.com: 550 no such mailbox"


async def test_greylisted_recipient_is_retried_without_duplicates_for_others(
    server_context: ssl.SSLContext, ca_pem: str, database: Database, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    mailbox, harness = Mailbox(), NotificationHarness(database, tmp_path)
    mailbox.greylisted.add("lee@example.com")
    monkeypatch.setattr(harness, "_send", send_in_thread)
    async with _mail_server(mailbox, "starttls", server_context) as port:
        await harness.start()
        harness.store.put_contact(_mail_contact(port, ca_pem))
        harness.store.put_rule(pb.Rule(id="r1", contacts=["c"], grade="Warning"))
        await harness.publish(event("GroupFailed", harness.now))
        await harness.advance(60, 2)
        assert [delivery.state for delivery in await harness.store.deliveries("", 10)] == ["waiting"]
        mailbox.greylisted.clear()
        await harness.start()
        await harness.advance(60, 2)
    assert mailbox.recipients == [["kim@example.com"], ["lee@example.com"]]
    assert [delivery.state for delivery in await harness.store.deliveries("", 10)] == ["delivered"]


class _FilteringMailbox(Mailbox):
    async def handle_DATA(self, server: SMTP, session: Session, envelope: Envelope) -> str:
        reply = await super().handle_DATA(server, session, envelope)
        return "554 5.7.1 spam" if "lottery" in self.mails[-1].get_content() else reply


async def test_mail_that_a_filter_rejects_arrives_in_a_short_form(server_context: ssl.SSLContext, ca_pem: str) -> None:
    mailbox = _FilteringMailbox()
    async with _mail_server(mailbox, "starttls", server_context) as port:
        contact = _mail_contact(port, ca_pem)
        response = await send_in_thread(contact, _message(contact, "lottery"))
    assert response == english("delivery.shortened", error="554 5.7.1 spam")
    assert mailbox.mails[-1]["Subject"] == "[심각] factory/web: GroupFailed"


@pytest.mark.parametrize("reply", ["550 5.7.30 Basic authentication is not supported", "535 5.7.139 Unsuccessful"])
async def test_password_that_microsoft_refuses_points_to_oauth(
    server_context: ssl.SSLContext, ca_pem: str, monkeypatch: pytest.MonkeyPatch, reply: str
) -> None:
    refusal = AuthResult(success=False, handled=False, message=reply)
    monkeypatch.setattr(f"{__name__}._authenticate", lambda *arguments: refusal)
    async with _mail_server(Mailbox(), "starttls", server_context) as port:
        contact = _mail_contact(port, ca_pem)
        with pytest.raises(SendError) as error:
            await send_in_thread(contact, _message(contact))
    assert str(error.value) == english("delivery.microsoft_password_refused", output=reply)


# ------------------------------------------------------------ web servers
Requests = list[tuple[str, dict[str, str], bytes]]


@asynccontextmanager
async def _web_server(status: str, server_tls: ssl.SSLContext | None = None) -> AsyncIterator[tuple[int, Requests]]:
    """Run an HTTP server that answers every request with ``status``. Yield its port and the received requests."""
    requests: Requests = []

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        head = (await reader.readuntil(b"\r\n\r\n")).decode().split("\r\n")
        headers = {name.lower(): value for name, _, value in (line.partition(": ") for line in head[1:] if line)}
        body = await reader.readexactly(int(headers.get("content-length", 0)))
        requests.append((head[0], headers, body))
        writer.write(f"HTTP/1.1 {status}\r\nConnection: close\r\n\r\nthe answer\n".encode())
        await writer.drain()
        writer.close()
        with suppress(ConnectionResetError):  # The client has already disconnected.
            await writer.wait_closed()

    async with await asyncio.start_server(serve, LOOPBACK, 0, ssl=server_tls) as server:
        yield server.sockets[0].getsockname()[1], requests


def _webhook_contact(url: str, ca_certificate: str = "") -> pb.Contact:
    channel = pb.Webhook(url=pb.Secret(value=url), key=pb.Secret(value="whsec_c2VjcmV0"))
    return pb.Contact(id="c", name="c", language="en", authority=ca_certificate, webhook=channel)


async def test_webhook_receives_signed_json(server_context: ssl.SSLContext, ca_pem: str) -> None:
    async with _web_server("200 OK", server_context) as (port, requests):
        contact = _webhook_contact(f"https://{LOOPBACK}:{port}/hook?for=hasys", ca_pem)
        assert await send_in_thread(contact, _message(contact)) == "200 OK: the answer"
    ((request_line, headers, body),) = requests
    assert request_line == "POST /hook?for=hasys HTTP/1.1"
    assert headers["webhook-id"] == "k1"
    assert headers["webhook-signature"] == sign("whsec_c2VjcmV0", "k1", headers["webhook-timestamp"], body)
    payload = json.loads(body)
    assert (payload["grade"], payload["subject"]) == ("Critical", "[Critical] web failed: 재고 full - factory")
    assert payload["incidents"][0]["events"][0]["reason"] == "GroupFailed"


def test_signature_matches_standard_webhooks_example() -> None:
    # This is the example from the Standard Webhooks specification.
    signature = sign(
        "whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw", "msg_p5jXN8AQM9LWM0D4loKWxJek", "1614265330", b'{"test": 2432232314}'
    )
    assert signature == "v1,g0hM9SsE+OTPJTGt/tmIKtSyZlE3uFJELVlNIOLJ1OE="


async def test_redirect_is_reported_and_not_followed() -> None:
    async with _web_server("200 OK") as (target_port, target_requests):
        async with _web_server(f"302 Found\r\nLocation: http://{LOOPBACK}:{target_port}/") as (port, _):
            for contact in (
                _webhook_contact(f"http://{LOOPBACK}:{port}/"),
                pb.Contact(
                    name="c", language="en", heartbeat=pb.Heartbeat(url=pb.Secret(value=f"http://{LOOPBACK}:{port}"))
                ),
                pb.Contact(
                    name="c",
                    language="en",
                    service=pb.Service(url=pb.Secret(value=f"json://{LOOPBACK}:{port}/?redirect=yes")),
                ),
            ):
                with pytest.raises(SendError, match="302"):
                    await send_in_thread(contact, _message(contact))
        assert target_requests == []


async def test_apprise_service_reports_success_and_failure() -> None:
    for status, succeeds in (("200 OK", True), ("429 Too Many Requests", False)):
        async with _web_server(status) as (port, requests):
            contact = pb.Contact(
                name="c", language="en", service=pb.Service(url=pb.Secret(value=f"json://{LOOPBACK}:{port}"))
            )
            message = _message(contact)
            if succeeds:
                assert await send_in_thread(contact, message) == "Sent JSON POST notification."
                assert json.loads(requests[0][2])["title"] == message.subject
            else:
                with pytest.raises(SendError, match="429"):
                    await send_in_thread(contact, message)


@pytest.mark.parametrize("trusted_by", ["contact", "machine", "nobody"])
async def test_apprise_service_with_private_ca_needs_trust_from_contact_or_host(
    trusted_by: str,
    server_context: ssl.SSLContext,
    data_directory: DataDirectory,
    ca_pem: str,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    for name in ("REQUESTS_CA_BUNDLE", "CURL_CA_BUNDLE"):
        monkeypatch.delenv(name, raising=False)
    if trusted_by == "machine":
        monkeypatch.setenv("SSL_CERT_FILE", str(data_directory.default_certificate()[0]))
    async with _web_server("200 OK", server_context) as (port, requests):
        service = pb.Service(url=pb.Secret(value=f"jsons://{LOOPBACK}:{port}"))
        contact = pb.Contact(language="en", service=service, authority=ca_pem if trusted_by == "contact" else "")
        with pytest.raises(SendError) if trusted_by == "nobody" else nullcontext():
            await send_in_thread(contact, _message(contact))
    assert len(requests) == (trusted_by != "nobody")


@pytest.mark.parametrize("channel", ["mail", "apprise"])
async def test_certificate_without_key_identifiers_is_accepted(channel: str, tmp_path: Path) -> None:
    """Older corporate CAs issue such certificates. Python rejects them by default."""
    files = certs.issue(certs.make_ca(), tmp_path / "tls", "server", ips=(LOOPBACK,))
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(files.certificate, files.key)
    mailbox, ca_pem = Mailbox(), files.ca.read_text()
    async with _mail_server(mailbox, "tls", context) as mail_port, _web_server("200 OK", context) as (port, requests):
        service = pb.Service(url=pb.Secret(value=f"jsons://{LOOPBACK}:{port}"))
        contact = {
            "mail": _mail_contact(mail_port, ca_pem, security="tls"),
            "apprise": pb.Contact(language="en", service=service, authority=ca_pem),
        }[channel]
        await send_in_thread(contact, _message(contact))
    assert len(mailbox.mails if channel == "mail" else requests) == 1


# ------------------------------------------------------------ syslog and SNMP traps
class _DatagramCollector(asyncio.DatagramProtocol):
    def __init__(self) -> None:
        self.received: asyncio.Queue[bytes] = asyncio.Queue()

    def datagram_received(self, data: bytes, addr: object) -> None:
        self.received.put_nowait(data)


@asynccontextmanager
async def _udp_server() -> AsyncIterator[tuple[int, asyncio.Queue[bytes]]]:
    transport, protocol = await asyncio.get_running_loop().create_datagram_endpoint(_DatagramCollector, (LOOPBACK, 0))
    try:
        yield transport.get_extra_info("sockname")[1], protocol.received
    finally:
        transport.close()


def _syslog_contact(port: int, protocol: str, ca_certificate: str = "") -> pb.Contact:
    channel = pb.Syslog(server=LOOPBACK, port=port, protocol=protocol)
    return pb.Contact(name="c", language="en", authority=ca_certificate, syslog=channel)


async def test_syslog_receives_one_line_per_event() -> None:
    async with _udp_server() as (port, received):
        contact = _syslog_contact(port, "udp")
        await send_in_thread(
            contact, MessageFormatter(contact).incident_message([incident(*failover(NOON))], "k", NOON)
        )
        lines = [received.get_nowait().decode() for _ in range(3)]
    assert lines[0].startswith("<28>1 2025-12-29T12:00:00.000Z ")
    assert lines[0].endswith(
        " FailoverStarted - \ufefffactory/web: "
        + english("event.FailoverStarted", group="web", previous="n1", node="n2", cause="n1 is lost")
    )
    assert lines[2].startswith("<29>1 2025-12-29T12:00:01.400Z ")


@pytest.mark.parametrize("protocol", ["tcp", "tls"])
async def test_syslog_over_stream_uses_octet_counting(
    protocol: str, server_context: ssl.SSLContext, ca_pem: str
) -> None:
    received: asyncio.Future[bytes] = asyncio.get_running_loop().create_future()

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        received.set_result(await reader.read())
        writer.close()

    tls = server_context if protocol == "tls" else None
    async with await asyncio.start_server(serve, LOOPBACK, 0, ssl=tls) as server:
        contact = _syslog_contact(server.sockets[0].getsockname()[1], protocol, ca_pem)
        await send_in_thread(contact, _message(contact, "재고\nfull", "x" * 5000))
        stream = await received
    length, _, rest = stream.partition(b" ")
    line, rest = rest[: int(length)], rest[int(length) :]
    assert line.decode().endswith("GroupFailed - \ufefffactory/web: web failed: 재고 full")
    length, _, rest = rest.partition(b" ")
    assert int(length) == len(rest) <= 2048


async def test_syslog_reports_refused_connection() -> None:
    for protocol in ("udp", "tcp"):
        contact = _syslog_contact(free_port(), protocol)
        with pytest.raises(SendError, match="refused"):
            await send_in_thread(contact, _message(contact))


async def test_snmp_trap_is_sent_for_each_event() -> None:
    async with _udp_server() as (port, received):
        channel = pb.Trap(server=LOOPBACK, port=port, community=pb.Secret(value="plant"))
        contact = pb.Contact(name="c", language="en", trap=channel)
        await send_in_thread(contact, _message(contact, "재고 full"))
        version, community, (_, error, _, bindings) = _decode_ber(await received.get())
    assert (version, community, error) == (1, b"plant", 0)
    names, values = zip(*bindings, strict=True)
    assert names[1:3] == ("1.3.6.1.6.3.1.1.4.1.0", ".".join(map(str, (*snmp_trap.ROOT_OID, 1, 1, 0))))
    assert values[1:] == (
        ".".join(map(str, snmp_trap.EVENT_OID)), 3, b"factory", b"web", b"n1", b"GroupFailed",
        "web failed: 재고 full".encode(),
    )  # fmt: skip


def _decode_ber(data: bytes) -> Any:
    """Decode exactly one BER value. A constructed value becomes the list of its components."""
    value, rest = _read_ber_value(data)
    assert rest == b""
    return value


def _read_ber_value(data: bytes) -> tuple[Any, bytes]:
    """Decode the first BER value in ``data`` and return it with the remaining bytes."""
    tag, size, start = data[0], data[1], 2
    if size & 0x80:
        start += size & 0x7F
        size = int.from_bytes(data[2:start], "big")
    body, rest = data[start : start + size], data[start + size :]
    assert len(body) == size
    if tag & 0x20:
        components = []
        while body:
            component, body = _read_ber_value(body)
            components.append(component)
        return components, rest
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
