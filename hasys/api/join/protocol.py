"""The wire protocol of ``hasys join``: JSON lines over TLS, and a mutual proof of the token's secret.

The client has no certificate from the cluster yet and cannot verify the server's. Both sides therefore prove that they
know the secret *for this connection*, with an HMAC over the fingerprint of the certificate that the client sees and a
fresh nonce from each side. A man in the middle presents a different certificate, so neither side's proof is valid for
the other.
"""

import asyncio
import hashlib
import hmac
import json
from collections.abc import Mapping
from typing import Any

from hasys.model.coded_messages import msg

VERSION = 1
NONCE_BYTES = 32
CLIENT_SIDE, SERVER_SIDE = "newcomer", "door"
MAX_REQUEST_BYTES, MAX_RESPONSE_BYTES = 2048, 1 << 20
"""The size limits of a line from an unauthenticated client, and of the line that carries the files."""


class JoinProtocolError(Exception):
    """The peer does not follow the join protocol."""


def compute_proof(secret: str, side: str, fingerprint: bytes, nonces: tuple[bytes, bytes]) -> str:
    """Return the HMAC that proves that ``side``, the client or the server, knows the join token's secret.

    It is bound to the certificate's fingerprint and to the nonces (client, server).
    """
    message = b"|".join([b"hasys join", side.encode(), fingerprint.hex().encode(), *(n.hex().encode() for n in nonces)])
    return hmac.new(secret.encode(), message, hashlib.sha256).hexdigest()


def is_valid_proof(received: object, expected: str) -> bool:
    """Compare a received proof with the expected one in constant time."""
    return isinstance(received, str) and received.isascii() and hmac.compare_digest(received, expected)


def fingerprint(certificate: bytes) -> bytes:
    """Return the SHA-256 of a certificate in DER form."""
    return hashlib.sha256(certificate).digest()


def parse_nonce(received: object) -> bytes:
    """Decode a received nonce. Raise :class:`JoinProtocolError` if it is invalid."""
    try:
        nonce = bytes.fromhex(received) if isinstance(received, str) else b""
    except ValueError:
        nonce = b""
    if len(nonce) != NONCE_BYTES:
        raise JoinProtocolError(msg("join_client.invalid_nonce", "the nonce is missing or invalid"))
    return nonce


async def send_message(writer: asyncio.StreamWriter, message: Mapping[str, Any]) -> None:
    """Send one message as a line of JSON. Raise ``OSError`` on failure."""
    writer.write(json.dumps(message).encode() + b"\n")
    await writer.drain()


async def receive_message(reader: asyncio.StreamReader) -> dict[str, Any]:
    """Read one message, whose size the reader's limit bounds.

    Raise :class:`JoinProtocolError` if it is malformed, and ``ConnectionError`` if the connection is closed.
    """
    try:
        message = json.loads(await reader.readuntil(b"\n"))
    except asyncio.IncompleteReadError:
        raise ConnectionResetError("the connection was closed") from None
    except asyncio.LimitOverrunError, ValueError, RecursionError:
        raise JoinProtocolError(msg("join_client.invalid_response", "the response is not from hasys")) from None
    if not isinstance(message, dict):
        raise JoinProtocolError(msg("join_client.invalid_response", "the response is not from hasys"))
    return message
