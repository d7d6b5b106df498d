"""Tests of the HTTP template and the command, against a gateway on loopback and real programs."""

import base64
import hmac
import json
import os
import re
import threading
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field, replace
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path
from typing import Any
from urllib.parse import parse_qs, urlsplit
from xml.etree import ElementTree

import pytest

from hasys.manager.database import Database
from hasys.manager.notifications.channels import SendError, command, send
from hasys.manager.notifications.contacts import check_contact, keep_unchanged_secrets, without_secrets
from hasys.manager.notifications.dispatcher import send_in_thread
from hasys.manager.notifications.message_format import Message
from hasys.manager.v1 import manager_pb2 as pb
from hasys.model.errors import Refused
from tests import ROOT
from tests.proofs import proves
from tests.support.manager.notifications.event_builders import event
from tests.support.manager.notifications.harness import NotificationHarness
from tests.support.messages import pattern

pytestmark = proves("F7")
SECRET = 'sword/fish+"&='
AWKWARD = '고객 똠 "DB" C:\\new &to=1 100% <b> $(echo x) `echo y` {{secret}}\nX-Extra: 1'
MESSAGE = Message("k1", 0.0, "Critical", AWKWARD, AWKWARD, AWKWARD)


@pytest.fixture
def anyio_backend() -> str:
    return "asyncio"


@dataclass
class Request:
    path: str
    headers: dict[str, str]
    body: bytes


@dataclass
class Gateway:
    url: str = ""
    requests: list[Request] = field(default_factory=list)
    respond: Callable[[Request], bytes] = lambda request: b"ok"

    def contact(self, path: str = "/send", **fields: Any) -> pb.Contact:
        defaults = {"method": "POST", "format": "json", "charset": "utf-8", "url": self.url + path}
        template = pb.HttpTemplate(**(defaults | fields), secret=pb.Secret(value=SECRET))
        contact = pb.Contact(id="sms", name="SMS", language="en", http=template)
        check_contact(contact)
        return contact


@pytest.fixture
def gateway() -> Iterator[Gateway]:
    result = Gateway()

    class Handler(BaseHTTPRequestHandler):
        def do_POST(self) -> None:
            body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
            result.requests.append(request := Request(self.path, dict(self.headers.items()), body))
            self.send_response(200)
            self.end_headers()
            self.wfile.write(result.respond(request))

        def do_GET(self) -> None:
            self.do_POST()

    with HTTPServer(("127.0.0.1", 0), Handler) as server:
        result.url = f"http://127.0.0.1:{server.server_port}"
        threading.Thread(target=server.serve_forever, args=(0.005,), daemon=True).start()
        yield result
        server.shutdown()


@pytest.mark.parametrize(("charset", "codec"), [("utf-8", "utf-8"), ("euc-kr", "cp949")])
def test_event_text_arrives_unchanged_in_every_format(gateway: Gateway, charset: str, codec: str) -> None:
    def sent(path: str = "/", **fields: str) -> Request:
        send(gateway.contact(path, charset=charset, **fields), MESSAGE)
        return gateway.requests[-1]

    assert json.loads(sent(body='{"a":{"m":"{{ text }}"}}').body.decode(codec)) == {"a": {"m": AWKWARD}}
    assert ElementTree.fromstring(sent(format="xml", body="<m>{{text}}</m>").body.decode(codec)).text == AWKWARD
    expected = {"key": [SECRET], "m": [f"장애 {AWKWARD}"]}
    form = sent(format="form", body="key={{secret}}\nm=장애 {{text}}")
    assert parse_qs(form.body.decode("ascii"), encoding=codec) == expected
    assert form.headers["Content-Type"] == f"application/x-www-form-urlencoded; charset={charset}"
    query = sent("/?key={{secret}}&m=장애 {{text}}", method="GET", headers="Title: {{text}}")
    assert parse_qs(urlsplit(query.path).query, encoding=codec) == expected
    assert "X-Extra" not in query.headers


def test_characters_that_xml_forbids_are_replaced(gateway: Gateway) -> None:
    send(gateway.contact(format="xml", body="<m>{{text}}</m>"), replace(MESSAGE, text="\x1b[31ma\x00\tb\n\uffff"))
    assert ElementTree.fromstring(gateway.requests[-1].body).text == "?[31ma?\tb\n?"


def test_limits_count_bytes_and_keep_characters_whole(gateway: Gateway) -> None:
    message = replace(MESSAGE, subject="🔥!" + "장" * 99, text="애" * 2000)
    send(gateway.contact(body='["{{sms}}", "{{lms}}", "{{text:20}}"]'), message)
    sms, lms, text = json.loads(gateway.requests[0].body)
    assert (sms, text) == ("?!" + "장" * 42 + "...", "애" * 5 + "...")
    assert len(lms.encode("euc-kr")) == 1999


