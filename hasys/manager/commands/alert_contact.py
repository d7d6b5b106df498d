"""Build and test the email contact of ``hasys manager alerts``."""

import os
import secrets
import sys
import time
from collections.abc import Sequence
from pathlib import Path
from urllib.parse import urlsplit

import click

from hasys.cli.output_translation import is_korean_selected, translate
from hasys.manager.notifications.channels import SendError, send
from hasys.manager.notifications.channels.mail import DEFAULT_PORTS
from hasys.manager.notifications.contacts import MAX_NAME_LENGTH, check_contact
from hasys.manager.notifications.message_format import MessageFormatter
from hasys.manager.v1 import manager_pb2 as pb
from hasys.model.coded_messages import msg
from hasys.model.errors import Refused
from hasys.model.manager_protection import format_endpoint
from hasys.model.weekly_hours import check_time_zone
from hasys.util.files import read_text


def build_contact(
    recipients: Sequence[str], server: str, user: str, security: str | None, ca: Path | None, sender: str
) -> pb.Contact:
    """Return a contact in the language and time zone of this machine. Without ``server``, it uses the shared one."""
    contact = pb.Contact(
        name=recipients[0][:MAX_NAME_LENGTH],
        language="ko" if is_korean_selected(sys.stdout, os.environ) else "en",
        time_zone=_local_time_zone(),
        mail=pb.Mail(recipients=recipients, shared=not server),
    )
    if server:
        mail = contact.mail
        mail.server, mail.port = _parse_server(server)
        mail.security = security or ("tls" if mail.port == DEFAULT_PORTS["tls"] else "starttls")
        mail.user, mail.sender = user, sender or (user if "@" in user else recipients[0])
        contact.authority = read_text(ca, may_be_pipe=True) if ca else ""
        check_contact(contact)
        mail.password.value = _read_password(user) if user else ""
    return contact


def send_test(contact: pb.Contact) -> None:
    """Raise ``Refused`` unless the mail server accepts a test message."""
    mail = contact.mail
    try:
        send(contact, MessageFormatter(contact).test_message(secrets.token_hex(16), time.time()))
    except SendError as error:
        server = format_endpoint(mail.server, mail.port or DEFAULT_PORTS[mail.security])
        text = msg(
            "alert_setup.test_failed", t"nothing was changed, because the test message through {server} failed: {error}"
        )
        if mail.security == "starttls" and not mail.user:
            text += "; " + msg("alert_setup.plain_relay", "for a relay without encryption, add --smtp-security none")
        raise Refused(text) from None


def _parse_server(text: str) -> tuple[str, int]:
    try:
        parts = urlsplit(f"//{text}")
        if parts.hostname and parts.netloc == text and parts.username is None:
            return parts.hostname, parts.port or 0
    except ValueError:
        pass
    raise click.BadParameter(
        msg("alert_setup.invalid_server", "expected HOST or HOST:PORT, such as mail.example.com:587"),
        param_hint="--smtp",
    )


def _read_password(user: str) -> str:
    if not sys.stdin.isatty():
        return sys.stdin.readline().rstrip("\r\n")
    question = msg("alert_setup.ask_password", t"Password of {user} at the mail server")
    return str(click.prompt(translate(question), hide_input=True))


def _local_time_zone() -> str:
    name = str(Path("/etc/localtime").resolve()).partition("/zoneinfo/")[2]
    try:
        check_time_zone(name)
    except Refused:
        return ""
    return name
