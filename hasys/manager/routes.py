"""The HTTP layer of the manager: RPCs, the live WebSocket stream, the files of the web interface, and the help."""

import gzip
import hashlib
import hmac
import logging
import re
from collections.abc import Awaitable, Callable, Mapping
from contextlib import aclosing
from dataclasses import dataclass
from pathlib import Path, PureWindowsPath
from urllib.parse import quote, urlsplit

from google.protobuf.json_format import MessageToJson, Parse, ParseError
from google.protobuf.message import DecodeError, Message
from starlette.applications import Starlette
from starlette.datastructures import Headers, QueryParams
from starlette.requests import HTTPConnection, Request
from starlette.responses import HTMLResponse, PlainTextResponse, RedirectResponse, Response
from starlette.routing import Route, WebSocketRoute
from starlette.websockets import WebSocket, WebSocketDisconnect

from hasys.api.schema.errors import Denied, Invalid, Relist, TooLarge
from hasys.manager.auth.accounts import AccountStore, User
from hasys.manager.auth.second_factors import SecondFactorRequired
from hasys.manager.auth.sessions import NotAuthenticated, SessionStore
from hasys.manager.cluster_api_proxy import Gateway
from hasys.manager.cluster_registry import ClusterRegistry
from hasys.manager.live_updates import stream_updates
from hasys.manager.rpc_dispatch import AccessLevel, ReauthenticationRequired, Requester, RpcMethod
from hasys.manager.services.login import csrf_token
from hasys.manager.translation import LANGUAGE_HEADER, LANGUAGE_PARAMETER, translate_response, without_message_codes
from hasys.manager.v1 import manager_pb2 as pb
from hasys.model.coded_messages import encode_codes, msg
from hasys.model.errors import Conflict, HasysError, NotFound, Refused, Unavailable
from hasys.portable.media_types import guess_media_type

log = logging.getLogger("hasys.manager")

SESSION_COOKIE, CSRF_HEADER = "hasys-session", "Hasys-Token"
JSON, PROTOBUF = "application/json", "application/protobuf"
MAX_REQUEST_BYTES = 4 * 1024 * 1024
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
    (ReauthenticationRequired, 403, "reauthenticate"),
    (SecondFactorRequired, 403, "second-factor"),
    (Invalid, 400, "invalid"),
    (Denied, 403, "denied"),
    (TooLarge, 413, "invalid"),
    (NotFound, 404, "not-found"),
    (Conflict, 409, "conflict"),
    (Refused, 422, "refused"),
    (Unavailable, 503, "unavailable"),
    (HasysError, 504, "unknown"),
)
"""The HTTP status and error code for each error type. Subclasses come before their base classes."""
_HELP_DIR = Path(__file__).with_name("help")
_HELP_NOT_FOUND = """<!doctype html>
<title>hasys manual</title>
<p lang="en">This version of the manual has no such page. See the <a href="{root}/index.html">contents</a>.</p>
<p lang="ko">이 버전의 안내서에는 없는 페이지입니다. <a href="{root}/ko/index.html">목차</a>를 참고하십시오.</p>
"""
_SAFE_PREFIX = re.compile(r"(/[\w.~-]+)*", re.ASCII)
_ROOT_PLACEHOLDER = 'name="root" content=""'
"""The attributes in the built index.html that receive the path prefix of the web interface."""
_CLOSE_SESSION_ENDED, _CLOSE_TRY_LATER = 4401, 1013
"""The WebSocket close codes for a session that has ended and for a database that is unavailable."""


