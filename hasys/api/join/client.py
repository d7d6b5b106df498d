"""The client side of ``hasys join``: fetch the member's files from the join server, and confirm that they are saved."""

from __future__ import annotations

import asyncio
import re
import secrets
import ssl
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

from hasys.api.join import protocol as join_protocol
from hasys.api.join.protocol import (
    CLIENT_SIDE,
    MAX_RESPONSE_BYTES,
    SERVER_SIDE,
    JoinProtocolError,
    receive_message,
    send_message,
)
from hasys.api.join.token import JoinToken
from hasys.config import endpoint
from hasys.model.errors import ConfigRefused, Refused, TimedOut, Unreached

CONNECT_TIMEOUT = 8.0
"""The connection timeout in seconds, which allows for three TCP attempts."""
EXCHANGE_TIMEOUT = 20.0
"""The timeout of the whole exchange, in seconds."""
_FILE_NAME = re.compile(r"[a-z0-9][a-z0-9-]{0,62}/[a-z0-9][a-z0-9.-]{0,62}")


@dataclass(frozen=True, slots=True)
class JoinOffer:
    """The description of the invitation, which the join server sends before the client requests the files."""

    cluster: str
    member: str
    addresses: tuple[str, ...]
    ports: tuple[int, ...]
    time: float
    """The time on the server's clock, in seconds since 1970."""
    manager: bool = False
    """Whether the files are for a web manager named ``member``, which may run on any machine."""


@dataclass(frozen=True, slots=True)
class JoinHandler:
    """The callbacks that check the offer and save the files on this machine.

    If ``check`` or ``save`` raises ``HasysError`` or ``OSError``, the token stays valid.
    """

    attempt_id: str
    """Identifies this attempt to join. A retry uses the same ID."""
    check: Callable[[JoinOffer], None]
    save: Callable[[JoinOffer, dict[str, str]], None]


async def fetch_files(token: JoinToken, handler: JoinHandler) -> None:
    """Fetch the files and save them. Raise ``HasysError`` with a one-line fix on failure.

    Return once the server has recorded that the files are saved, which may already have happened in an earlier attempt.
    """
    server = endpoint(token.address, token.port)
    reader, writer = await _connect(token, server)
    try:
        async with asyncio.timeout(EXCHANGE_TIMEOUT):
            await _exchange(token, reader, writer, handler)
    except TimeoutError:
        raise TimedOut(f"{server} stopped answering: type the same line again") from None
    except ConnectionError:
        raise Unreached(f"the connection to {server} broke: type the same line again") from None
    except JoinProtocolError as e:
        raise Refused(f"{server}: {e}: type the same line again; is something between that reads along?") from None
    finally:
        writer.transport.abort()


async def _connect(token: JoinToken, server: str) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    tls.minimum_version = ssl.TLSVersion.TLSv1_3
    tls.check_hostname, tls.verify_mode = (
        False,
        ssl.CERT_NONE,
    )  # the proof in hasys.api.join.protocol replaces these checks
    try:
        async with asyncio.timeout(CONNECT_TIMEOUT):
            return await asyncio.open_connection(token.address, token.port, ssl=tls, limit=MAX_RESPONSE_BYTES)
    except TimeoutError:
        raise Unreached(
            f"{server} does not answer: is that machine on, is this one on its network,"
            f" and does its firewall let TCP port {token.port} in?"
        ) from None
    except ConnectionRefusedError:
        raise Unreached(f"nobody waits at {server}: the token's hour is over, or {_RESTARTED_HINT}") from None
    except ssl.SSLError:
        raise Refused(f"what answers at {server} is not hasys: is the address right?") from None
    except ConnectionError:
        raise Unreached(
            f"{server} closed the connection: too many wrong tokens came from here, or {_RESTARTED_HINT}"
        ) from None
    except OSError as e:
        raise Unreached(f"no way to {server}: {e.strerror or e}: check this machine's network") from None


_RESTARTED_HINT = "that machine was restarted: 'hasys invite NAME' there prints a new token"


async def _exchange(
    token: JoinToken, reader: asyncio.StreamReader, writer: asyncio.StreamWriter, handler: JoinHandler
) -> None:
    certificate = writer.get_extra_info("ssl_object").getpeercert(binary_form=True)
    fingerprint, client_nonce = join_protocol.fingerprint(certificate), secrets.token_bytes(join_protocol.NONCE_BYTES)
    await send_message(writer, {"hasys": join_protocol.VERSION, "nonce": client_nonce.hex()})
    nonces = (client_nonce, join_protocol.parse_nonce((await receive_message(reader)).get("nonce")))
    proof = join_protocol.compute_proof(token.secret, CLIENT_SIDE, fingerprint, nonces)
    await send_message(writer, {"proof": proof, "newcomer": handler.attempt_id})
    response = await receive_message(reader)
    if response.get("refused") == "unknown":
        raise Refused(f"{token.address} does not know this token: compare it with the line there, or make a new one"
                      " there: 'hasys invite NAME'")  # fmt: skip
    if not join_protocol.is_valid_proof(
        response.get("proof"), join_protocol.compute_proof(token.secret, SERVER_SIDE, fingerprint, nonces)
    ):
        raise JoinProtocolError("it does not know the token's secret")
    _raise_if_refused(token, response)
    if response.get("done"):
        return
    offer = _parse_offer(response)
    await asyncio.to_thread(handler.check, offer)
    await send_message(writer, {"give": True})
    delivery = await receive_message(reader)
    _raise_if_refused(token, delivery)
    files = _validated_files(delivery.get("files"), offer.member)
    await asyncio.to_thread(handler.save, offer, files)
    await send_message(writer, {"saved": True})
    confirmation = await receive_message(reader)
    _raise_if_refused(token, confirmation)
    if not confirmation.get("done"):
        raise JoinProtocolError("no answer of hasys")


def _raise_if_refused(token: JoinToken, response: dict[str, Any]) -> None:
    """Raise the matching error if the server's response is a refusal."""
    if response.get("refused") == "trouble":
        raise Refused(f"{token.address} cannot hand the folder out: {response.get('why')}")
    if response.get("refused") == "old":
        raise ConfigRefused("the token is too old, or a newer one was made: 'hasys invite NAME' there prints another")
    if response.get("refused") == "used":
        raise TokenUsed("the token was used already: each is for one machine; 'hasys invite NAME' there prints another")


class TokenUsed(ConfigRefused):
    """Another machine has already used the token."""


def _parse_offer(response: dict[str, Any]) -> JoinOffer:
    try:
        return JoinOffer(
            str(response["cluster"]), str(response["member"]), tuple(map(str, response["addresses"])),
            tuple(map(int, response["ports"])), float(response["time"]), response.get("manager") is True,
        )  # fmt: skip
    except (KeyError, TypeError, ValueError):
        raise JoinProtocolError("no answer of hasys") from None


def _validated_files(files: object, member: str) -> dict[str, str]:
    """Return the files after checking that each is in the member's directory or in ``client``."""
    if not isinstance(files, dict) or not files:
        raise JoinProtocolError("no folder came")
    for name, text in files.items():
        if not _FILE_NAME.fullmatch(name) or name.split("/")[0] not in (member, "client") or not isinstance(text, str):
            raise JoinProtocolError("a folder came that is none of hasys")
    return files
