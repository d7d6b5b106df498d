"""Validate contacts and protect their secrets. A secret leaves the manager only for the server that it belongs to."""

import base64
import json
from collections.abc import Iterable, Iterator
from email.headerregistry import Address
from email.utils import getaddresses
from pathlib import Path

from cryptography.fernet import Fernet, InvalidToken
from google.protobuf.message import Message

from hasys.manager.notifications.channels import apprise_channel, chat_webhook, command, http_request, http_template
from hasys.manager.notifications.channels.common import SendError, create_tls_context
from hasys.manager.v1 import manager_pb2 as pb
from hasys.model.coded_messages import msg
from hasys.model.errors import Refused
from hasys.model.weekly_hours import check_time_zone, parse_time_of_day
from hasys.util.files import create_and_sync_file

MAX_NAME_LENGTH, _MAX_RECIPIENTS, _MAX_ADDRESS_LENGTH = 64, 50, 2000
"""The limits for a contact's name, for the recipients of a mail, and for each mail address."""


# ------------------------------------------------------------ secrets
def secret_fields(contact: pb.Contact) -> Iterator[tuple[str, pb.Secret]]:
    """Yield the field name and the value of each secret of the contact's channel."""
    kind = contact.WhichOneof("way")
    channel: Message | None = getattr(contact, kind) if kind else None
    for field in channel.DESCRIPTOR.fields if channel is not None else ():
        if field.message_type is pb.Secret.DESCRIPTOR:
            yield field.name, getattr(channel, field.name)


def without_secrets(contact: pb.Contact) -> pb.Contact:
    """Return a copy of the contact for the browser, which shows only whether each secret is set."""
    masked = pb.Contact()
    masked.CopyFrom(contact)
    for _, secret in secret_fields(masked):
        secret.known, secret.value = bool(secret.value), ""
    return masked


def keep_unchanged_secrets(new: pb.Contact, old: pb.Contact | None) -> None:
    """Copy the stored secrets that the browser left unchanged from ``old`` into ``new``.

    Raises ``Refused`` if such a secret is not stored, or if it would be sent to another server.
    """
    same_channel = old is not None and old.WhichOneof("way") == new.WhichOneof("way")
    stored = dict(secret_fields(old)) if old is not None and same_channel else {}
    is_redirected = (
        old is None
        or any(name == "url" and secret.value for name, secret in secret_fields(new))
        or _secret_destination_settings(new) != _secret_destination_settings(old)
    )
    for name, secret in secret_fields(new):
        if secret.known and not secret.value:
            if name not in stored or not stored[name].value:
                raise Refused(
                    msg("contact.secret_missing", "{field}: required, because no value is stored", field=name)
                )
            if is_redirected:
                raise Refused(
                    msg(
                        "contact.secret_for_other_server",
                        "{field}: enter it again, because the stored value is for another server or request",
                        field=name,
                    )
                )
            secret.value = stored[name].value
        secret.known = False


def _secret_destination_settings(contact: pb.Contact) -> tuple[object, ...]:
    """Return the settings that determine which server receives the secrets and how the connection is protected."""
    channel = getattr(contact, contact.WhichOneof("way") or "")
    # A changed template could put the secret into the text of an SMS.
    names = ("server", "port", "security", "program", "headers", "body", "format", "charset", "authentication")
    return (*(getattr(channel, name, None) for name in names), contact.http.url, contact.authority)


class SecretCipher:
    """Encrypts the secrets of contacts and users, so that a copy of the database alone does not reveal them."""

    def __init__(self, path: Path) -> None:
        """Load the key from ``path``. The key is created on the first start."""
        if not path.exists():
            create_and_sync_file(path, Fernet.generate_key())
        try:
            key = path.read_bytes().replace(b"+", b"-").replace(b"/", b"_")  # Python is dropping these equivalents.
            base64.b64decode(key, b"-_")  # From Python 3.15 on, Fernet accepts a key that has lost its end.
            self._key = Fernet(key)
        except ValueError:
            raise Refused(
                msg(
                    "manager_database.key_damaged",
                    t"{path} is damaged; restore it from a backup, or remove it and enter the secrets of the contacts "
                    t"and the second factors again",
                )
            ) from None

    def encrypt(self, text: str) -> str:
        return self._key.encrypt(text.encode()).decode()

    def decrypt(self, ciphertext: str) -> str | None:
        """Return the plain text, or None if it was encrypted with another key."""
        try:
            return self._key.decrypt(ciphertext.encode()).decode()
        except InvalidToken:
            return None

    def encrypt_secrets(self, contact: pb.Contact) -> str:
        return self.encrypt(json.dumps({name: secret.value for name, secret in secret_fields(contact)}))

    def decrypt_secrets(self, contact: pb.Contact, ciphertext: str) -> None:
        """Decrypt the secrets into the contact.

        If they were encrypted with another key, they stay empty, and the error appears when the contact is used.
        """
        if (text := self.decrypt(ciphertext)) is None:
            return
        values = json.loads(text)
        for name, secret in secret_fields(contact):
            secret.value, secret.known = values.get(name, ""), False


