"""The channel for SMS, chat and other services, which uses the Apprise library."""

import html
import logging
import re
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

from hasys.manager.ca_bundle import accept_older_certificates, system_ca_bundle
from hasys.manager.notifications.channels.common import CONTENT_STATUSES, ContentRejected, SendError, format_response
from hasys.manager.notifications.message_format import Message
from hasys.manager.v1 import manager_pb2 as pb
from hasys.model.coded_messages import msg
from hasys.model.errors import Refused
from hasys.portable.files import temporary_path

logger = logging.getLogger("apprise")
logger.setLevel(logging.INFO)
logger.propagate = False  # the web interface shows each response
_MIN_FULL_TEXT_LIMIT = 1000
"""A service whose length limit is lower than this gets the brief text."""
_LOGGED_STATUS = re.compile(r"error=(\d{3})\b")


def send(contact: pb.Contact, message: Message) -> str:
    service = _create_apprise_plugin(contact.service.url.value)
    accept_older_certificates()
    use_brief = service.body_maxlen < _MIN_FULL_TEXT_LIMIT
    title, body = ("", message.brief) if use_brief else (message.subject, message.text)
    capture = _ThreadLogCapture()
    logger.addHandler(capture)
    try:
        with _requests_verify_argument(contact) as verify:
            if service.verify_certificate:  # the services of Apprise pass this attribute on to requests
                service.verify_certificate = verify
            sent = service.notify(
                **_escape(service, title, body),
                notify_type={"Critical": "failure", "Warning": "warning"}.get(message.severity, "info"),
                overflow="truncate",
            )
    finally:
        logger.removeHandler(capture)
    response = format_response(" ".join(capture.lines))
    if not sent:
        statuses = {int(status) for line in capture.lines for status in _LOGGED_STATUS.findall(line)}
        has_reached_someone = any(line.startswith("Sent") for line in capture.lines)
        if statuses.intersection(CONTENT_STATUSES) and not has_reached_someone:
            raise ContentRejected(response)
        raise SendError(
            response or msg("delivery.service_rejected", "{service} rejected the message", service=service.service_name)
        )
    return response or msg("delivery.service_accepted", "{service} accepted the message", service=service.service_name)


def _escape(service: Any, title: str, body: str) -> dict[str, str]:
    """Return the arguments with which a service that parses markup shows a plain text unchanged.

    Apprise's own conversion is of limited use: for Telegram's HTML it drops the text between angle brackets, and for
    the Markdown of other chats it puts backslashes into commands and links.
    """
    is_telegram = service.service_name == "Telegram"
    if service.resolve_format(None) != "html":
        return {"title": title, "body": body, **({"body_format": "text"} if is_telegram else {})}
    body = html.escape(body, quote=False)
    return {
        "title": title if service.title_maxlen > 0 else html.escape(title, quote=False),  # It becomes part of the body.
        "body": body if is_telegram else body.replace("\n", "<br/>"),
    }


@contextmanager
def _requests_verify_argument(contact: pb.Contact) -> Iterator[str | bool]:
    """Provide the ``verify`` argument of requests, which takes a CA only as a file."""
    if not contact.authority:
        yield system_ca_bundle()
        return
    with temporary_path(contact.authority) as path:
        yield path


class _ThreadLogCapture(logging.Handler):
    """Captures the log records of the current thread, because Apprise reports a server's response only in its log.

    Other threads send messages at the same time.
    """

    def __init__(self) -> None:
        super().__init__(logging.INFO)
        self.lines: list[str] = []
        self._thread_id = threading.get_ident()

    def emit(self, record: logging.LogRecord) -> None:
        if record.thread == self._thread_id:
            self.lines.append(record.getMessage())


def service_name(url: str) -> str:
    """Return the name of the URL's service, the only part that may be shown. Raises ``Refused`` if it is unknown."""
    return str(_create_apprise_plugin(url).service_name)


def check_phone_numbers(url: str) -> None:
    """Raise ``Refused`` if Apprise would make a national number international by merely adding a plus sign."""
    plugin = _create_apprise_plugin(url)
    if match := re.search(
        r"'\+(0\d+)'", repr([getattr(plugin, name, None) for name in ("targets", "phone", "source")])
    ):
        raise Refused(
            msg(
                "contact.phone_without_country",
                "url: the phone number {number} needs its country code; in Korea, 010-1234-5678 is +82 10 1234 5678",
                number=match[1],
            )
        )


def _create_apprise_plugin(url: str) -> Any:
    """Create the Apprise plugin for a URL. Raises ``Refused`` if the service is unknown or the URL names a file."""
    import apprise  # the import takes half a second, so it is deferred until a contact needs it

    asset = apprise.AppriseAsset(app_id="hasys", app_desc="hasys", http_redirects=False, async_mode=False)
    plugin = apprise.Apprise.instantiate(url, asset=asset)
    if plugin is None:
        raise Refused(
            msg(
                "contact.service_unknown",
                "url: Apprise does not support this service; see https://appriseit.com/services",
            )
        )
    if any(isinstance(value, apprise.AppriseAttachment) and len(value) for value in vars(plugin).values()):
        raise Refused(
            msg(
                "contact.url_names_file",
                "url: must not refer to a file, because the web manager never sends local files",
            )
        )
    plugin.redirects = False  # even if the URL enables them
    return plugin
