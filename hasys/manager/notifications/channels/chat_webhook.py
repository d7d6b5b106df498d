"""The chat services that Apprise does not support. The URL of their incoming webhook identifies them."""

import json
import re
from collections.abc import Callable
from dataclasses import dataclass

from hasys.manager.notifications.channels.http_request import send_request
from hasys.manager.notifications.message_format import Message, truncate
from hasys.manager.v1 import manager_pb2 as pb

_MAX_TEXT_LENGTH = 4000


@dataclass(frozen=True, slots=True)
class ChatService:
    """A service that takes a message as one JSON object."""

    name: str
    url_pattern: str
    build_payload: Callable[[str], dict[str, str]]
    accept: str = "application/json"

    def send(self, contact: pb.Contact, message: Message) -> str:
        payload = self.build_payload(truncate(f"{message.subject}\n{message.text}".strip(), _MAX_TEXT_LENGTH))
        headers = {"Content-Type": "application/json", "Accept": self.accept}
        return send_request("POST", contact.service.url.value, contact.authority, json.dumps(payload).encode(), headers)


_SERVICES = (
    ChatService(
        "JANDI",
        r"https://wh\.jandi\.com/connect-api/webhook/[\w/-]+",
        lambda text: {"body": text},
        accept="application/vnd.tosslab.jandi-v2+json",
    ),
    ChatService(
        "Dooray",
        r"https://[\w.-]+\.(dooray\.com|dooray\.co\.kr|gov-dooray\.com)/services/[\w/-]+",
        lambda text: {"botName": "hasys", "text": text},
    ),
)


def find_service(url: str) -> ChatService | None:
    """Return the service of a webhook, or None if the URL is for Apprise."""
    return next((service for service in _SERVICES if re.fullmatch(service.url_pattern, url, re.ASCII)), None)
