"""Requests from a node to the manager at the virtual IP, and to the emergency instances of other nodes.

Certificates are not verified, because the user's certificate may name none of these addresses. No secret is sent.
"""

import hmac
import json
import socket
import ssl
from contextlib import closing
from http.client import HTTPException, HTTPSConnection
from pathlib import Path
from typing import Any

TIMEOUT_SECONDS = 3.0


def fetch_certificate(address: str, port: int) -> bytes:
    """Return the DER certificate of the server, or nothing if it does not complete a TLS handshake."""
    try:
        with (
            socket.create_connection((address, port), TIMEOUT_SECONDS) as connection,
            _unverified_context().wrap_socket(connection) as secured,
        ):
            return secured.getpeercert(binary_form=True) or b""
    except OSError:
        return b""


def call(address: str, port: int, method: str, **request: str) -> dict[str, Any] | None:
    """Call an RPC that needs no session. Return the response, or None if the call fails."""
    try:
        with closing(HTTPSConnection(address, port, timeout=TIMEOUT_SECONDS, context=_unverified_context())) as client:
            headers = {"Content-Type": "application/json"}
            client.request("POST", f"/api/hasys.manager.v1.{method}", json.dumps(request), headers)
            response = client.getresponse()
            body = json.loads(response.read(65536)) if response.status == 200 else None
    except OSError, HTTPException, ValueError:
        return None
    return body if isinstance(body, dict) else None


def sign_audit_entries(data_directory: Path, entries: str) -> str:
    """Return the proof that the entries come from a node that has a replica of the manager's data."""
    key = hmac.digest((data_directory / "notifications.key").read_bytes(), b"emergency audit entries", "sha256")
    return hmac.digest(key, entries.encode(), "sha256").hex()


def _unverified_context() -> ssl.SSLContext:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    return context