@dataclass(frozen=True, slots=True)
class Routes:
    """The HTTP handlers and their dependencies."""

    accounts: AccountStore
    sessions: SessionStore
    clusters: ClusterRegistry
    methods: Mapping[str, RpcMethod]
    clock: Callable[[], float]
    static_dir: Path
    """The directory with the built web interface."""
    annotate_live: Callable[[pb.Live], None] = lambda _: None
    """Adds the fields that belong to no cluster to each live message."""
    help_dir: Path = _HELP_DIR
    """The directory with the built manual, which is the online help."""

    def create_app(self) -> Starlette:
        gateway = Gateway(self.clusters, self.accounts)

        async def call_manager(request: Request) -> Response:
            path = f"{request.path_params['service']}/{request.path_params['method']}"

            async def serve(requester: Requester) -> Message:
                method = self.methods.get(path)
                if method is None:
                    raise NotFound(msg("manager_api.unknown_method", "unknown API method {path!r}", path=path[:100]))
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
                WebSocketRoute("/api/live", self._serve_live_updates),
                Route("/help", self._serve_help, methods=["GET"]),
                Route("/help/{path:path}", self._serve_help, methods=["GET"]),
                Route("/{path:path}", self._serve_static_file, methods=["GET"]),
            ]
        )

    # ------------------------------------------------------------ RPCs
    async def _handle_rpc(self, request: Request, serve: Callable[[Requester], Awaitable[Message]]) -> Response:
        """Authenticate a request, run ``serve``, and encode its result or error as the request specifies."""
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
            text = msg("manager_api.internal_error", "internal error in the web manager; see its log for details")
            message, status = pb.Refusal(code="unknown", message=text, codes=encode_codes(text)), 500
        message = translate_response(message, request.headers.get(LANGUAGE_HEADER, ""))
        body = MessageToJson(without_message_codes(message), indent=None) if as_json else message.SerializeToString()
        response = Response(body, status, SECURITY_HEADERS, JSON if as_json else PROTOBUF)
        if requester is not None and requester.cookie_secret is not None:
            _set_session_cookie(response, requester.cookie_secret, f"{_reverse_proxy_prefix(request.headers)}/")
        return response

    async def _authenticate(self, connection: HTTPConnection) -> Requester:
        """Identify the requester by the session cookie. The result is anonymous if there is no valid session."""
        address = connection.client.host if connection.client else ""
        requester = Requester(address, connection.headers.get("User-Agent", ""))
        if secret := connection.cookies.get(SESSION_COOKIE):
            try:
                requester.session = await self.sessions.authenticate(secret)
                requester.user = await self.accounts.find(requester.session.user_name)
                requester.recently_authenticated = self.sessions.is_recently_authenticated(requester.session)
            except NotAuthenticated, NotFound:
                requester.session = None
        return requester

    # ------------------------------------------------------------ live stream
    async def _serve_live_updates(self, socket: WebSocket) -> None:
        revision = self.accounts.revision
        try:
            _check_origin(socket.headers)
            requester = await self._authenticate(socket)
            requester.authorize(AccessLevel.USER)
        except HasysError as error:
            await socket.accept()  # a browser receives a close code only after the handshake
            await socket.close(_CLOSE_TRY_LATER if isinstance(error, Unavailable) else _CLOSE_SESSION_ENDED)
            return
        await socket.accept()
        session = requester.session
        assert session is not None
        language = QueryParams(socket.scope.get("query_string", b"")).get(LANGUAGE_PARAMETER, "")
        try:
            async with aclosing(stream_updates(self.clusters, requester, self.clock, self.annotate_live)) as messages:
                async for message in messages:
                    if revision != self.accounts.revision:
                        revision = self.accounts.revision
                        await self._require_same_permissions(requester.current_user)
                    self.sessions.get(session.digest)
                    await socket.send_bytes(translate_response(message, language).SerializeToString())
        except NotAuthenticated, NotFound:
            await socket.close(_CLOSE_SESSION_ENDED)
        except Relist, Unavailable:  # The page reconnects, and receives what its user may see now.
            await socket.close(_CLOSE_TRY_LATER)
        except (WebSocketDisconnect, RuntimeError) as error:
            if isinstance(error, RuntimeError) and "websocket.close" not in str(
                error
            ):  # uvicorn reports a closed connection this way
                raise

    async def _require_same_permissions(self, user: User) -> None:
        """Raise ``Relist`` if the account has changed in a way that can affect its roles."""
        current = await self.accounts.find(user.name)
        if (current.administrator, current.groups) != (user.administrator, user.groups):
            raise Relist(msg("authorization.permissions_changed", "your permissions have changed: list again"))

    # ------------------------------------------------------------ static files
    # The file handlers are not coroutines, so that Starlette runs their reads and digests in a worker thread.
    def _serve_static_file(self, request: Request) -> Response:
        """Serve a file of the build, or index.html for any other path.

        Assets can be cached indefinitely, because their names change with their content.
        """
        path = _find_file(self.static_dir, request.path_params["path"])
        if path is not None and path.name != "index.html":
            cache_control = "public, max-age=31536000, immutable" if path.parent.name == "assets" else "no-cache"
            return _file_response(path, request.headers, cache_control)
        if request.path_params["path"].startswith(("api/", "assets/")):
            return PlainTextResponse("not found\n", 404, SECURITY_HEADERS)
        index = self.static_dir / "index.html"
        if not index.exists():
            return PlainTextResponse("the web interface has not been built; run 'make web'\n", 503, SECURITY_HEADERS)
        prefix = _reverse_proxy_prefix(request.headers)
        text = (
            index.read_text("utf-8")
            .replace('="./', f'="{prefix}/')
            .replace(_ROOT_PLACEHOLDER, f'{_ROOT_PLACEHOLDER[:-1]}{prefix}"')
        )
        return HTMLResponse(text, headers={**SECURITY_HEADERS, "Cache-Control": "no-cache"})

    def _serve_help(self, request: Request) -> Response:
        """Serve a file of the manual. It needs no login, because it also explains how to reset a password."""
        if not self.help_dir.is_dir():
            return PlainTextResponse("the online help has not been built; run 'make docs'\n", 503, SECURITY_HEADERS)
        name, root = request.path_params.get("path", ""), f"{_reverse_proxy_prefix(request.headers)}/help"
        if path := _find_file(self.help_dir, name):
            return _file_response(path, request.headers, "no-cache")
        if index := _find_file(self.help_dir, f"./{name}/index.html"):
            # The links of a page are relative, so they work only from the page's own URL.
            page = quote(index.relative_to(self.help_dir.resolve()).as_posix())
            return RedirectResponse(f"{root}/{page}", headers=SECURITY_HEADERS)
        return HTMLResponse(_HELP_NOT_FOUND.format(root=root), 404, SECURITY_HEADERS)


