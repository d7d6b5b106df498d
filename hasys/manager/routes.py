"""All that HTTP sees: calls, the live stream, and the files of the page."""

from __future__ import annotations

import gzip
import hmac
import logging
import re
from collections.abc import Awaitable, Callable, Mapping
from contextlib import aclosing
from dataclasses import dataclass
from mimetypes import guess_type
from pathlib import Path
from urllib.parse import urlsplit

from google.protobuf.json_format import MessageToJson, Parse, ParseError
from google.protobuf.message import DecodeError, Message
from starlette.applications import Starlette
from starlette.datastructures import Headers
from starlette.requests import HTTPConnection, Request
from starlette.responses import FileResponse, HTMLResponse, PlainTextResponse, Response
from starlette.routing import Route, WebSocketRoute
from starlette.websockets import WebSocket, WebSocketDisconnect

from hasys.api.schema.errors import Denied, Invalid, TooLarge
from hasys.manager.accounts import AccountStore
from hasys.manager.calls import AccessLevel, Requester, RpcMethod
from hasys.manager.clusters import ClusterRegistry
from hasys.manager.gateway import Gateway
from hasys.manager.live import stream_updates
from hasys.manager.services.door import csrf_token
from hasys.manager.sessions import NotAuthenticated, SessionStore
from hasys.manager.v1 import manager_pb2 as pb
from hasys.model.errors import Conflict, HasysError, NotFound, Refused, Unavailable
from hasys.v1 import api_pb2

log = logging.getLogger("hasys.manager")

SESSION_COOKIE, CSRF_HEADER = "hasys-session", "Hasys-Token"
JSON, PROTOBUF = "application/json", "application/protobuf"
MAX_REQUEST_BYTES = 4 * 1024 * 1024
"""Bytes of a request."""
SECURITY_HEADERS = {
    "Content-Security-Policy": (
        "default-src 'self'; style-src 'self' 'unsafe-inline'; img-src 'self' data:; object-src 'none'; "
        "base-uri 'none'; form-action 'self'; frame-ancestors 'none'"
    ),
    "X-Content-Type-Options": "nosniff",
    "X-Frame-Options": "DENY",
    "Referrer-Policy": "no-referrer",
    "Cross-Origin-Opener-Policy": "same-origin",
}
_ERROR_STATUSES: tuple[tuple[type[HasysError], int, str], ...] = (
    (NotAuthenticated, 401, "unauthenticated"),
    (Invalid, 400, "invalid"),
    (Denied, 403, "denied"),
    (TooLarge, 413, "invalid"),
    (NotFound, 404, "not-found"),
    (Conflict, 409, "conflict"),
    (Refused, 422, "refused"),
    (Unavailable, 503, "unavailable"),
    (HasysError, 504, "unknown"),
)
"""Most special first."""
_SAFE_PREFIX = re.compile(r"(/[\w.~-]+)*", re.ASCII)
_ROOT_PLACEHOLDER = 'name="root" content=""'
"""In the built page: where its addresses begin."""
_CLOSE_SESSION_ENDED, _CLOSE_TRY_LATER = 4401, 1013
"""Why the WebSocket was closed: the session has ended; the database does not answer now."""


