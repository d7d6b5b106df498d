"""An S3 server in memory with conditional writes, and with the defects that an arbiter must refuse or survive.

``python -m tests.support.arbiter.bucket_mock ADDRESS PORT DIRECTORY`` runs it as a process.
"""

import hashlib
import ssl
import sys
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from urllib.parse import quote, unquote

BUCKET, ACCESS_KEY, SECRET_KEY = "locks", "test-access-key", "test/secret+key"


def write_credentials(file: Path, access_key: str = ACCESS_KEY, secret_key: str = SECRET_KEY) -> Path:
    file.write_text(f"[default]\naws_access_key_id = {access_key}\naws_secret_access_key = {secret_key}\n")
    file.chmod(0o600)
    return file


class BucketMock(ThreadingHTTPServer):
    """One bucket. It checks the access key, but not the signature."""

    daemon_threads = True

    def __init__(self, address: str = "127.0.0.1", port: int = 0, directory: Path | None = None) -> None:
        """``directory`` keeps the objects across a restart."""
        super().__init__((address, port), _Handler)
        self.endpoint = f"http://{address}:{self.server_port}"
        self.objects = {unquote(file.name): file.read_bytes() for file in directory.glob("*%2F*")} if directory else {}
        self._directory = directory
        self.lock = threading.Lock()
        self.ignored_header = ""
        self.checks_before_body = False
        """Whether a condition is evaluated when the headers arrive, and not when the object is replaced."""
        self.cached: dict[str, bytes] = {}
        """The objects that a GET returns instead of the stored ones."""
        self.is_versioned = self.rejects_quotes = self.delays_next_put = False
        self.limits_rate = False
        """Whether a second write to an object is refused, as it is within one second in Cloudflare R2."""
        self._delayed: list[tuple[str, bytes, dict[str, str]]] = []

    def use_tls(self, certificate: Path, key: Path) -> None:
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(certificate, key)
        self.socket = context.wrap_socket(self.socket, server_side=True, do_handshake_on_connect=False)
        self.endpoint = self.endpoint.replace("http:", "https:")

    def is_satisfied(self, key: str, headers: dict[str, str]) -> bool:
        current = _etag(self.objects[key]) if key in self.objects else None
        current = current.strip('"') if current and self.rejects_quotes else current
        conditions = {name: value for name, value in headers.items() if name != self.ignored_header}
        return conditions.get("if-match", current) == current and not ("if-none-match" in conditions and current)

    def put(self, key: str, body: bytes, headers: dict[str, str]) -> int:
        """Execute a PUT and return its status. A delayed one is answered like a timeout in a proxy."""
        with self.lock:
            if self.delays_next_put:
                self.delays_next_put = False
                self._delayed.append((key, body, headers))
                return 504
            if self.limits_rate and key in self.objects:
                return 429
            if not self.is_satisfied(key, headers):
                return 412
            self.objects[key] = body
            if self._directory is not None:
                (self._directory / "new").write_bytes(body)
                (self._directory / "new").rename(self._directory / quote(key, safe=""))
            return 200

    def execute_delayed_put(self) -> int:
        return self.put(*self._delayed.pop())

    def handle_error(self, request: object, client_address: object) -> None:
        """Ignore clients that the test has killed."""


def _etag(content: bytes) -> str:
    return f'"{hashlib.sha256(content).hexdigest()}"'


class _Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True
    server: BucketMock

    def _handle(self) -> None:
        server, headers = self.server, {name.lower(): value for name, value in self.headers.items()}
        bucket, _, key = self.path[1:].partition("/")
        is_approved = server.checks_before_body and server.is_satisfied(key, headers)
        body = self.rfile.read(int(headers.get("content-length", 0)))
        if f"={ACCESS_KEY}/" not in headers.get("authorization", ""):
            self._reply(403, b"<Error><Code>InvalidAccessKeyId</Code></Error>")
        elif bucket != BUCKET:
            self._reply(404, b"<Error><Code>NoSuchBucket</Code></Error>")
        elif self.command == "PUT":
            self._reply(server.put(key, body, {} if is_approved else headers), b"", _etag(body))
        else:
            with server.lock:
                content = server.cached.get(key) or server.objects.get(key)
            if content is None:
                self._reply(404, b"<Error><Code>NoSuchKey</Code></Error>")
            else:
                self._reply(200, content, _etag(content))

    do_GET = do_PUT = _handle  # noqa: N815

    def _reply(self, status: int, body: bytes, etag: str = "") -> None:
        self.send_response(status)
        self.send_header("content-length", str(len(body)))
        self.send_header("etag", etag)
        self.send_header("x-amz-version-id", "1" if self.server.is_versioned else "null")
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, format: str, *args: object) -> None:
        """Log nothing."""


@contextmanager
def serving(server: BucketMock) -> Iterator[BucketMock]:
    """Run the server in a thread."""
    with server:
        thread = threading.Thread(target=server.serve_forever, args=(0.01,))
        thread.start()
        try:
            yield server
        finally:
            server.shutdown()
            thread.join()


if __name__ == "__main__":
    BucketMock(sys.argv[1], int(sys.argv[2]), Path(sys.argv[3])).serve_forever()
