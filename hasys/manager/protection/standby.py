"""Redirect a node's own address to the manager's virtual IP, and notice when the manager stops responding.

The process ends whenever it needs a new snapshot. systemd then takes one and starts the service again.
"""

import asyncio
import logging
import socket
import ssl
import time
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

import uvicorn
from starlette.datastructures import Headers
from starlette.responses import HTMLResponse, JSONResponse, RedirectResponse, Response
from starlette.types import Receive, Scope, Send

from hasys.linux.sd_notify import READY, Notifier
from hasys.manager.certificate import ensure_certificate
from hasys.manager.listener import listen
from hasys.manager.protection import peers
from hasys.manager.protection.snapshot import StandbyDirectory
from hasys.manager.translation import LANGUAGE_HEADER, translate_text
from hasys.manager.v1 import manager_pb2 as pb
from hasys.model.coded_messages import msg
from hasys.model.manager_protection import ManagerProtection
from hasys.util.files import read_or_empty, replace_file

log = logging.getLogger("hasys.manager")

PROBE_INTERVAL_SECONDS = 2.0
EMERGENCY_DELAY_SECONDS = 15.0
"""How long the manager must be unreachable before an emergency instance starts. An ordinary failover is faster."""
CERTIFICATE_DELAY_SECONDS = 60.0
"""The minimum time between two restarts that fetch a new certificate."""
_AUDIT_BATCH = 500
_WAITING_PAGE = """<!doctype html>
<meta charset="utf-8"><meta name="viewport" content="width=device-width"><meta name="color-scheme" content="light dark">
<title>hasys</title>
<body style="font: 1.1rem/1.5 system-ui; max-width: 40rem; margin: 15vh auto; padding: 1rem">
<p lang="en">The web manager does not respond at <a href="{url}">{url}</a>. An emergency instance normally starts here
within 30 seconds. If it does not, run <code>journalctl -u hasys-manager-standby</code> on this node.</p>
<p lang="ko"><a href="{url}">{url}</a>의 웹 관리 서버가 응답하지 않습니다. 보통 30초 안에 이 주소에서 비상 인스턴스가
시작됩니다. 시작되지 않으면 이 노드에서 <code>journalctl -u hasys-manager-standby</code>를 실행하십시오.</p>
<script>
// A reload would end at the browser's error page while the service restarts.
setInterval(() => fetch(location.pathname, {{redirect: 'manual'}})
  .then((response) => response.status !== 503 && location.reload(), () => {{}}), 2000)
</script>
"""


class Standby:
    """The ASGI application at a node's own address, and the state of the manager as this node sees it."""

    def __init__(
        self,
        protection: ManagerProtection,
        directory: StandbyDirectory,
        monotonic: Callable[[], float] = time.monotonic,
    ) -> None:
        self._protection = protection
        self._directory = directory
        self._monotonic = monotonic
        self._started = self._last_response = monotonic()
        self._is_reachable = False

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        url, headers = self._protection.url, {"Cache-Control": "no-store"}
        # An open page must not follow a redirect with its calls, because its session is valid for one address only.
        if scope["path"].startswith("/api/"):
            response = self._refuse_call(Headers(scope=scope))
        elif self._is_reachable:
            target = scope["raw_path"] + (b"?" + scope["query_string"] if scope["query_string"] else b"")
            response = RedirectResponse(f"{url}/{target.decode('latin-1').lstrip('/')}", headers=headers)
        else:
            response = HTMLResponse(_WAITING_PAGE.format(url=url), 503, headers)
        await response(scope, receive, send)

    def _refuse_call(self, headers: Headers) -> Response:
        text = msg("manager_protection.url", t"The web manager is at {self._protection.url}")
        refusal = pb.Refusal(code="unavailable", message=translate_text(text, headers.get(LANGUAGE_HEADER, "")))
        if headers.get("Content-Type") == "application/protobuf":
            return Response(refusal.SerializeToString(), 503, media_type="application/protobuf")
        return JSONResponse({"code": refusal.code, "message": refusal.message}, 503)

    def probe(self) -> bool:
        """Contact the manager once. Return whether this process must restart to get a new snapshot."""
        certificate = peers.fetch_certificate(self._protection.address, self._protection.port)
        now, self._is_reachable = self._monotonic(), bool(certificate)
        if certificate:
            self._last_response = now
            self._directory.retired_flag.unlink(missing_ok=True)
            self._hand_back_audit_entries()
            return now - self._started > CERTIFICATE_DELAY_SECONDS and self._is_certificate_outdated(certificate)
        if now - self._last_response < EMERGENCY_DELAY_SECONDS or self._directory.retired_flag.exists():
            return False
        log.warning("the manager does not respond at %s; starting an emergency instance", self._protection.url)
        self._directory.emergency_flag.touch()
        return True

    def _is_certificate_outdated(self, served: bytes) -> bool:
        if self._protection.certificate:
            return False
        return ssl.PEM_cert_to_DER_cert(self._directory.certificate[0].read_text("ascii")) != served

    def _hand_back_audit_entries(self) -> None:
        lines = read_or_empty(self._directory.audit_spool).splitlines(keepends=True)
        if not lines:
            return
        entries = b"".join(lines[:_AUDIT_BATCH]).decode(errors="replace")
        with suppress(FileNotFoundError):  # The key arrives with the next snapshot.
            signature = peers.sign_audit_entries(self._directory.snapshot, entries)
            address, port = self._protection.address, self._protection.port
            if peers.call(address, port, "Emergency/HandBack", entries=entries, signature=signature) is not None:
                replace_file(self._directory.audit_spool, b"".join(lines[_AUDIT_BATCH:]))


def select_certificate(directory: StandbyDirectory, own: tuple[Path, Path] | None) -> tuple[Path, Path]:
    """Return the user's certificate or else the manager's. A node that has no replica yet creates a temporary one."""
    if own is None and not all(file.exists() for file in directory.certificate):
        return ensure_certificate(directory.snapshot)
    return own or directory.certificate


def listen_on_node(protection: ManagerProtection, node: str) -> socket.socket:
    """Listen on the node's own address only. A wildcard would conflict with the manager on the same node."""
    return listen(protection.nodes[node], protection.port)


async def serve_standby(
    protection: ManagerProtection, node: str, directory: StandbyDirectory, certificate: tuple[Path, Path]
) -> None:
    """Serve until a new snapshot is needed or a signal arrives."""
    standby, listener = Standby(protection, directory), listen_on_node(protection, node)
    config = uvicorn.Config(
        standby, log_config=None, access_log=False, server_header=False, lifespan="off", ws="none",
        ssl_certfile=str(certificate[0]), ssl_keyfile=str(certificate[1]), timeout_graceful_shutdown=1,
    )  # fmt: skip
    logging.getLogger("uvicorn.error").setLevel(logging.ERROR)  # Open pages keep requesting their live stream.
    server = uvicorn.Server(config)

    async def watch() -> None:
        try:
            while True:
                if await asyncio.to_thread(standby.probe):
                    return
                await asyncio.sleep(PROBE_INTERVAL_SECONDS)
        finally:
            server.should_exit = True

    watcher = asyncio.create_task(watch())
    Notifier.from_environment().send(READY)
    await server.serve(sockets=[listener])
    watcher.cancel()
    with suppress(asyncio.CancelledError):
        await watcher