def _find_file(directory: Path, name: str) -> Path | None:
    """Return the path of a file below ``directory`` that exists in plain or in compressed form, or else None."""
    name = name.replace("\0", "")
    if PureWindowsPath(name).anchor:  # Windows would log in to the server of a UNC path in order to resolve it.
        return None
    try:
        path = (directory / name).resolve()
        if directory.resolve() in path.parents and (_gzipped(path).is_file() or path.is_file()):
            return path
    except OSError:  # for example, the name is too long
        pass
    return None


def _gzipped(path: Path) -> Path:
    """Return the path of the compressed form of a file. The builds have large text files only in this form."""
    return path.with_name(f"{path.name}.gz")


def _file_response(path: Path, request_headers: Headers, cache_control: str) -> Response:
    """Return a file in an encoding that the client accepts, or status 304 if the client's cached copy is current."""
    headers = {**SECURITY_HEADERS, "Cache-Control": cache_control, "Vary": "Accept-Encoding"}
    media_type = guess_media_type(path.name)
    if _gzipped(path).is_file():
        path = _gzipped(path)
        if "gzip" not in request_headers.get("Accept-Encoding", ""):
            return Response(gzip.decompress(path.read_bytes()), headers=headers, media_type=media_type)
        encoding = {"Content-Encoding": "gzip"}
    else:
        encoding = {}
    # The size and the time do not identify a version, because reproducible builds can give every file the same time.
    content = path.read_bytes()
    headers["ETag"] = f'"{hashlib.sha256(content).hexdigest()[:32]}"'
    if request_headers.get("If-None-Match") == headers["ETag"]:
        return Response(status_code=304, headers=headers)
    return Response(content, headers={**headers, **encoding}, media_type=media_type)


