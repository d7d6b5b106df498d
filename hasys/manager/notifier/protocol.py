"""The invitation of a notifier, and the encryption of the messages between notifiers and the manager.

Messages are encrypted and authenticated with a shared key, and each response repeats the nonce of its request. They do
not depend on TLS, so the manager's certificate can be replaced, or a reverse proxy added, without breaking the alerts.
"""

import base64
import hashlib
import hmac
import json
from contextlib import suppress
from dataclasses import asdict, dataclass
from pathlib import Path

from cryptography.fernet import Fernet, InvalidToken
from google.protobuf.message import DecodeError, Message

from hasys.config import DNS_LABEL
from hasys.model.coded_messages import msg
from hasys.model.errors import ConfigRefused, Refused
from hasys.util.certificate_validity import ORGANIZATION, read_attribute, read_validity

_INVITATION_PREFIX = "hasys-notifier."
PEER_PORT = 7444
"""The TCP port on which notifiers query each other."""
MAX_RESPONSE_BYTES = 4 << 20


@dataclass(frozen=True, slots=True)
class Invitation:
    """The data that a notifier needs to reach its manager. The field names are the JSON keys of the token."""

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
        return _INVITATION_PREFIX + base64.urlsafe_b64encode(json.dumps(asdict(self)).encode()).decode()


def parse_token(token: str) -> Invitation:
    """Decode a notifier token. Raises ``Refused`` if the token is incomplete or invalid."""
    try:
        # Python is dropping "+" and "/" as equivalents of "-" and "_".
        encoded = token.strip().removeprefix(_INVITATION_PREFIX).replace("+", "-").replace("/", "_")
        invitation = Invitation(**json.loads(base64.b64decode(encoded, "-_")))
        Fernet(str(invitation.key).replace("+", "-").replace("/", "_"))
        # the cluster ID names a directory
        if DNS_LABEL.fullmatch(invitation.name) and DNS_LABEL.fullmatch(invitation.cluster):
            return invitation
    except ValueError, TypeError:
        pass
    raise Refused(
        msg(
            "fallback_notifier.token_invalid",
            "the notifier token is not valid; copy the whole line that 'hasys manager notifier invite' printed",
        )
    )


_ORIGINAL_CA_SECONDS = 2 * 3652 * 86_400
"""The validity period of a new cluster's CA, which is backdated."""


def ca_digest(certificate: Path) -> str:
    """Return a value that identifies the cluster of a CA file. Raises ``OSError``.

    Earlier versions hash the file. That fails once the CA has been extended, because each server does so separately.
    """
    content = certificate.read_bytes().strip()
    with suppress(ConfigRefused):  # The connection to the cluster reports a damaged file.
        period = read_validity(certificate)
        if period.not_after - period.not_before > _ORIGINAL_CA_SECONDS:
            content = read_attribute(certificate, ORGANIZATION).encode()
    return hashlib.sha256(content).hexdigest()[:32]


def derive_setup_key(data_directory: Path) -> str:
    """Return the key of the ``Setup`` service. Only root and the manager can read the file that it comes from."""
    digest = hmac.digest((data_directory / "notifications.key").read_bytes(), b"alert setup", "sha256")
    return base64.urlsafe_b64encode(digest).decode()


def seal(key: str, message: Message) -> bytes:
    """Encrypt and authenticate a message with a shared key."""
    return Fernet(key).encrypt(message.SerializeToString())


def unseal[MessageT: Message](
    key: str, content: bytes, message_type: type[MessageT], max_age: int | None = None
) -> MessageT | None:
    """Return the message, or None if it was not sealed with this key, or not in the last ``max_age`` seconds."""
    try:
        return message_type.FromString(Fernet(key).decrypt(content, max_age))
    except InvalidToken, DecodeError:
        return None
