"""The client side of ``hasys join``: fetch the member's files from the join server, and confirm that they are saved."""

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
from hasys.model.coded_messages import msg, restore_codes
from hasys.model.errors import ConfigRefused, Refused, TimedOut, Unreached

CONNECT_TIMEOUT = 8.0
"""The connection timeout in seconds, which allows for three TCP attempts."""
EXCHANGE_TIMEOUT = 20.0
"""The timeout of the whole exchange, in seconds."""
_FILE_NAME = re.compile(r"[a-z0-9][a-z0-9-]{0,62}/[a-z0-9][a-z0-9.-]{0,62}")


@dataclass(frozen=True, slots=True)
class JoinOffer:
    """The description of the cluster and the member or web manager for which a join token was issued.

    The join server sends it before the client requests the configuration and keys.
    """

    cluster: str
    member: str
    addresses: tuple[str, ...]
    ports: tuple[int, ...]
    time: float
    """The time on the server's clock, in seconds since 1970."""
    manager: bool = False
    """Whether the files are for a web manager named ``member``, which may run on any machine."""
    runs_groups: bool = False
    """Whether the member is known to run groups."""
    from_virtual: bool = False
    """Whether the inviting machine is known to be a virtual machine or a cloud instance."""


@dataclass(frozen=True, slots=True)
class JoinHandler:
    """The callbacks that check the join server's offer and save the configuration and keys on this machine.

    If ``check`` or ``save`` raises ``HasysError`` or ``OSError``, the token stays valid.
    """

    attempt_id: str
    """Identifies this attempt to join. A retry uses the same ID."""
    check: Callable[[JoinOffer], None]
    save: Callable[[JoinOffer, dict[str, str]], None]


async def fetch_files(token: JoinToken, handler: JoinHandler) -> None:
    """Fetch this machine's configuration and keys from the join server, and save them.

    Raise ``HasysError`` with a one-line fix on failure.

    Return once the server has recorded that the files are saved, which may already have happened in an earlier attempt.
    """
    server = endpoint(token.address, token.port)
    reader, writer = await _connect(token, server)
    try:
        async with asyncio.timeout(EXCHANGE_TIMEOUT):
            await _run_join_protocol(token, reader, writer, handler)
    except TimeoutError:
        raise TimedOut(
            msg("join_client.timed_out", t"{server} stopped responding: run the same command again")
        ) from None
    except ConnectionError:
        raise Unreached(
            msg("join_client.connection_lost", t"the connection to {server} was lost: run the same command again")
        ) from None
    except JoinProtocolError as e:
        raise Refused(
            msg(
                "join_client.protocol_error",
                "{server}: {error}; run the same command again, and check whether a proxy intercepts the connection",
                server=server,
                error=e,
            )
        ) from None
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
            msg(
                "join_client.no_response",
                t"{server} does not respond: check that the machine is running, that this machine is on its "
                t"network, and that its firewall allows TCP port {token.port}",
            )
        ) from None
    except ConnectionRefusedError:
        raise Unreached(
            msg(
                "join_client.connection_refused",
                "no join server is listening on {server}: the token expired after one hour, or {advice}",
                server=server,
                advice=_RESTARTED_HINT,
            )
        ) from None
    except ssl.SSLError:
        raise Refused(msg("join_client.not_hasys", t"the server at {server} is not hasys: check the address")) from None
    except ConnectionError:
        raise Unreached(
            msg(
                "join_client.connection_closed",
                "{server} closed the connection: this machine sent too many invalid tokens, or {advice}",
                server=server,
                advice=_RESTARTED_HINT,
            )
        ) from None
    except OSError as e:
        raise Unreached(
            msg(
                "join_client.unreachable",
                "cannot reach {server}: {cause}; check this machine's network",
                server=server,
                cause=e.strerror or e,
            )
        ) from None


_RESTARTED_HINT = msg(
    "join_client.server_restarted", "that machine was restarted; run 'hasys node invite NAME' there to get a new token"
)


async def _run_join_protocol(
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
        raise Refused(
            msg(
                "join_client.unknown_token",
                "{address} does not recognize this token: compare it with the printed one, or run 'hasys node invite "
                "NAME' there to get a new token",
                address=token.address,
            )
        )
    if not join_protocol.is_valid_proof(
        response.get("proof"), join_protocol.compute_proof(token.secret, SERVER_SIDE, fingerprint, nonces)
    ):
        raise JoinProtocolError(msg("join_client.invalid_proof", "the server does not know the token's secret"))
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
        raise JoinProtocolError(msg("join_client.invalid_response", "the response is not from hasys"))


def _raise_if_refused(token: JoinToken, response: dict[str, Any]) -> None:
    """Raise the matching error if the server's response is a refusal."""
    if response.get("refused") == "trouble":
        raise Refused(
            msg(
                "join_client.server_error",
                "{address} cannot provide the configuration files: {cause}",
                address=token.address,
                cause=restore_codes(str(response.get("why")), str(response.get("codes", ""))),
            )
        )
    if response.get("refused") == "old":
        raise ConfigRefused(
            msg(
                "join_client.token_expired",
                "the token has expired or was replaced: run 'hasys node invite NAME' on the inviting machine to get "
                "a new one",
            )
        )
    if response.get("refused") == "used":
        raise TokenUsed(
            msg(
                "join_client.token_used",
                "the token was already used, and each is valid for one machine: run 'hasys node invite NAME' on the "
                "inviting machine to get a new one",
            )
        )


class TokenUsed(ConfigRefused):
    """Another machine has already used the token."""


def _parse_offer(response: dict[str, Any]) -> JoinOffer:
    try:
        return JoinOffer(
            str(response["cluster"]), str(response["member"]), tuple(map(str, response["addresses"])),
            tuple(map(int, response["ports"])), float(response["time"]), response.get("manager") is True,
            response.get("runsGroups") is True, response.get("fromVirtual") is True,
        )  # fmt: skip
    except KeyError, TypeError, ValueError:
        raise JoinProtocolError(msg("join_client.invalid_response", "the response is not from hasys")) from None


def _validated_files(files: object, member: str) -> dict[str, str]:
    """Return the files from the join server after checking that each is in the member's directory or ``client``."""
    if not isinstance(files, dict) or not files:
        raise JoinProtocolError(msg("join_client.no_files", "no files were received"))
    for name, text in files.items():
        if not _FILE_NAME.fullmatch(name) or name.split("/")[0] not in (member, "client") or not isinstance(text, str):
            raise JoinProtocolError(
                msg("join_client.unexpected_files", "the received files are not a hasys configuration")
            )
    return files
