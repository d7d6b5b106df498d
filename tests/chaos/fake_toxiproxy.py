"""A small implementation of the Toxiproxy HTTP API, for machines on which Toxiproxy cannot be installed.

It supports the toxics that our tests use (see ``tests.chaos.toxics``) and rejects all others.
tests/chaos/test_fake_toxiproxy.py specifies the behavior that both servers must have, and also runs against the real
server if ``TOXIPROXY_ADDRESS`` (``HOST:PORT``) is set.

Usage: ``python -m tests.chaos.fake_toxiproxy [HOST:PORT]``. The address is printed once the server is listening.
"""

import asyncio
import json
import sys
from collections.abc import Callable
from typing import Any

from tests.chaos.toxics import TOXIC_ATTRIBUTES, ProxiedConnection, Toxic

VERSION = "2.0.0-standin"
MAX_BODY_BYTES = 1024 * 1024

Json = dict[str, Any]


class ApiError(Exception):
    """An API error with its message and HTTP status."""

    def __init__(self, text: str, status: int) -> None:
        super().__init__(text)
        self.status = status


class Proxy:
    """A listener that forwards its connections to an upstream address while it is enabled."""

    def __init__(self, name: str, listen: str, upstream: str) -> None:
        self.name, self.listen, self.upstream = name, listen, upstream
        self.toxics: dict[str, Toxic] = {}
        self._connections: set[ProxiedConnection] = set()
        self._server: asyncio.Server | None = None

    @property
    def enabled(self) -> bool:
        return self._server is not None

    async def enable(self) -> None:
        """Start listening. Raise ``OSError`` if the address cannot be bound."""
        if self._server is None:
            host, _, port = self.listen.rpartition(":")
            self._server = await asyncio.start_server(self._serve, host, int(port))
            host, port = self._server.sockets[0].getsockname()[:2]
            self.listen = f"{host}:{port}"

    def disable(self) -> None:
        """Stop listening and drop every connection."""
        if self._server is not None:
            self._server.close()
            self._server = None
        for connection in tuple(self._connections):
            connection.drop(False)

    async def _serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        host, _, port = self.upstream.rpartition(":")
        try:
            server = await asyncio.open_connection(host, int(port))
        except OSError:
            writer.close()
            return
        connection = ProxiedConnection((reader, writer), server, self._toxics_for)
        self._connections.add(connection)
        try:
            if self.enabled:
                await connection.run()
        finally:
            connection.drop(False)
            self._connections.discard(connection)

    def _toxics_for(self, stream: str) -> list[Toxic]:
        return [toxic for toxic in self.toxics.values() if toxic.stream == stream]

    def on_toxics_changed(self) -> None:
        """Notify every connection that the toxics have changed."""
        for connection in tuple(self._connections):
            connection.on_toxics_changed()

    def to_json(self) -> Json:
        """Return the representation that the HTTP API uses."""
        return {
            "name": self.name, "listen": self.listen, "upstream": self.upstream, "enabled": self.enabled,
            "toxics": [toxic.to_json() for toxic in self.toxics.values()],
        }  # fmt: skip


class ToxiproxyApi:
    """The API without its HTTP transport. It maps a method, path and body to a status and a response."""

    def __init__(self) -> None:
        self._proxies: dict[str, Proxy] = {}

    async def handle(self, method: str, path: str, body: Json | list[Json]) -> tuple[int, object]:
        """Handle one request. Raise :class:`ApiError` if the request is rejected."""
        match method, path.strip("/").split("/"):
            case "GET", ["version"]:
                return 200, {"version": VERSION}
            case "POST", ["reset"]:
                return await self._reset()
            case "GET", ["proxies"]:
                return 200, {name: proxy.to_json() for name, proxy in self._proxies.items()}
            case "POST", ["proxies"]:
                return 201, (await self._create(_require_mapping(body))).to_json()
            case "POST", ["populate"]:
                return 201, {"proxies": [(await self._ensure_proxy(_require_mapping(spec))).to_json() for spec in body]}
            case _, ["proxies", name]:
                return await self._handle_proxy(method, self._get_proxy(name), body)
            case _, ["proxies", name, "toxics"]:
                return self._handle_toxics(method, self._get_proxy(name), body)
            case _, ["proxies", name, "toxics", toxic]:
                return self._handle_toxic(method, self._get_proxy(name), toxic, body)
        raise ApiError("no such page", 404)

    def _get_proxy(self, name: str) -> Proxy:
        if name not in self._proxies:
            raise ApiError("proxy not found", 404)
        return self._proxies[name]

    async def _reset(self) -> tuple[int, object]:
        for proxy in self._proxies.values():
            proxy.toxics.clear()
            proxy.on_toxics_changed()
            await self._enable(proxy)
        return 204, None

    async def _create(self, body: Json) -> Proxy:
        for key in ("name", "upstream"):
            if not isinstance(body.get(key), str) or not body[key]:
                raise ApiError(f"missing required field: {key}", 400)
        if body["name"] in self._proxies:
            raise ApiError("proxy already exists", 409)
        proxy = Proxy(body["name"], body.get("listen") or "127.0.0.1:0", body["upstream"])
        if body.get("enabled", True):
            await self._enable(proxy)
        self._proxies[proxy.name] = proxy
        return proxy

    async def _ensure_proxy(self, body: Json) -> Proxy:
        """Return the existing proxy if its addresses match ``body``. Otherwise create or replace the proxy."""
        old = self._proxies.get(body.get("name", ""))
        if old is not None:
            if (old.listen, old.upstream) == (body.get("listen"), body.get("upstream")):
                return old
            old.disable()
            del self._proxies[old.name]
        return await self._create(body)

    async def _enable(self, proxy: Proxy) -> None:
        try:
            await proxy.enable()
        except OSError as e:
            raise ApiError(str(e), 500) from None

    async def _handle_proxy(self, method: str, proxy: Proxy, body: Json | list[Json]) -> tuple[int, object]:
        if method == "DELETE":
            proxy.disable()
            del self._proxies[proxy.name]
            return 204, None
        if method in ("POST", "PATCH"):
            change = _require_mapping(body)
            address_changed = [change.get(key) not in (None, getattr(proxy, key)) for key in ("listen", "upstream")]
            if any(address_changed):
                proxy.disable()
                proxy.listen, proxy.upstream = (
                    change.get("listen", proxy.listen),
                    change.get("upstream", proxy.upstream),
                )
            if change.get("enabled", True):
                await self._enable(proxy)
            else:
                proxy.disable()
        return 200, proxy.to_json()

    def _handle_toxics(self, method: str, proxy: Proxy, body: Json | list[Json]) -> tuple[int, object]:
        if method == "POST":
            toxic = _parse_toxic(_require_mapping(body))
            if toxic.name in proxy.toxics:
                raise ApiError("toxic already exists", 409)
            proxy.toxics[toxic.name] = toxic
            proxy.on_toxics_changed()
            return 200, toxic.to_json()
        return 200, [toxic.to_json() for toxic in proxy.toxics.values()]

    def _handle_toxic(self, method: str, proxy: Proxy, name: str, body: Json | list[Json]) -> tuple[int, object]:
        if name not in proxy.toxics:
            raise ApiError("toxic not found", 404)
        toxic = proxy.toxics[name]
        if method == "DELETE":
            del proxy.toxics[name]
            proxy.on_toxics_changed()
            return 204, None
        if method in ("POST", "PATCH"):
            change = _require_mapping(body)
            toxic.attributes = {**toxic.attributes, **_parse_attributes(toxic.type, change.get("attributes", {}))}
            toxic.toxicity = float(change.get("toxicity", toxic.toxicity))
        return 200, toxic.to_json()