@dataclass(frozen=True, slots=True)
class Routes:
    """What the routes need."""

    accounts: AccountStore
    sessions: SessionStore
    clusters: ClusterRegistry
    methods: Mapping[str, RpcMethod]
    clock: Callable[[], float]
    static_dir: Path
    """The built page."""
    annotate_live: Callable[[pb.Live], None] = lambda _: None
    """Adds to each live message what is not of a cluster."""

    def create_app(self) -> Starlette:
        gateway = Gateway(self.clusters)

        async def call_manager(request: Request) -> Response:
            path = f"{request.path_params['service']}/{request.path_params['method']}"

            async def serve(requester: Requester) -> Message:
                method = self.methods.get(path)
                if method is None:
                    raise NotFound(f"there is no call {path[:100]!r}")
                requester.authorize(method.access)
                if requester.session is not None and method.access is not AccessLevel.ANONYMOUS:
                    _check_csrf_token(request.headers, requester)
                return await method.handler(await _parse_request(request, method.request_type), requester)

            return await self._handle_rpc(request, serve)

        async def call_cluster(request: Request) -> Response:
            path = f"{request.path_params['service']}/{request.path_params['method']}"

            async def serve(requester: Requester) -> Message:
                requester.authorize(AccessLevel.USER)
                _check_csrf_token(request.headers, requester)
                message = await _parse_request(request, gateway.request_type(path))
                return await gateway.forward(request.path_params["cluster"], path, message, requester)

            return await self._handle_rpc(request, serve)

        return Starlette(
            routes=[
                Route("/api/clusters/{cluster}/{service}/{method}", call_cluster, methods=["POST"]),
                Route("/api/{service}/{method}", call_manager, methods=["POST"]),
                WebSocketRoute("/api/live", self._serve_live),
                Route("/{path:path}", self._serve_file, methods=["GET"]),
            ]
        )

    # ------------------------------------------------------------ calls
    async def _handle_rpc(self, request: Request, serve: Callable[[Requester], Awaitable[Message]]) -> Response:
        as_json = request.headers.get("Content-Type", "").partition(";")[0].strip() == JSON
        requester = None
        try:
            _check_origin(request.headers)
            requester = await self._authenticate(request)
            message, status = await serve(requester), 200
        except HasysError as error:
            message, status = error_response(error)
        except Exception:
            log.exception("%s", request.url.path)
            message, status = pb.Refusal(code="unknown", message="the manager made a mistake; its log says more"), 500
        body = MessageToJson(message, indent=None) if as_json else message.SerializeToString()
        response = Response(body, status, SECURITY_HEADERS, JSON if as_json else PROTOBUF)
        if requester is not None and requester.cookie_secret is not None:
            _set_session_cookie(response, requester.cookie_secret, f"{_path_prefix(request.headers)}/")
        return response

    async def _authenticate(self, connection: HTTPConnection) -> Requester:
        address = connection.client.host if connection.client else ""
        requester = Requester(address, connection.headers.get("User-Agent", ""))
        if secret := connection.cookies.get(SESSION_COOKIE):
            try:
                requester.session = await self.sessions.authenticate(secret)
                requester.user = await self.accounts.find(requester.session.user_name)
            except (NotAuthenticated, NotFound):
                requester.session = None
        return requester

    # ------------------------------------------------------------ live
    async def _serve_live(self, socket: WebSocket) -> None:
        try:
            _check_origin(socket.headers)
            requester = await self._authenticate(socket)
            requester.authorize(AccessLevel.USER)
        except HasysError as error:
            await socket.accept()  # a page learns nothing of a refusal before that
            await socket.close(_CLOSE_TRY_LATER if isinstance(error, Unavailable) else _CLOSE_SESSION_ENDED)
            return
        await socket.accept()
        session = requester.session
        assert session is not None
        try:
            async with aclosing(stream_updates(self.clusters, requester, self.clock, self.annotate_live)) as messages:
                async for message in messages:
                    self.sessions.get(session.digest)
                    await socket.send_bytes(message.SerializeToString())
        except NotAuthenticated:
            await socket.close(_CLOSE_SESSION_ENDED)
        except (WebSocketDisconnect, RuntimeError) as error:
            if isinstance(error, RuntimeError) and "websocket.close" not in str(
                error
            ):  # so says uvicorn that it is over
                raise

    # ------------------------------------------------------------ the page
    async def _serve_file(self, request: Request) -> Response:
        """A file of the build, which has another name when it changes; for every other path the page itself."""
        path = (self.static_dir / request.path_params["path"].replace("\0", "")).resolve()
        gzipped = path.with_name(f"{path.name}.gz")  # the build has larger texts so alone
        exists = gzipped.is_file() or path.is_file()
        if exists and path.is_relative_to(self.static_dir.resolve()) and path.name != "index.html":
            cache_control = "public, max-age=31536000, immutable" if path.parent.name == "assets" else "no-cache"
            headers, media_type = (
                {**SECURITY_HEADERS, "Cache-Control": cache_control, "Vary": "Accept-Encoding"},
                guess_type(path.name)[0],
            )
            if not gzipped.is_file():
                return FileResponse(path, headers=headers, media_type=media_type)
            if "gzip" in request.headers.get("Accept-Encoding", ""):
                return FileResponse(gzipped, headers={**headers, "Content-Encoding": "gzip"}, media_type=media_type)
            return Response(gzip.decompress(gzipped.read_bytes()), headers=headers, media_type=media_type)
        if request.path_params["path"].startswith(("api/", "assets/")):
            return PlainTextResponse("there is nothing here\n", 404, SECURITY_HEADERS)
        index = self.static_dir / "index.html"
        if not index.exists():
            return PlainTextResponse("the page was not built: 'make web' builds it\n", 503, SECURITY_HEADERS)
        prefix = _path_prefix(request.headers)
        text = (
            index.read_text("utf-8")
            .replace('="./', f'="{prefix}/')
            .replace(_ROOT_PLACEHOLDER, f'{_ROOT_PLACEHOLDER[:-1]}{prefix}"')
        )
        return HTMLResponse(text, headers={**SECURITY_HEADERS, "Cache-Control": "no-cache"})


