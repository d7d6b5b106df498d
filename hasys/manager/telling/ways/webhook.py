"""A POST of JSON, signed as https://www.standardwebhooks.com says."""

from __future__ import annotations

import base64
import binascii
import hashlib
import hmac
import json
from typing import Any

from google.protobuf.json_format import MessageToDict

from hasys.manager.telling.ways.web import send_request
from hasys.manager.telling.wording import Message
from hasys.manager.v1 import manager_pb2 as pb

_SECRET_PREFIX = "whsec_"


def send(contact: pb.Contact, message: Message) -> str:
    """The id is the same when a message is sent again."""
    body = json.dumps(build_payload(message), ensure_ascii=False, separators=(",", ":")).encode("utf-8", "replace")
    timestamp = str(int(message.created))
    headers = {"Content-Type": "application/json", "webhook-id": message.id, "webhook-timestamp": timestamp}
    if contact.webhook.key.value:
        headers["webhook-signature"] = sign(contact.webhook.key.value, message.id, timestamp, body)
    return send_request("POST", contact.webhook.url.value, contact.authority, body, headers)


def build_payload(message: Message) -> dict[str, Any]:
    """What is sent. ``text`` is what chat servers show."""
    return {
        "id": message.id,
        "grade": message.severity,
        "subject": message.subject,
        "text": message.text,
        "incidents": [MessageToDict(incident) for incident in message.incidents],
    }


def sign(key: str, message_id: str, timestamp: str, body: bytes) -> str:
    """``v1,`` and the HMAC-SHA256 of id, time and body."""
    mac = hmac.digest(decode_secret(key), b".".join((message_id.encode(), timestamp.encode(), body)), hashlib.sha256)
    return f"v1,{base64.b64encode(mac).decode()}"


def decode_secret(key: str) -> bytes:
    """``whsec_`` and Base64, as other products write it; any other text counts as it is."""
    if key.startswith(_SECRET_PREFIX):
        try:
            return base64.b64decode(key.removeprefix(_SECRET_PREFIX), validate=True)
        except binascii.Error:
            pass
    return key.encode()
