"""Find out whether a server of the cluster that made a backup is still running."""

import asyncio
import socket
import ssl
from collections.abc import Iterable

from hasys.features.backups.steps.kit.layout import KitIndex
from hasys.util.tls import NO_CHECK_TIME

TIMEOUT_SECONDS = 3.0


async def find_running_nodes(index: KitIndex, nodes: Iterable[str]) -> list[str]:
    """Return those of the old nodes whose API answers."""
    targets = [(node, endpoint) for node in nodes for endpoint in index.endpoints.get(node, ())]
    results = await asyncio.gather(*(asyncio.to_thread(_answers, item, index.ca_certificate) for _, item in targets))
    return sorted({node for (node, _), answers in zip(targets, results, strict=True) if answers})


def _answers(endpoint: str, ca_certificate: str) -> bool:
    """New servers often have the old addresses, so only a certificate of the old CA counts.

    With TLS 1.3, the client's handshake is complete before the server rejects it for having no certificate.
    """
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.minimum_version, context.check_hostname = ssl.TLSVersion.TLSv1_3, False
    context.verify_flags |= NO_CHECK_TIME
    context.load_verify_locations(cadata=ca_certificate)
    context.set_alpn_protocols(["h2"])
    host, _, port = endpoint.rpartition(":")
    try:
        with socket.create_connection((host.strip("[]"), int(port)), TIMEOUT_SECONDS) as raw, context.wrap_socket(raw):
            return True
    except OSError:
        return False