# ------------------------------------------------------------ validation
def check_contact(contact: pb.Contact) -> None:
    """Validate a contact, and fill in the displayable parts of its secret URLs. Raises ``Refused``."""
    if not contact.name.strip() or len(contact.name) > MAX_NAME_LENGTH or not contact.name.isprintable():
        raise Refused(
            msg("contact.name_invalid", "name: must be one line of 1 to {limit} characters", limit=MAX_NAME_LENGTH)
        )
    if contact.language not in ("ko", "en"):
        raise Refused(msg("contact.language_invalid", "language: must be ko or en"))
    check_time_zone(contact.time_zone)
    if contact.daily:
        parse_time_of_day(contact.daily)
    if contact.page:
        http_request.check_url(contact.page)
    _check_authority(contact.authority)
    match contact.WhichOneof("way"):
        case "mail":
            _check_mail(contact.mail)
        case "service":
            _check_service(contact.service, is_off=contact.off)
        case "webhook":
            http_request.check_url(contact.webhook.url.value)
            contact.webhook.host = http_request.url_origin(contact.webhook.url.value)
        case "heartbeat":
            http_request.check_url(contact.heartbeat.url.value)
            contact.heartbeat.host = http_request.url_origin(contact.heartbeat.url.value)
        case "syslog":
            _check_server(contact.syslog.server, contact.syslog.port)
            if contact.syslog.protocol not in ("udp", "tcp", "tls"):
                raise Refused(msg("contact.protocol_invalid", "protocol: must be udp, tcp or tls"))
        case "trap":
            _check_server(contact.trap.server, contact.trap.port)
        case "http":
            http_template.check_template(contact)
        case "command":
            if not contact.off:  # A contact whose program was removed can still be disabled.
                command.check_command(contact.command)
        case _:
            raise Refused(
                msg(
                    "contact.channel_missing",
                    "way: choose a channel: mail, service, http, command, webhook, syslog, trap or heartbeat",
                )
            )


def _check_service(service: pb.Service, *, is_off: bool) -> None:
    if chat := chat_webhook.find_service(service.url.value):
        service.name = chat.name
        return
    service.name = apprise_channel.service_name(service.url.value)
    if not is_off:  # An earlier version may have stored such a number, and that contact can still be disabled.
        apprise_channel.check_phone_numbers(service.url.value)


def _check_authority(pem: str) -> None:
    if pem:
        try:
            create_tls_context(pem)
        except SendError as error:
            raise Refused(str(error)) from None


def check_mail_server(server: pb.Contact) -> None:
    """Validate the settings of a contact that describe its mail server. Raises ``Refused``."""
    _check_authority(server.authority)
    _check_mail_server(server.mail)


def use_mail_server(contact: pb.Contact, server: pb.Contact) -> None:
    """Copy the shared mail server into a contact. Senders, including older notifiers, then need only the contact."""
    recipients = list(contact.mail.recipients)
    contact.mail.CopyFrom(server.mail)
    contact.mail.recipients[:], contact.mail.shared, contact.authority = recipients, True, server.authority


def _check_mail_server(mail: pb.Mail) -> None:
    _check_server(mail.server, mail.port)
    if mail.security not in ("starttls", "tls", "none"):
        raise Refused(msg("contact.security_invalid", "security: must be starttls, tls or none"))
    if mail.security == "none" and mail.user:
        raise Refused(
            msg("contact.password_without_tls", "security: the password would be sent unencrypted; use starttls or tls")
        )
    _check_addresses("sender", [mail.sender])


def _check_mail(mail: pb.Mail) -> None:
    if not 1 <= len(mail.recipients) <= _MAX_RECIPIENTS:
        raise Refused(
            msg("contact.recipient_count", "recipients: specify 1 to {limit} addresses", limit=_MAX_RECIPIENTS)
        )
    _check_addresses("recipients", mail.recipients)
    _check_mail_server(mail)


def _check_addresses(field: str, addresses: Iterable[str]) -> None:
    for text in addresses:
        if not _is_mail_address(text):
            raise Refused(
                msg(
                    "contact.address_invalid",
                    "{field}: {text!r} is not a valid email address; use NAME@HOST or Kim <NAME@HOST>",
                    field=field,
                    text=text[:80],
                )
            )


def _is_mail_address(text: str) -> bool:
    parsed = getaddresses([text])
    if len(parsed) != 1 or not text.isprintable() or len(text) > _MAX_ADDRESS_LENGTH:
        return False
    try:
        return bool(Address(parsed[0][0], addr_spec=parsed[0][1]).domain)
    except ValueError, IndexError:
        return False


def _check_server(server: str, port: int) -> None:
    if not server or not server.isprintable() or any(character in server for character in " /@") or len(server) > 253:
        raise Refused(msg("contact.server_invalid", "server: must be only a host name or an IP address"))
    if port > 65535:
        raise Refused(msg("contact.port_invalid", "port: must be 1 to 65535, or 0 for the default port"))
