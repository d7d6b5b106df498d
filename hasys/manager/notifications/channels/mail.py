"""The mail channel, which sends messages through SMTP."""

import base64
import re
import smtplib
import socket
import ssl
from datetime import UTC, datetime
from email.header import Header
from email.headerregistry import Address
from email.message import EmailMessage
from email.policy import SMTP
from email.utils import format_datetime, getaddresses

from hasys.manager.notifications.channels.common import (
    TIMEOUT_SECONDS,
    ContentRejected,
    PartialSendError,
    SendError,
    create_tls_context,
    format_response,
)
from hasys.manager.notifications.message_format import Message
from hasys.manager.v1 import manager_pb2 as pb
from hasys.model.coded_messages import msg

DEFAULT_PORTS = {"starttls": 587, "tls": 465, "none": 25}
_PLAIN_TEXT_REASONS = ("WRONG_VERSION_NUMBER", "RECORD_LAYER_FAILURE")
"""The errors of different OpenSSL versions for a server that answers the TLS handshake in plain text."""
_MICROSOFT_LOGIN_CODES = re.compile(r"5\d\d\s5\.7\.(30|139)\b")
_TOO_LARGE = 552


class _RecordingSmtp(smtplib.SMTP):
    """An SMTP client that records the server's response to the DATA command."""

    data_response = b""

    def data(self, msg: object) -> tuple[int, bytes]:
        code, self.data_response = super().data(msg)  # type: ignore[arg-type]
        return code, self.data_response


class _RecordingSmtpSsl(_RecordingSmtp, smtplib.SMTP_SSL):
    """A recording SMTP client that uses implicit TLS."""


def send(contact: pb.Contact, message: Message) -> str:
    """Send a mail to all recipients at once and return the server's response.

    Raises ``PartialSendError`` if the server defers some recipients, for example by greylisting. A permanent rejection
    of some recipients is part of the response.
    """
    channel = contact.mail
    recipients = [
        recipient.addr_spec
        for recipient in _parse_addresses(channel.recipients)
        if recipient.addr_spec not in message.finished_recipients
    ]
    if not recipients:
        return msg("delivery.recipients_removed", "the remaining recipients were removed from the contact")
    port = channel.port or DEFAULT_PORTS[channel.security]
    local_host = socket.gethostname()
    local_host = local_host if local_host and local_host.isascii() else "localhost"
    context = None if channel.security == "none" else create_tls_context(contact.authority)
    try:
        if channel.security == "tls":
            server: _RecordingSmtp = _RecordingSmtpSsl(
                channel.server, port, local_host, timeout=TIMEOUT_SECONDS, context=context
            )
        else:
            server = _RecordingSmtp(channel.server, port, local_host, timeout=TIMEOUT_SECONDS)
        with server:
            if channel.security == "starttls":
                _start_tls(server, context)
            if channel.user:
                _login(server, channel.user, channel.password.value)
            refused = server.send_message(build_email(contact, message), to_addrs=recipients)
    except smtplib.SMTPRecipientsRefused as error:
        raise SendError("; ".join(_format_rejections(error.recipients))) from None
    except smtplib.SMTPResponseException as error:
        raise _convert_rejection(error) from None
    except ssl.SSLError as error:
        if channel.security != "tls" or error.reason not in _PLAIN_TEXT_REASONS:
            raise
        raise SendError(
            msg("delivery.no_implicit_tls", t"port {port} does not start with TLS; choose STARTTLS")
        ) from None
    except smtplib.SMTPException as error:
        if isinstance(error.__context__, TimeoutError):
            raise SendError(
                msg(
                    "delivery.mail_server_silent",
                    "the mail server did not respond in time; check the port, and choose TLS if it is 465",
                )
            ) from None
        raise SendError(format_response(str(error))) from None
    response = "; ".join((format_response(server.data_response), *_format_rejections(refused)))
    if deferred := {address for address, (code, _) in refused.items() if 400 <= code < 500}:
        raise PartialSendError(response, message.finished_recipients | (set(recipients) - deferred))
    return response


def _convert_rejection(error: smtplib.SMTPResponseException) -> SendError:
    response = f"{error.smtp_code} {format_response(error.smtp_error)}"
    if _MICROSOFT_LOGIN_CODES.match(response):
        return SendError(
            msg(
                "delivery.microsoft_password_refused",
                "{output}; if Microsoft 365 no longer accepts a password for this account, add a contact with the "
                "service 'Email through Microsoft 365'",
                output=response,
            )
        )
    is_content = isinstance(error, smtplib.SMTPDataError) and error.smtp_code >= 500
    return ContentRejected(response) if is_content or error.smtp_code == _TOO_LARGE else SendError(response)


def _start_tls(server: smtplib.SMTP, context: ssl.SSLContext | None) -> None:
    try:
        server.starttls(context=context)
    except smtplib.SMTPNotSupportedError:
        raise SendError(
            msg(
                "delivery.no_starttls",
                "the mail server does not offer STARTTLS on this port; use another port, or choose no encryption",
            )
        ) from None


def _login(server: smtplib.SMTP, user: str, password: str) -> None:
    """Authenticate to the server. smtplib supports only ASCII, but AUTH PLAIN allows UTF-8 (RFC 4616)."""
    if user.isascii() and password.isascii():
        server.login(user, password)
        return
    server.ehlo_or_helo_if_needed()
    credentials = base64.b64encode(f"\0{user}\0{password}".encode()).decode()
    code, text = server.docmd("AUTH", f"PLAIN {credentials}")
    if code != 235:
        raise smtplib.SMTPAuthenticationError(code, text)


def build_email(contact: pb.Contact, message: Message) -> EmailMessage:
    """Build a plain-text mail. Its content cannot be interpreted as HTML, and every phone can display it."""
    mail = EmailMessage(policy=SMTP.clone(refold_source="none"))
    mail["From"] = _parse_addresses([contact.mail.sender])
    mail["To"] = _parse_addresses(contact.mail.recipients)
    if message.subject.isascii() and message.subject.isprintable():
        # Python would fold a subject of 70 to 77 characters before its first word, which adds a leading space.
        mail.set_raw("Subject", message.subject)
    else:
        # The default encoder drops a space at which it folds the line between two encoded words.
        mail.set_raw("Subject", Header(message.subject, "utf-8", header_name="Subject").encode())
    mail["Date"] = format_datetime(datetime.fromtimestamp(message.created, UTC))
    mail["Message-ID"] = f"<{message.id}@hasys.invalid>"
    mail["Auto-Submitted"] = "auto-generated"  # suppresses out-of-office replies
    if message.severity == "Critical":
        mail["Importance"] = "high"
    mail.set_content(message.text, cte="quoted-printable" if message.text.isascii() else "base64")
    return mail


def _parse_addresses(texts: object) -> tuple[Address, ...]:
    """Parse addresses such as ``Kim <kim@example.com>`` or ``kim@example.com``. Raises ``ValueError``."""
    pairs = getaddresses([str(text) for text in texts])  # type: ignore[attr-defined]
    return tuple(Address(name, addr_spec=address) for name, address in pairs)


def _format_rejections(refused: dict[str, tuple[int, bytes]]) -> list[str]:
    return [f"{address}: {code} {format_response(text)}" for address, (code, text) in refused.items()]
