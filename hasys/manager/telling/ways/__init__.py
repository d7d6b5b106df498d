"""The ways to a contact: one file for each. They block, so each message has a thread of its own."""

from __future__ import annotations

import ssl
from collections.abc import Callable

from hasys.manager.telling.ways import heartbeat, mail, service, syslog, trap, webhook
from hasys.manager.telling.ways.answers import SendError
from hasys.manager.telling.wording import Message
from hasys.manager.v1 import manager_pb2 as pb

__all__ = ["SendError", "send"]

_CHANNELS: dict[str, Callable[[pb.Contact, Message], str]] = {
    "mail": mail.send,
    "service": service.send,
    "webhook": webhook.send,
    "syslog": syslog.send,
    "trap": trap.send,
    "heartbeat": heartbeat.send,
}


def send(contact: pb.Contact, message: Message) -> str:
    """Returns what the other side said. Raises :class:`SendError` with it, or with why there is no answer."""
    try:
        return _CHANNELS[contact.WhichOneof("way") or ""](contact, message)
    except ssl.SSLCertVerificationError as error:
        raise SendError(f"certificate refused: {error.verify_message}") from None
    except TimeoutError:
        raise SendError("no answer in time") from None
    except OSError as error:
        raise SendError(error.strerror or str(error) or type(error).__name__) from None
    except ValueError as error:  # an address that cannot be written there
        raise SendError(str(error)) from None
