"""Loopback ports and servers for the monitor checks."""

import http.server
import threading
from collections.abc import Iterator

import pytest

from tests.support import ports


class _Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        self.send_response(503 if self.path == "/busy" else 200)
        self.end_headers()
        self.wfile.write(f"all is fine at {self.path}".encode())

    def log_message(self, format: str, *args: object) -> None:
        return


@pytest.fixture
def web_port() -> Iterator[int]:
    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), _Handler) as server:
        thread = threading.Thread(target=server.serve_forever, kwargs={"poll_interval": 0.01})
        thread.start()
        yield server.server_address[1]
        server.shutdown()
        thread.join()


@pytest.fixture
def free_port() -> int:
    return ports.free_port()