@pytest.mark.parametrize("code", ["-1", "10", '"-101"'])
def test_status_200_with_an_error_code_is_a_failure(gateway: Gateway, code: str) -> None:
    contact = gateway.contact(success="result_code: 1")
    gateway.respond = lambda _: f'{{"result_code":{code},"message":"\\uc794\\uc561"}}'.encode()
    with pytest.raises(SendError, match="잔액"):
        send(contact, MESSAGE)
    gateway.respond = lambda _: json.dumps({"padding": "x" * 9000, "result_code": "1"}).encode()
    assert send(contact, MESSAGE).startswith("200")


@pytest.mark.parametrize("body_format", ["json", "form", "xml", "text"])
def test_secret_is_not_shown_even_if_the_gateway_repeats_it(gateway: Gateway, body_format: str) -> None:
    gateway.respond = lambda request: request.body
    contact = gateway.contact(format=body_format, body='"{{secret}} {{secret:5}}"')
    response = send(contact, MESSAGE)
    assert "***" in response
    assert "sword" not in response + str(without_secrets(contact))


@pytest.mark.parametrize("name", ["url", "headers", "body"])
def test_changed_request_needs_the_secret_again(gateway: Gateway, name: str) -> None:
    stored = gateway.contact()
    with_new_number, changed = without_secrets(stored), without_secrets(stored)
    with_new_number.http.recipients.append("0101")
    keep_unchanged_secrets(with_new_number, stored)
    assert with_new_number.http.secret.value == SECRET
    setattr(changed.http, name, "{{secret}}")
    with pytest.raises(Refused, match=pattern("contact.secret_for_other_server")):
        keep_unchanged_secrets(changed, stored)


@pytest.mark.parametrize(
    ("fields", "code"),
    [
        ({"body": '{"m": {{text}} }'}, "body_not_json"),
        ({"body": "{{" + " " * 3900}, "body_not_json"),
        ({"body": '"{{txet}}"'}, "placeholder_unknown"),
        ({"body": '"{{ sender }}"'}, "value_required"),
        ({"body": '"{{recipient}}"'}, "value_required"),
        ({"body": '"{{sender:11}}"'}, "value_required"),
        ({"recipients": ["0101"]}, "recipient_unused"),
        ({"url": "http://{{group}}/"}, "placeholder_in_host"),
        ({"method": "GET", "body": "{}"}, "body_with_get"),
        ({"headers": "no colon"}, "header_invalid"),
        ({"headers": "Authorization: Bearer abc"}, "header_has_secret"),
        ({"charset": "latin-1"}, "choice_invalid"),
    ],
)
def test_invalid_template_is_refused(gateway: Gateway, fields: dict[str, Any], code: str) -> None:
    with pytest.raises(Refused, match=pattern(f"contact.{code}")):
        gateway.contact(**fields)


def test_deeply_nested_body_is_refused(gateway: Gateway) -> None:
    with pytest.raises(Refused):  # The reason depends on the recursion limit of the Python version.
        gateway.contact(body="[" * 3900)


def test_recipient_may_have_a_length_limit(gateway: Gateway) -> None:
    send(gateway.contact("/sms?to={{recipient:4}}", recipients=["010123"]), MESSAGE)
    assert [request.path for request in gateway.requests] == ["/sms?to=0101"]


def test_percent_sign_of_the_template_is_encoded_unless_it_begins_an_escape(gateway: Gateway) -> None:
    send(gateway.contact("/sms?a=100% b%20c", format="form", body="text=100% b%20c"), MESSAGE)
    (request,) = gateway.requests
    assert (request.path, request.body) == ("/sms?a=100%25%20b%20c", b"text=100%25%20b%20c")


def test_signatures_can_be_verified(gateway: Gateway) -> None:
    for scheme in ("basic", "ncloud", "solapi"):
        send(gateway.contact("/v2/ncp:sms:kr/messages?a=1", authentication=scheme, user="kim"), MESSAGE)
    basic, ncloud, solapi = (request.headers for request in gateway.requests)
    assert base64.b64decode(basic["Authorization"].removeprefix("Basic ")).decode() == f"kim:{SECRET}"
    signed = f"POST {gateway.requests[1].path}\n{ncloud['x-ncp-apigw-timestamp']}\nkim".encode()
    assert base64.b64decode(ncloud["x-ncp-apigw-signature-v2"]) == hmac.digest(SECRET.encode(), signed, "sha256")
    parts = dict(re.findall(r"(\w+)=([^,]+)", solapi["Authorization"]))
    assert parts["signature"] == hmac.digest(SECRET.encode(), (parts["date"] + parts["salt"]).encode(), "sha256").hex()


