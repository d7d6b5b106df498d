"""The heartbeat channel: a periodic HTTP request. Its receiver raises an alert when the requests stop."""

from hasys.manager.notifications.channels.http_request import send_request
from hasys.manager.notifications.message_format import Message
from hasys.manager.v1 import manager_pb2 as pb


def send(contact: pb.Contact, message: Message) -> str:
    return send_request("GET", contact.heartbeat.url.value, contact.authority)
