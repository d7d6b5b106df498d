"""Tests for the demands of particular chat, SMS and mail services. A server on loopback stands in for each."""

import json
import threading
from collections.abc import Callable, Iterator
from http.server import BaseHTTPRequestHandler, HTTPServer
from typing import Any
from urllib.parse import parse_qs, urlsplit
from xml.etree import ElementTree

import pytest

from hasys.manager.notifications.channels import SendError, chat_webhook, http_request, send
from hasys.manager.notifications.channels.short_form import shorten
from hasys.manager.notifications.contacts import check_contact
from hasys.manager.notifications.message_format import MessageFormatter
from hasys.manager.v1 import manager_pb2 as pb
from hasys.model.errors import Refused
from tests.support.manager.notifications.event_builders import event, failover, incident
from tests.support.manager.notifications.harness import NOON
from tests.support.messages import has_message, pattern

pytestmark = pytest.mark.filterwarnings("ignore:'imghdr'")  # raised by a dependency of Apprise
OUTPUT = "<urlopen error [Errno 111]> & <b>재고_1 &lt;"
TELEGRAM = "tgram://123456789:token/-1001"
TWILIO = f"twilio://AC{'a' * 32}:{'b' * 32}@+15550100000"


class Server(HTTPServer):
    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), Handler)
        self.url = f"http://127.0.0.1:{self.server_port}"
        self.get_status: Callable[[str], int] = lambda body: 200
        self.bodies: list[str] = []
        self.accept = ""

    @property
    def last(self) -> Any:
        return json.loads(self.bodies[-1])


class Handler(BaseHTTPRequestHandler):
    server: Server

    def do_POST(self) -> None:
        body = self.rfile.read(int(self.headers.get("Content-Length", 0))).decode()
        self.server.bodies.append(body)
        self.server.accept = self.headers["Accept"]
        self.send_response(self.server.get_status(body))
        self.end_headers()
        self.wfile.write(b'{"access_token": "token", "expires_in": 3600}')

    do_GET = do_POST  # noqa: N815

    def log_message(self, format: str, *args: object) -> None:
        """Log nothing."""


@pytest.fixture
def server(monkeypatch: pytest.MonkeyPatch) -> Iterator[Server]:
    """Yield the server to which the requests of all services are redirected."""
    import requests

    send_with_requests = requests.Session.send

    def send_prepared(session: requests.Session, request: requests.PreparedRequest, **options: Any) -> object:
        request.url = mock.url + request.path_url
        return send_with_requests(session, request, **{**options, "proxies": {}})

    def send_request(method: str, url: str, *arguments: Any) -> str:
        return http_request.send_request(method, mock.url + urlsplit(url).path, *arguments)

    monkeypatch.setattr(requests.Session, "send", send_prepared)
    monkeypatch.setattr(chat_webhook, "send_request", send_request)
    monkeypatch.setattr("apprise.URLBase.throttle", lambda *arguments, **options: None)
    with Server() as mock:
        thread = threading.Thread(target=mock.serve_forever, args=(0.01,))
        thread.start()
        yield mock
        mock.shutdown()
        thread.join()


def service(url: str, *, off: bool = False) -> pb.Contact:
    contact = pb.Contact(name="c", language="en", off=off, service=pb.Service(url=pb.Secret(value=url)))
    check_contact(contact)
    return contact


def alert(contact: pb.Contact) -> str:
    failure = incident(event("GroupFailed", NOON, cause=OUTPUT))
    return send(contact, MessageFormatter(contact).incident_message([failure], "k1", NOON))


def displayed(markup: str) -> str:
    return "".join(ElementTree.fromstring(f"<p>{markup}</p>").itertext())


def test_telegram_shows_the_output_of_a_program_unchanged(server: Server) -> None:
    alert(service(TELEGRAM))
    assert server.last["parse_mode"] == "HTML"
    title, first_line, *_ = displayed(server.last["text"]).splitlines()
    assert OUTPUT in title
    assert OUTPUT in first_line
    alert(service(f"{TELEGRAM}?format=markdown"))
    assert "재고\\_1" in server.last["text"]


def test_microsoft_365_gets_mail_through_oauth(server: Server) -> None:
    alert(service("azure://ha@example.com/tenant-1/client-1/a~b%2Bc%2F./kim%40example.com"))
    assert parse_qs(server.bodies[0])["client_secret"] == ["a~b+c/."]
    mail = server.last["message"]
    assert mail["toRecipients"] == [{"emailAddress": {"address": "kim@example.com"}}]
    assert OUTPUT in mail["subject"]
    assert OUTPUT in displayed(mail["body"]["content"])
    assert "<br/>" in mail["body"]["content"]


@pytest.mark.parametrize(
    ("url", "name", "field", "accept"),
    [
        ("https://wh.jandi.com/connect-api/webhook/1/abc", "JANDI", "body", "application/vnd.tosslab.jandi-v2+json"),
        ("https://hook.dooray.com/services/1/2/a-b_c", "Dooray", "text", "application/json"),
        ("https://example.dooray.com/services/1/2/abc", "Dooray", "text", "application/json"),
    ],
)
def test_korean_chat_is_recognized_by_its_webhook(server: Server, url: str, name: str, field: str, accept: str) -> None:
    alert(contact := service(url))
    assert (contact.service.name, server.accept) == (name, accept)
    assert OUTPUT in server.last[field]


def test_national_phone_number_is_refused_if_the_service_needs_an_international_one() -> None:
    with pytest.raises(Refused, match=pattern("contact.phone_without_country", number="01012345678")):
        service(f"{TWILIO}/+821011112222/010-1234-5678")
    assert service(f"{TWILIO}/+821012345678").service.name == "Twilio"
    assert service(f"{TWILIO}/01012345678", off=True).service.name == "Twilio"


@pytest.mark.parametrize("channel", ["service", "webhook"])
def test_rejected_content_is_delivered_in_a_short_form(server: Server, channel: str) -> None:
    webhook = pb.Contact(language="en", webhook=pb.Webhook(url=pb.Secret(value=server.url)))
    server.get_status = lambda body: 400 if "urlopen" in body else 200
    assert has_message(alert(webhook if channel == "webhook" else service(TELEGRAM)), "delivery.shortened")
    assert "[Critical] factory/web: GroupFailed" in server.last["text"]


@pytest.mark.parametrize(("status", "attempts"), [(400, 2), (401, 1), (429, 1), (503, 1)])
def test_failure_for_another_reason_is_left_to_the_retries(server: Server, status: int, attempts: int) -> None:
    server.get_status = lambda body: status
    with pytest.raises(SendError, match=str(status)):
        alert(service(TELEGRAM))
    assert len(server.bodies) == attempts


def test_recipient_of_the_full_message_gets_no_short_form(server: Server) -> None:
    server.get_status = lambda body: 400 if "-1002" in body else 200
    with pytest.raises(SendError, match="400"):
        alert(service(f"{TELEGRAM}/-1002"))
    assert len(server.bodies) == 2


def test_short_form_distinguishes_a_failover_from_an_all_clear() -> None:
    formatter, all_clear = MessageFormatter(pb.Contact(language="en")), incident(event("GroupRunning", NOON))
    all_clear.grade, all_clear.over = "Critical", True
    messages = [formatter.incident_message([item], "k1", NOON) for item in (incident(*failover()), all_clear)]
    assert [shorten(message, "en").subject for message in messages] == [
        "[Warning] factory/web: FailoverStarted, GroupRunning",
        "[OK] factory/web: GroupRunning",
    ]
