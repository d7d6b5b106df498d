"""A request at regular times: its receiver tells people when none comes."""

from __future__ import annotations

from hasys.manager.telling.ways.web import send_request
from hasys.manager.telling.wording import Message
from hasys.manager.v1 import manager_pb2 as pb


def send(contact: pb.Contact, message: Message) -> str:
    return send_request("GET", contact.heartbeat.url.value, contact.authority)
