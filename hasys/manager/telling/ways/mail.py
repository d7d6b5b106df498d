"""Mail by SMTP."""

from __future__ import annotations

import base64
import smtplib
import socket
from datetime import UTC, datetime
from email.headerregistry import Address
from email.message import EmailMessage
from email.policy import SMTP
from email.utils import format_datetime, getaddresses

from hasys.manager.telling.ways.answers import PATIENCE, NotSent, PartlySent, said, tls
from hasys.manager.telling.wording import Message
from hasys.manager.v1 import manager_pb2 as pb

PORTS = {"starttls": 587, "tls": 465, "none": 25}


class _Listening(smtplib.SMTP):
    """Keeps what the server says when it takes a message."""

    taken = b""

    def data(self, msg: object) -> tuple[int, bytes]:
        code, self.taken = super().data(msg)  # type: ignore[arg-type]
        return code, self.taken


class _ListeningTls(_Listening, smtplib.SMTP_SSL):
    """The same, with TLS from the first byte."""


def send(contact: pb.Contact, message: Message) -> str:
    """Send to all recipients at once. Raises ``PartlySent`` if the server defers some, for example by greylisting.

    A permanent rejection of some recipients is part of the answer.
    """
    way = contact.mail
    recipients = [one.addr_spec for one in _addresses(way.recipients) if one.addr_spec not in message.finished]
    if not recipients:
        return "the remaining recipients were removed from the contact"
    port = way.port or PORTS[way.security]
    here = socket.gethostname()
    here = here if here and here.isascii() else "localhost"
    context = None if way.security == "none" else tls(contact.authority)
    try:
        if way.security == "tls":
            server: _Listening = _ListeningTls(way.server, port, here, timeout=PATIENCE, context=context)
        else:
            server = _Listening(way.server, port, here, timeout=PATIENCE)
        with server:
            if way.security == "starttls":
                server.starttls(context=context)
            if way.user:
                _login(server, way.user, way.password.value)
            refused = server.send_message(written(contact, message), to_addrs=recipients)
    except smtplib.SMTPRecipientsRefused as error:
        raise NotSent("; ".join(_refusals(error.recipients))) from None
    except smtplib.SMTPResponseException as error:
        raise NotSent(f"{error.smtp_code} {said(error.smtp_error)}") from None
    except smtplib.SMTPException as error:
        raise NotSent(said(str(error))) from None
    answer = "; ".join((said(server.taken), *_refusals(refused)))
    if deferred := {address for address, (code, _) in refused.items() if 400 <= code < 500}:
        raise PartlySent(answer, message.finished | (set(recipients) - deferred))
    return answer


def _login(server: smtplib.SMTP, user: str, password: str) -> None:
    """smtplib knows only ASCII; AUTH PLAIN takes every letter (RFC 4616)."""
    if user.isascii() and password.isascii():
        server.login(user, password)
        return
    server.ehlo_or_helo_if_needed()
    both = base64.b64encode(f"\0{user}\0{password}".encode()).decode()
    code, text = server.docmd("AUTH", f"PLAIN {both}")
    if code != 235:
        raise smtplib.SMTPAuthenticationError(code, text)


def written(contact: pb.Contact, message: Message) -> EmailMessage:
    """Plain text: nothing in it can be taken for a page, and every phone shows it."""
    made = EmailMessage(policy=SMTP)
    made["From"] = _addresses([contact.mail.sender])
    made["To"] = _addresses(contact.mail.recipients)
    made["Subject"] = message.subject
    made["Date"] = format_datetime(datetime.fromtimestamp(message.created, UTC))
    made["Message-ID"] = f"<{message.id}@hasys.invalid>"
    made["Auto-Submitted"] = "auto-generated"  # so that nobody's holiday answers
    if message.grade == "Critical":
        made["Importance"] = "high"
    made.set_content(message.text, cte="quoted-printable" if message.text.isascii() else "base64")
    return made


def _addresses(texts: object) -> tuple[Address, ...]:
    """``Kim <kim@example.com>`` or the address alone. Raises ``ValueError``."""
    found = getaddresses([str(text) for text in texts])  # type: ignore[attr-defined]
    return tuple(Address(name, addr_spec=address) for name, address in found)


def _refusals(refused: dict[str, tuple[int, bytes]]) -> list[str]:
    return [f"{address}: {code} {said(text)}" for address, (code, text) in refused.items()]
