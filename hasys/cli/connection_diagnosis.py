"""Diagnose why no server is reachable, by checking the client certificate and probing each server once."""

import datetime
import socket
import ssl
import threading
import time
from collections.abc import Sequence
from pathlib import Path

from hasys.api.client import Context
from hasys.config import API_PORT
from hasys.model.advised_commands import shell_word
from hasys.model.coded_messages import msg
from hasys.util.certificate_validity import is_clock_behind, wrong_clock_message
from hasys.util.verifying_tls import create_verifying_context

_CLOSED = msg("cli_connection.closed", "it closed the connection")
_VALIDITY_ERRORS = (9, 10)
"""X509_V_ERR_CERT_NOT_YET_VALID and X509_V_ERR_CERT_HAS_EXPIRED; see X509_STORE_CTX_get_error(3)."""
_TIMEOUT_SECONDS = 0.7
"""Time limit for probing all servers. It can be short, because a listening server accepts immediately."""


def diagnose_unreachable(context: Context) -> str:
    """Return a line with the first cause found for why no server is reachable, or "" if they just do not answer."""
    expiry_date = _expiry_date_if_expired(context.certificate)
    if expiry_date:
        return msg(
            "cli_connection.certificate_expired",
            "the certificate {certificate} expired on {expiry_date}; if this machine's clock is right, run 'hasys "
            "cluster cert renew {directory}'",
            certificate=context.certificate,
            expiry_date=expiry_date,
            directory=shell_word(context.certificate.parent),
        )
    if is_clock_behind(context.certificate):
        return wrong_clock_message(context.certificate)
    try:
        tls_context = create_verifying_context(context.ca)
        tls_context.load_cert_chain(context.certificate, context.key)
        tls_context.set_alpn_protocols(["h2"])
    except (ssl.SSLError, OSError) as error:
        return msg(
            "cli_connection.certificate_unusable",
            "cannot use {certificate} with {key}: {output}",
            certificate=context.certificate,
            key=context.key.name,
            output=error.strerror or error,
        )
    for target, problem in _probe_servers(context.servers, tls_context):
        if problem:
            return msg(
                "cli_connection.server_problem", "{target} is reachable, but {cause}", target=target, cause=problem
            )
    return ""


def _probe_servers(targets: Sequence[str], tls_context: ssl.SSLContext) -> list[tuple[str, str]]:
    """Probe all servers concurrently, and return each with its problem.

    A server that does not answer in time has "".
    """
    problems: dict[str, str] = {}

    def probe(target: str) -> None:
        problems[target] = _probe_server(target, tls_context)

    threads = [threading.Thread(target=probe, args=(target,), daemon=True) for target in targets]
    deadline = time.monotonic() + _TIMEOUT_SECONDS
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join(max(0.0, deadline - time.monotonic()))
    return [(target, problems.get(target, "")) for target in targets]


def _expiry_date_if_expired(path: Path) -> str:
    from hasys.node.certificates.pki import read_certificate

    expires_at = read_certificate(path).not_valid_after_utc
    return f"{expires_at:%Y-%m-%d}" if expires_at < datetime.datetime.now(datetime.UTC) else ""


def _probe_server(target: str, tls_context: ssl.SSLContext) -> str:
    """Describe the TLS or protocol problem with a server that answers.

    Return "" if it is healthy or does not answer.
    """
    host, _, port = target.rpartition(":")
    host = host.strip("[]")
    try:
        with (
            socket.create_connection((host, int(port)), timeout=_TIMEOUT_SECONDS) as plain,
            tls_context.wrap_socket(plain, server_hostname=host) as secure,
        ):
            if secure.selected_alpn_protocol() != "h2":
                return _wrong_port_message(port, msg("cli_connection.no_http2", "no HTTP/2"))
            # In TLS 1.3, the client certificate is rejected only after the handshake. A server that accepts it sends
            # first.
            received = secure.recv(1)
    except ssl.SSLCertVerificationError as error:
        if error.verify_code in _VALIDITY_ERRORS:
            return msg(
                "cli_connection.server_out_of_date",
                "its certificate is not valid by this machine's clock; set the clock, or renew that certificate",
            )
        return msg(
            "cli_connection.foreign_certificate",
            "its certificate does not belong to this cluster ({output})",
            output=error.verify_message,
        )
    except ssl.SSLError as error:
        reason = (error.reason or "").lower().replace("_", " ") or _CLOSED
        return _rejection_message(reason) if "alert" in reason else _wrong_port_message(port, reason)
    except ConnectionResetError:
        received = b""
    except OSError, ValueError:
        return ""
    return "" if received else _rejection_message(_CLOSED)


def _rejection_message(reason: str) -> str:
    return msg(
        "cli_connection.certificate_rejected",
        t"it rejects the client certificate ({reason}); its clock may be wrong, or its CA may have been replaced",
    )


def _wrong_port_message(port: str, reason: str) -> str:
    return msg(
        "cli_connection.wrong_port",
        "it is not a hasys API ({reason}); check that {port} is the API port (default {api_port})",
        reason=reason,
        port=port,
        api_port=API_PORT,
    )
