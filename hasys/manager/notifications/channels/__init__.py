"""The notification channels, one per module. They block, so each message is sent in its own thread."""

from collections.abc import Callable

from hasys.manager.notifications.channels import (
    apprise_channel,
    chat_webhook,
    command,
    heartbeat,
    http_template,
    mail,
    snmp_trap,
    syslog,
    webhook,
)
from hasys.manager.notifications.channels.common import ContentRejected, PartialSendError, SendError, explaining_errors
from hasys.manager.notifications.channels.short_form import shorten
from hasys.manager.notifications.message_format import Message
from hasys.manager.v1 import manager_pb2 as pb
from hasys.model.coded_messages import msg

__all__ = ["SendError", "send"]

_CHANNELS: dict[str, Callable[[pb.Contact, Message], str]] = {
    "mail": mail.send,
    "service": apprise_channel.send,
    "webhook": webhook.send,
    "syslog": syslog.send,
    "trap": snmp_trap.send,
    "heartbeat": heartbeat.send,
    "http": http_template.send,
    "command": command.send,
}


def send(contact: pb.Contact, message: Message) -> str:
    """Send a message through the contact's channel and return the server's response.

    Raises :class:`SendError` with the server's rejection, or with the reason why there was no response.

    If the server rejects the content, a short form is sent instead. The incidents would otherwise stay in the outbox,
    and make every later message to the contact fail with them.
    """
    try:
        return _send_once(contact, message)
    except ContentRejected as rejection:
        if not message.incidents:
            raise
        try:
            _send_once(contact, shorten(message, contact.language))
        except PartialSendError:
            raise
        except SendError:
            raise rejection from None
        return msg("delivery.shortened", "sent a short form, because the full message failed: {error}", error=rejection)


def _send_once(contact: pb.Contact, message: Message) -> str:
    with explaining_errors():
        if chat := chat_webhook.find_service(contact.service.url.value):
            return chat.send(contact, message)
        return _CHANNELS[contact.WhichOneof("way") or ""](contact, message)
