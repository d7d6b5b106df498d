"""The join token that ``hasys init`` prints for each other member. It holds the join server's address and a secret.

The token is designed to be typed from one screen to another. It has no look-alike characters, ignores case, and carries
a checksum that catches typing errors before any server is contacted.
"""

import hashlib
import ipaddress
import re
import secrets
from dataclasses import dataclass

from hasys.model.coded_messages import msg
from hasys.model.errors import ConfigRefused

JOIN_PORT = 7410
"""The port of the join server, unless the token names another one."""
ALPHABET = "0123456789ABCDEFGHJKMNPQRSTVWXYZ"
"""The alphabet omits I, L, O and U."""
_SECRET_CHARS, _CHECKSUM_CHARS, _GROUP_CHARS = 17, 3, 5
"""The lengths of the secret (85 bits), of the checksum that follows it, and of a group between two hyphens."""
_LOOK_ALIKES = str.maketrans("ILO", "110")
_PRINTED_TOKEN = re.compile(r"[0-9a-f.:]+(-[0-9]+)?(-[0-9A-Z]{5}){4}")


@dataclass(frozen=True, slots=True)
class JoinToken:
    """A single-use token with which one new member fetches its configuration and keys from the join server."""

    address: str
    port: int
    secret: str

    def __str__(self) -> str:
        code = self.secret + _checksum(self.address, self.port, self.secret)
        groups = [code[i : i + _GROUP_CHARS] for i in range(0, len(code), _GROUP_CHARS)]
        port = [str(self.port)] if self.port != JOIN_PORT else []
        return "-".join([self.address, *port, *groups])


def create_token(address: str, port: int = JOIN_PORT) -> JoinToken:
    """Create a random token for the join server at this address."""
    return JoinToken(address, port, "".join(secrets.choice(ALPHABET) for _ in range(_SECRET_CHARS)))


def find_token(text: str) -> str | None:
    """Return the last word of ``text`` that has the form of a printed token, or None. The checksum is not verified."""
    return next((word for word in reversed(text.split()) if _PRINTED_TOKEN.fullmatch(word)), None)


def parse_token(text: str) -> JoinToken:
    """Parse a token that a user typed. Raise :class:`ConfigRefused` if it is invalid, without repeating the secret."""
    host, _, rest = "".join(text.split()).partition("-")
    try:
        address = str(ipaddress.ip_address(host.lower()))
    except ValueError:
        raise ConfigRefused(
            msg(
                "join_token.no_address",
                "the token does not begin with an IP address and a hyphen, as in "
                "192.0.2.11-7F3KQ-M2PXA-9WTRD-HB4NC: compare it with the printed token",
            )
        ) from None
    rest = rest.replace("-", "").upper()
    port, code = (
        rest[: -(_SECRET_CHARS + _CHECKSUM_CHARS)],
        rest[-(_SECRET_CHARS + _CHECKSUM_CHARS) :].translate(_LOOK_ALIKES),
    )
    if missing := _SECRET_CHARS + _CHECKSUM_CHARS - len(code):
        raise ConfigRefused(
            msg(
                "join_token.too_short",
                "the token is too short: {count} characters are missing after the address",
                count=missing,
            )
        )
    if port and not re.fullmatch(r"[1-9][0-9]{0,4}", port):
        raise ConfigRefused(msg("join_token.too_long", "the token is too long: compare it with the printed token"))
    secret, checksum = code[:_SECRET_CHARS], code[_SECRET_CHARS:]
    if checksum != _checksum(address, int(port or JOIN_PORT), secret):
        raise ConfigRefused(
            msg("join_token.mistyped", "the token contains a typing error: compare it with the printed token")
        )
    return JoinToken(address, int(port or JOIN_PORT), secret)


def _checksum(address: str, port: int, secret: str) -> str:
    """Return the checksum of the whole token.

    It covers the address too, so that a mistyped address is not contacted.
    """
    digest = int.from_bytes(hashlib.sha256(f"{address} {port} {secret}".encode()).digest())
    return "".join(ALPHABET[(digest >> 5 * i) & 31] for i in range(_CHECKSUM_CHARS))
