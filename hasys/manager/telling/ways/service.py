"""SMS, chat and others, by Apprise."""

from __future__ import annotations

import logging
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

from hasys.manager.telling.ways.answers import NotSent, said
from hasys.manager.telling.wording import Message
from hasys.manager.trust import system_authorities
from hasys.manager.v1 import manager_pb2 as pb
from hasys.model.errors import Refused
from hasys.syscalls import memfd_create

logger = logging.getLogger("apprise")
logger.setLevel(logging.INFO)
logger.propagate = False  # each answer is told on the page
_SHORT = 1000
"""A service that takes fewer characters gets the brief text."""


def send(contact: pb.Contact, message: Message) -> str:
    service = _service(contact.service.url.value)
    short = service.body_maxlen < _SHORT
    log = _Log()
    logger.addHandler(log)
    try:
        with _authorities(contact) as verify:
            if service.verify_certificate:  # the services of Apprise pass this attribute on to requests
                service.verify_certificate = verify
            sent = service.notify(
                body=message.brief if short else message.text,
                title="" if short else message.subject,
                notify_type={"Critical": "failure", "Warning": "warning"}.get(message.grade, "info"),
                overflow="truncate",
            )
    finally:
        logger.removeHandler(log)
    answer = said(" ".join(log.lines))
    if not sent:
        raise NotSent(answer or f"{service.service_name} did not take it")
    return answer or f"{service.service_name} took it"


@contextmanager
def _authorities(contact: pb.Contact) -> Iterator[str | bool]:
    """Provide the ``verify`` argument of requests, which takes a CA only as a file."""
    if not contact.authority:
        yield system_authorities()
        return
    with open(memfd_create("authority"), "w", encoding="utf-8") as file:  # a full disk must not block an alert
        file.write(contact.authority)
        file.flush()
        yield f"/proc/self/fd/{file.fileno()}"


class _Log(logging.Handler):
    """What Apprise says of the answer, which it tells in no other way. Other threads send at the same time."""

    def __init__(self) -> None:
        super().__init__(logging.INFO)
        self.lines: list[str] = []
        self._own = threading.get_ident()

    def emit(self, record: logging.LogRecord) -> None:
        if record.thread == self._own:
            self.lines.append(record.getMessage())


def name_of(url: str) -> str:
    """Of the service: all of the URL that may be shown. Raises ``Refused`` for one that Apprise does not know."""
    return str(_service(url).service_name)


def _service(url: str) -> Any:
    import apprise  # half a second that a manager without such a contact does not spend

    asset = apprise.AppriseAsset(app_id="hasys", app_desc="hasys", http_redirects=False, async_mode=False)
    made = apprise.Apprise.instantiate(url, asset=asset)
    if made is None:
        raise Refused("url: Apprise does not know such a service: see https://appriseit.com/services")
    if any(isinstance(part, apprise.AppriseAttachment) and len(part) for part in vars(made).values()):
        raise Refused("url: it names a file: the manager sends no file of its machine anywhere")
    made.redirects = False  # also where the URL asks for it
    return made
