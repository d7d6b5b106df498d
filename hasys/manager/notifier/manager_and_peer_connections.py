"""The connections of a notifier: HTTPS to its manager, and a one-line protocol over TCP between notifiers."""

import asyncio
import http.client
import secrets
import ssl
from collections.abc import Callable
from contextlib import closing, suppress
from urllib.parse import urlsplit

from google.protobuf.message import DecodeError

from hasys.api.schema.prose_fields import get_prose
from hasys.manager.notifier.protocol import MAX_RESPONSE_BYTES, Invitation, seal, unseal
from hasys.manager.protection.settings import load_protection
from hasys.manager.v1 import manager_pb2 as pb
from hasys.model.coded_messages import concat, msg
from hasys.model.errors import Unavailable
from hasys.model.log_format import escape_to_one_line
from hasys.model.manager_protection import format_endpoint

TIMEOUT_SECONDS = 3.0
"""The timeout for one exchange."""


def call_manager(url: str, method: str, request: pb.Sealed, timeout: float = TIMEOUT_SECONDS) -> bytes:
    """Call an RPC whose content is encrypted, and return the content of the response. Raises ``Unavailable``."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE  # the shared key authenticates the manager
    try:
        parts = urlsplit(url)
        with closing(
            http.client.HTTPSConnection(parts.hostname or "", parts.port, timeout=timeout, context=context)
        ) as connection:
            path = f"{parts.path}/api/hasys.manager.v1.{method}"
            connection.request("POST", path, request.SerializeToString(), {"Content-Type": "application/protobuf"})
            with connection.getresponse() as response:
                body = response.read(MAX_RESPONSE_BYTES)
        if response.status != 200:
            reason = f"HTTP {response.status}"
            if response.getheader("Content-Type") == "application/protobuf":
                reason = escape_to_one_line(get_prose(pb.Refusal.FromString(body), "message"))[:200]
            raise Unavailable(concat(url, ": ", reason))
        return pb.Sealed.FromString(body).content
    except (OSError, ValueError, http.client.HTTPException, DecodeError) as error:
        raise Unavailable(f"{url}: {getattr(error, 'strerror', None) or error}") from None


def _find_manager_url(invitation: Invitation) -> str:
    """Return the invitation's URL, or the virtual IP if that manager has been protected since."""
    protection = load_protection()
    if protection is not None and invitation.url in protection.emergency_urls.values():
        return f"https://{format_endpoint(protection.address, protection.port)}"
    return invitation.url


def sync_with_manager(invitation: Invitation, state: pb.SenderState) -> pb.SyncResponse:
    """Send this notifier's state and return the manager's response. This call blocks. Raises ``Unavailable``."""
    nonce = secrets.token_hex(16)
    channels = [field.name for field in pb.Contact.DESCRIPTOR.oneofs_by_name["way"].fields]
    content = seal(invitation.key, pb.SyncRequest(nonce=nonce, state=state, channels=channels))
    request = pb.Sealed(cluster=invitation.cluster, name=invitation.name, content=content)
    response = call_manager(_find_manager_url(invitation), "Notifiers/Sync", request)
    reply = unseal(invitation.key, response, pb.SyncResponse)
    if reply is None or reply.reply_to != nonce:
        raise Unavailable(
            msg(
                "fallback_notifier.wrong_manager",
                t"{invitation.url}: the response is not from the web manager that invited this notifier",
            )
        )
    return reply


async def query_peer(address: str, port: int, key: str) -> pb.SenderState | None:
    """Return the state of the notifier at this address, or None if it gives no valid response."""
    nonce = secrets.token_hex(16)
    try:
        async with asyncio.timeout(TIMEOUT_SECONDS):
            reader, writer = await asyncio.open_connection(address, port, limit=MAX_RESPONSE_BYTES)
            with closing(writer):
                writer.write(f"{nonce}\n".encode())
                reply = unseal(key, (await reader.readline()).strip(), pb.SyncResponse)
    except OSError, ValueError:
        return None
    return reply.state if reply is not None and reply.reply_to == nonce else None


async def serve_peers(
    address: str | None, port: int, get_key: Callable[[], str], get_state: Callable[[], pb.SenderState]
) -> asyncio.Server:
    """Serve the queries of other notifiers. An ``address`` of None listens on all addresses. Raises ``OSError``."""

    async def handle_query(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with closing(writer), suppress(OSError, ValueError):
            async with asyncio.timeout(TIMEOUT_SECONDS):
                nonce = (await reader.readline()).strip().decode()
                if get_key():
                    writer.write(seal(get_key(), pb.SyncResponse(reply_to=nonce, state=get_state())) + b"\n")
                    await writer.drain()

    return await asyncio.start_server(handle_query, address, port, limit=128)
