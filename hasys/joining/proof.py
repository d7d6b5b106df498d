"""What the two sides of ``hasys join`` say to each other: lines of JSON inside TLS, and the proof that each knows the
token's secret.

The newcomer has no certificate of the cluster yet and cannot check the one it is shown. So both sides prove the secret
*for this connection*: an HMAC over the fingerprint of the certificate that the newcomer sees and a fresh number of each
side. Somebody in between shows another certificate, so what either side says is worth nothing to the other.
"""

from __future__ import annotations

import asyncio
import hashlib
import hmac
import json
from collections.abc import Mapping
from typing import Any

VERSION = 1
NONCE_BYTES = 32
CLIENT_SIDE, SERVER_SIDE = "newcomer", "door"
MAX_REQUEST_BYTES, MAX_RESPONSE_BYTES = 2048, 1 << 20
"""Bytes of a line: of one that a stranger may send, and of the one with the folder."""


class JoinProtocolError(Exception):
    """The other side does not speak as these two do."""


def compute_proof(secret: str, side: str, fingerprint: bytes, nonces: tuple[bytes, bytes]) -> str:
    """That ``side`` knows the secret, for the connection with this certificate and these nonces (newcomer, door)."""
    message = b"|".join([b"hasys join", side.encode(), fingerprint.hex().encode(), *(n.hex().encode() for n in nonces)])
    return hmac.new(secret.encode(), message, hashlib.sha256).hexdigest()


def is_valid_proof(received: object, expected: str) -> bool:
    """In the same time whatever was said."""
    return isinstance(received, str) and received.isascii() and hmac.compare_digest(received, expected)


def fingerprint(certificate: bytes) -> bytes:
    """Of a certificate in DER form."""
    return hashlib.sha256(certificate).digest()


def parse_nonce(received: object) -> bytes:
    """A nonce as it was said. Raises :class:`JoinProtocolError`."""
    try:
        nonce = bytes.fromhex(received) if isinstance(received, str) else b""
    except ValueError:
        nonce = b""
    if len(nonce) != NONCE_BYTES:
        raise JoinProtocolError("no nonce")
    return nonce


async def send_message(writer: asyncio.StreamWriter, message: Mapping[str, Any]) -> None:
    """One line. Raises ``OSError``."""
    writer.write(json.dumps(message).encode() + b"\n")
    await writer.drain()


async def receive_message(reader: asyncio.StreamReader) -> dict[str, Any]:
    """One line; the reader's own limit bounds it. Raises :class:`JoinProtocolError`, ``ConnectionError`` at the end."""
    try:
        message = json.loads(await reader.readuntil(b"\n"))
    except asyncio.IncompleteReadError:
        raise ConnectionResetError("the connection was closed") from None
    except (asyncio.LimitOverrunError, ValueError, RecursionError):
        raise JoinProtocolError("no answer of hasys") from None
    if not isinstance(message, dict):
        raise JoinProtocolError("no answer of hasys")
    return message