def _require_mapping(body: object) -> Json:
    if not isinstance(body, dict):
        raise ApiError("bad request body: expected a mapping", 400)
    return body


def _parse_toxic(body: Json) -> Toxic:
    kind, stream = body.get("type", ""), body.get("stream", "downstream") or "downstream"
    if stream not in ("upstream", "downstream"):
        raise ApiError("stream was invalid, can be either upstream or downstream", 400)
    if kind not in TOXIC_ATTRIBUTES:
        raise ApiError("invalid toxic type", 400)
    attributes = {**TOXIC_ATTRIBUTES[kind], **_parse_attributes(kind, body.get("attributes", {}))}
    return Toxic(body.get("name") or f"{kind}_{stream}", kind, stream, float(body.get("toxicity", 1.0)), attributes)


def _parse_attributes(kind: str, attributes: object) -> dict[str, int]:
    if not isinstance(attributes, dict) or not all(isinstance(v, int) for v in attributes.values()):
        raise ApiError("bad request body: attributes are whole numbers", 400)
    return {key: value for key, value in attributes.items() if key in TOXIC_ATTRIBUTES[kind]}


async def _serve_connection(api: ToxiproxyApi, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    """Serve a single HTTP request and close the connection."""
    try:
        head = (await reader.readuntil(b"\r\n\r\n")).decode("latin-1").split("\r\n")
        method, path, _ = head[0].split(" ", 2)
        headers = {k.strip().lower(): v.strip() for k, _, v in (line.partition(":") for line in head[1:])}
        raw = await reader.readexactly(min(int(headers.get("content-length", "0")), MAX_BODY_BYTES))
        status, response = await _dispatch(api, method, path, raw)
        data = b"" if response is None else json.dumps(response).encode()
        writer.write(
            f"HTTP/1.1 {status} -\r\nContent-Type: application/json\r\nContent-Length: {len(data)}\r\n"
            "Connection: close\r\n\r\n".encode()
            + data
        )
        await writer.drain()
    except OSError, asyncio.IncompleteReadError, asyncio.LimitOverrunError, ValueError:
        pass  # The client is gone or did not send HTTP, so no reply is possible.
    finally:
        writer.close()


async def _dispatch(api: ToxiproxyApi, method: str, path: str, raw: bytes) -> tuple[int, object]:
    try:
        return await api.handle(method, path, json.loads(raw) if raw else {})
    except ApiError as e:
        return e.status, {"error": str(e), "status": e.status}
    except ValueError as e:
        return 400, {"error": f"bad request body: {e}", "status": 400}


async def serve(address: str, on_ready: Callable[[str], None]) -> None:
    """Serve the API until cancelled. Call ``on_ready`` with the bound address once the server is listening."""
    host, _, port = address.rpartition(":")
    api = ToxiproxyApi()
    server = await asyncio.start_server(lambda r, w: _serve_connection(api, r, w), host, int(port))
    bound = server.sockets[0].getsockname()
    on_ready(f"{bound[0]}:{bound[1]}")
    async with server:
        await server.serve_forever()


def main() -> None:
    """Serve until killed."""
    address = sys.argv[1] if len(sys.argv) > 1 else "127.0.0.1:8474"
    asyncio.run(serve(address, lambda bound: print(bound, flush=True)))


if __name__ == "__main__":
    main()