def error_response(error: HasysError) -> tuple[pb.Refusal, int]:
    """What the page is told, and the status of HTTP."""
    status, code = next((status, code) for error_type, status, code in _ERROR_STATUSES if isinstance(error, error_type))
    message = pb.Refusal(code=code, message=str(error))
    if isinstance(error, Invalid):
        message.faults.faults.extend(
            api_pb2.Fault(key=fault.ref.key(), field=fault.field, message=fault.message) for fault in error.faults
        )
    return message, status


async def _parse_request(request: Request, message_type: type[Message]) -> Message:
    """The request of the call. Raises ``Invalid``, ``TooLarge``."""
    body = bytearray()
    async for chunk in request.stream():
        body += chunk
        if len(body) > MAX_REQUEST_BYTES:
            raise TooLarge(f"the request is larger than {MAX_REQUEST_BYTES >> 20} MiB: split it")
    content_type = request.headers.get("Content-Type", "").partition(";")[0].strip()
    try:
        if content_type == JSON:
            return Parse(bytes(body) or b"{}", message_type())
        if content_type == PROTOBUF:
            return message_type.FromString(bytes(body))
    except (DecodeError, ParseError, UnicodeDecodeError) as error:
        raise Invalid((), f"the request cannot be read: {error}") from None
    raise Invalid((), f"Content-Type: give {PROTOBUF} or {JSON}")


def _check_origin(headers: Headers) -> None:
    """A browser says which site's page asks: only ours may. A reverse proxy says by which name browsers know it; a page
    of another site cannot add such a header."""
    origin = headers.get("Origin")
    if origin is not None and urlsplit(origin).netloc not in (headers.get("Host"), headers.get("X-Forwarded-Host")):
        raise Denied(f"a page of {origin[:100]} may not ask here: a reverse proxy must pass on the header Host")


def _check_csrf_token(headers: Headers, requester: Requester) -> None:
    """Somebody may have logged in anew in another tab: the page then looks who is there, and asks again."""
    expected = csrf_token(requester.session) if requester.session else ""
    if not hmac.compare_digest(headers.get(CSRF_HEADER, "").encode(), expected.encode()):
        raise NotAuthenticated(f"header {CSRF_HEADER}: send the token that the login returned")


def _set_session_cookie(response: Response, secret: str, path: str) -> None:
    if secret:
        response.set_cookie(
            SESSION_COOKIE, secret, 30 * 86400, path=path, secure=True, httponly=True, samesite="strict"
        )
    else:
        response.delete_cookie(SESSION_COOKIE, path, secure=True, httponly=True, samesite="strict")


def _path_prefix(headers: Headers) -> str:
    """Below which path a reverse proxy shows the page, as in /hasys; empty: it has a host of its own."""
    prefix = headers.get("X-Forwarded-Prefix", "").rstrip("/")
    return prefix if _SAFE_PREFIX.fullmatch(prefix) else ""