def error_response(error: HasysError) -> tuple[pb.Refusal, int]:
    """Return the error message for the client and the HTTP status."""
    status, code = next((status, code) for error_type, status, code in _ERROR_STATUSES if isinstance(error, error_type))
    message = pb.Refusal(code=code, message=str(error), codes=encode_codes(str(error)))
    if isinstance(error, Invalid):
        message.faults.faults.extend(fault.to_proto() for fault in error.faults)
    return message, status


async def _parse_request(request: Request, message_type: type[Message]) -> Message:
    """Read the request body and decode it as JSON or protobuf. Raises ``Invalid`` or ``TooLarge``."""
    body = bytearray()
    async for chunk in request.stream():
        body += chunk
        if len(body) > MAX_REQUEST_BYTES:
            raise TooLarge(
                msg(
                    "manager_api.request_too_large",
                    "the request is larger than {limit} MiB; split it into smaller requests",
                    limit=MAX_REQUEST_BYTES >> 20,
                )
            )
    content_type = request.headers.get("Content-Type", "").partition(";")[0].strip()
    try:
        if content_type == JSON:
            return Parse(bytes(body) or b"{}", message_type())
        if content_type == PROTOBUF:
            return message_type.FromString(bytes(body))
    except (DecodeError, ParseError, UnicodeDecodeError) as error:
        raise Invalid(
            (), msg("manager_api.request_invalid", "cannot parse the request: {output}", output=error)
        ) from None
    raise Invalid(
        (),
        msg(
            "manager_api.content_type_invalid",
            "Content-Type must be {protobuf} or {json}",
            protobuf=PROTOBUF,
            json=JSON,
        ),
    )


def _check_origin(headers: Headers) -> None:
    """Raise ``Denied`` if a browser sent the request from a page of another site.

    A reverse proxy may pass the public host name in ``X-Forwarded-Host``. A page of another site cannot set that
    header.
    """
    origin = headers.get("Origin")
    if origin is not None and urlsplit(origin).netloc not in (headers.get("Host"), headers.get("X-Forwarded-Host")):
        raise Denied(
            msg(
                "manager_api.cross_origin",
                "cross-origin request from {origin} refused; a reverse proxy must forward the Host header",
                origin=origin[:100],
            )
        )


def _check_csrf_token(headers: Headers, requester: Requester) -> None:
    """Raise ``NotAuthenticated`` unless the request carries the CSRF token of its session.

    The token is outdated after a new login in another tab. The web interface then fetches the current user and retries.
    """
    expected = csrf_token(requester.session) if requester.session else ""
    if not hmac.compare_digest(headers.get(CSRF_HEADER, "").encode(), expected.encode()):
        raise NotAuthenticated(
            msg(
                "manager_api.csrf_token_invalid",
                "the header {header} must contain the token that the login returned",
                header=CSRF_HEADER,
            )
        )


def _set_session_cookie(response: Response, secret: str, path: str) -> None:
    """Set the session cookie, or delete it if ``secret`` is empty."""
    if secret:
        response.set_cookie(
            SESSION_COOKIE, secret, 30 * 86400, path=path, secure=True, httponly=True, samesite="strict"
        )
    else:
        response.delete_cookie(SESSION_COOKIE, path, secure=True, httponly=True, samesite="strict")


def _reverse_proxy_prefix(headers: Headers) -> str:
    """Return the path below which a reverse proxy serves the web interface, such as /hasys, or "" if there is none."""
    prefix = headers.get("X-Forwarded-Prefix", "").rstrip("/")
    return prefix if _SAFE_PREFIX.fullmatch(prefix) else ""