def test_each_preset_of_the_page_is_a_valid_template(gateway: Gateway) -> None:
    for preset in json.loads((ROOT / "web/src/pages/notifications/gatewayPresets.json").read_bytes()).values():
        path, _ = urlsplit(preset.pop("url")).path, preset.pop("success")
        send(gateway.contact(path, **preset, user="kim", sender="021234567", recipients=["01012345678"]), MESSAGE)
        assert b"01012345678" in gateway.requests[-1].body


@pytest.mark.anyio
async def test_wrong_number_neither_repeats_nor_hides_the_alerts_of_others(
    gateway: Gateway, database: Database, tmp_path: Path
) -> None:
    gateway.respond = lambda request: b"ok" if request.path == "/0102" else b"no such number"
    harness = NotificationHarness(database, tmp_path)
    await harness.start()
    harness.dispatcher._send = send_in_thread
    contact = gateway.contact(
        "/{{recipient}}", format="text", body="{{group}}", recipients=["0101", "0102"], success="ok"
    )
    harness.dispatcher.store.put_contact(contact)
    harness.dispatcher.store.put_rule(pb.Rule(id="r", contacts=["sms"], grade="Warning"))
    for group in ("web", "db"):
        await harness.publish(event("GroupFailed", harness.now, group=group))
        await harness.advance(60)
    assert [request.body for request in gateway.requests if request.path == "/0102"] == [b"web", b"db"]
    assert "0101" in harness.dispatcher.contact_errors["sms"]


@pytest.fixture
def program(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    (directory := tmp_path / "programs").mkdir(mode=0o755)
    monkeypatch.setattr(command, "PROGRAM_DIRECTORY", directory)
    monkeypatch.setattr(command, "TRUSTED_UID", os.geteuid())
    (directory / "sms").touch(mode=0o755)
    return directory / "sms"


def _command_contact(name: str = "sms", *recipients: str) -> pb.Contact:
    channel = pb.AlertCommand(program=name, recipients=recipients, secret=pb.Secret(value=SECRET))
    return pb.Contact(name="SMS", language="en", command=channel)


def test_program_gets_the_text_unchanged_and_nothing_else(
    program: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("PGPASSWORD", "of the manager")
    program.write_text(f'#!/bin/sh\nprintf %s "$*$PGPASSWORD$HASYS_TEXT" >{tmp_path}/$HASYS_RECIPIENT\n')
    send(_command_contact("sms", "010-1", "kim"), replace(MESSAGE, subject="\0" + "장" * 99_000))
    assert [(tmp_path / name).read_text("utf-8") for name in ("010-1", "kim")] == [AWKWARD] * 2


def test_program_that_fails_or_hangs_is_reported(program: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    program.write_text('#!/bin/sh\necho "bad key $HASYS_SECRET" >&2; exit 3\n')
    with pytest.raises(SendError, match=r"3: bad key \*\*\*$"):
        send(_command_contact(), MESSAGE)
    program.write_bytes(b"#!/bin/sh\r\nexit 0\r\n")
    with pytest.raises(SendError, match=pattern("delivery.interpreter_missing")):
        send(_command_contact(), MESSAGE)
    program.write_text("#!/bin/sh\nsleep 60\n")
    monkeypatch.setattr(command, "TIMEOUT_SECONDS", 0.05)
    with pytest.raises(SendError, match=pattern("adoption.command_timeout")):
        send(_command_contact(), MESSAGE)


def test_only_protected_files_of_the_directory_run(program: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def assert_refused(contact: pb.Contact, code: str) -> None:
        with pytest.raises(Refused, match=pattern(code)):
            check_contact(contact)
        with pytest.raises(SendError, match=pattern(code)):
            send(contact, MESSAGE)

    for name in (str(program), "../programs/sms", "sms -x", ""):
        assert_refused(_command_contact(name), "contact.program_missing")
    for recipient in ("-x", "a b", "a;b", "a'b", "a/b", "a\n"):
        assert_refused(_command_contact("sms", recipient), "contact.recipients_invalid")
    program.with_name("link").symlink_to(program)
    assert_refused(_command_contact("link"), "contact.program_unsafe")
    for path in (program, program.parent):
        path.chmod(0o775)
        assert_refused(_command_contact(), "contact.program_unsafe")
        path.chmod(0o755)
    check_contact(_command_contact())
    monkeypatch.setattr(command, "TRUSTED_UID", os.geteuid() + 1)
    assert_refused(_command_contact(), "contact.program_unsafe")
