"""The webhook channel: an HTTP POST of JSON, signed as specified at https://www.standardwebhooks.com."""

import base64
import binascii
import hashlib
import hmac
import json
from typing import Any

from google.protobuf.json_format import MessageToDict

from hasys.manager.notifications.channels.http_request import send_request
from hasys.manager.notifications.message_format import Message
from hasys.manager.translation import without_message_codes
from hasys.manager.v1 import manager_pb2 as pb

_KEY_PREFIX = "whsec_"


def send(contact: pb.Contact, message: Message) -> str:
    """Post the message. A retry has the same ``webhook-id``, so the receiver can detect duplicates."""
    body = json.dumps(build_payload(message), ensure_ascii=False, separators=(",", ":")).encode("utf-8", "replace")
    timestamp = str(int(message.created))
    headers = {"Content-Type": "application/json", "webhook-id": message.id, "webhook-timestamp": timestamp}
    if contact.webhook.key.value:
        headers["webhook-signature"] = sign(contact.webhook.key.value, message.id, timestamp, body)
    return send_request("POST", contact.webhook.url.value, contact.authority, body, headers)


def build_payload(message: Message) -> dict[str, Any]:
    """Return the JSON payload of a message. Chat servers display its ``text`` field."""
    return {
        "id": message.id,
        "grade": message.severity,
        "subject": message.subject,
        "text": message.text,
        "incidents": [MessageToDict(without_message_codes(incident)) for incident in message.incidents],
    }


def sign(key: str, message_id: str, timestamp: str, body: bytes) -> str:
    """Return the signature header: ``v1,`` followed by the HMAC-SHA256 of the ID, the timestamp and the body."""
    mac = hmac.digest(decode_secret(key), b".".join((message_id.encode(), timestamp.encode(), body)), hashlib.sha256)
    return f"v1,{base64.b64encode(mac).decode()}"


def decode_secret(key: str) -> bytes:
    """Return the signing key. Base64 after ``whsec_`` is decoded as other products do. Other text is used as is."""
    if key.startswith(_KEY_PREFIX):
        try:
            return base64.b64decode(key.removeprefix(_KEY_PREFIX), validate=True)
        except binascii.Error:
            pass
    return key.encode()
