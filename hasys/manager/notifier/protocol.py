"""The invitation of a notifier, and the encryption of what notifiers and the manager exchange.

Messages are encrypted and authenticated with a shared key, and each answer repeats the nonce of its request. They do
not depend on TLS, so the manager's certificate can be replaced, or a reverse proxy added, without breaking the alerts.
"""

from __future__ import annotations

import base64
import hashlib
import json
from dataclasses import asdict, dataclass
from pathlib import Path
from typing import TypeVar

from cryptography.fernet import Fernet, InvalidToken
from google.protobuf.message import DecodeError, Message

from hasys.config import DNS_LABEL
from hasys.model.errors import Refused

_Message = TypeVar("_Message", bound=Message)
_TOKEN_PREFIX = "hasys-notifier."
PEER_PORT = 7444
"""The TCP port on which notifiers answer each other."""
MAX_RESPONSE_BYTES = 4 << 20
"""Bytes of an answer."""


@dataclass(frozen=True, slots=True)
class Invitation:
    """What a notifier needs to reach its manager."""

    name: str
    """The cluster member on which the notifier runs."""
    cluster: str
    """The cluster's ID in the manager."""
    authority: str
    """The digest of the cluster's CA certificate."""
    url: str
    key: str
    port: int = PEER_PORT

    def token(self) -> str:
        return _TOKEN_PREFIX + base64.urlsafe_b64encode(json.dumps(asdict(self)).encode()).decode()


def parse_token(token: str) -> Invitation:
    """Raises ``Refused`` for anything but a complete token."""
    try:
        invitation = Invitation(**json.loads(base64.urlsafe_b64decode(token.strip().removeprefix(_TOKEN_PREFIX))))
        Fernet(invitation.key)
        if DNS_LABEL.fullmatch(invitation.name) and DNS_LABEL.fullmatch(
            invitation.cluster
        ):  # the latter names a directory
            return invitation
    except (ValueError, TypeError):
        pass
    raise Refused("the notifier token is not valid: copy the whole line that 'hasys manager notifier invite' printed")


def ca_digest(certificate: Path) -> str:
    return hashlib.sha256(certificate.read_bytes().strip()).hexdigest()[:32]


def seal(key: str, message: Message) -> bytes:
    return Fernet(key).encrypt(message.SerializeToString())


def unseal(key: str, content: bytes, message_type: type[_Message]) -> _Message | None:
    """Return the message, or None if it was not sealed with this key."""
    try:
        return message_type.FromString(Fernet(key).decrypt(content))
    except (InvalidToken, DecodeError):
        return None
