"""A server on the loopback address with the part of the S3 API that pgBackRest uses for files below 5 MiB."""

import ssl
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from html import escape
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from urllib.parse import parse_qs, unquote, urlsplit
from xml.etree import ElementTree

BUCKET, ACCESS_KEY = "backups", "test-access-key"


class S3Mock(ThreadingHTTPServer):
    """One bucket in memory. It checks the access key, but not the signature."""

    def __init__(self, certificate: Path, key: Path) -> None:
        super().__init__(("127.0.0.1", 0), _Handler)
        self.objects: dict[str, bytes] = {}
        self.accepts_writes = True
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(certificate, key)
        self.socket = context.wrap_socket(self.socket, server_side=True, do_handshake_on_connect=False)

    def handle_error(self, request: object, client_address: object) -> None:
        """Ignore clients that the test has killed."""


class _Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True
    server: S3Mock

    def _handle(self) -> None:
        url, objects = urlsplit(self.path), self.server.objects
        name = unquote(url.path).removeprefix(f"/{BUCKET}").lstrip("/")
        query = {key: values[0] for key, values in parse_qs(url.query).items()}
        body = self.rfile.read(int(self.headers.get("content-length", 0)))
        is_write = self.command in ("PUT", "POST", "DELETE")
        if ACCESS_KEY not in self.headers.get("authorization", "") or (is_write and not self.server.accepts_writes):
            self._reply(403)
        elif self.command == "PUT":
            objects[name] = body
            self._reply(200)
        elif is_write:
            keys = ElementTree.fromstring(body).iter("Key") if body else ()
            for key in (name, *(element.text or "" for element in keys)):
                objects.pop(key, None)
            self._reply(200)
        elif not name:
            self._reply(200, self._list(query.get("prefix", ""), has_delimiter="delimiter" in query))
        elif name not in objects:
            self._reply(404)
        else:
            first, _, last = self.headers.get("range", "bytes=0-").removeprefix("bytes=").partition("-")
            self._reply(200, objects[name][int(first) : int(last) + 1 if last else None])

    do_GET = do_HEAD = do_PUT = do_POST = do_DELETE = _handle  # noqa: N815

    def _list(self, prefix: str, *, has_delimiter: bool) -> bytes:
        entries = set()
        for name, content in list(self.server.objects.items()):
            if not name.startswith(prefix):
                continue
            directory, slash, _ = name.removeprefix(prefix).partition("/")
            entries.add(
                f"<CommonPrefixes><Prefix>{escape(prefix + directory)}/</Prefix></CommonPrefixes>"
                if has_delimiter and slash
                else f"<Contents><Key>{escape(name)}</Key><Size>{len(content)}</Size>"
                "<LastModified>2026-01-01T00:00:00.000Z</LastModified></Contents>"
            )
        return f"<ListBucketResult><IsTruncated>false</IsTruncated>{''.join(entries)}</ListBucketResult>".encode()

    def _reply(self, status: int, body: bytes = b"") -> None:
        self.send_response(status)
        self.send_header("content-length", str(len(body)))
        self.send_header("last-modified", "Thu, 01 Jan 2026 00:00:00 GMT")
        self.end_headers()
        if self.command != "HEAD":
            self.wfile.write(body)

    def log_message(self, format: str, *args: object) -> None:
        """Log nothing."""


@contextmanager
def run_s3_mock(certificate: Path, key: Path) -> Iterator[S3Mock]:
    """Run the server in a thread."""
    with S3Mock(certificate, key) as server:
        thread = threading.Thread(target=server.serve_forever)
        thread.start()
        try:
            yield server
        finally:
            server.shutdown()
            thread.join()
