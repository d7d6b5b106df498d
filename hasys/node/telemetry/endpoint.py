"""The HTTP endpoint that Prometheus scrapes. It serves only GET /metrics."""

from __future__ import annotations

from collections.abc import Awaitable, Callable

from hasys.util import http_server
from hasys.util.http_server import HttpResponse

PageRenderer = Callable[[], Awaitable[bytes]]
CONTENT_TYPE = "text/plain; version=0.0.4; charset=utf-8"


class MetricsEndpoint(http_server.HttpServer):
    """Serves the output of ``render`` as /metrics on one address."""

    def __init__(self, render: PageRenderer, address: str, port: int) -> None:
        async def handle(path: str) -> HttpResponse:
            if path != "/metrics":
                return HttpResponse(404, b"not found; this server provides only /metrics\n")
            return HttpResponse(200, await render(), CONTENT_TYPE)

        super().__init__(handle, address, port, "metrics")
