"""A web client with cookies, on the lab's client machine."""

import json
import struct
import zlib
from collections.abc import Mapping
from html.parser import HTMLParser
from typing import Any

from tests.support.lab.instrumented import Lab

HOST = "app.example"
PASSWORD = "Example-2468-pass"
_TIMEOUT_SECONDS = 150


class Browser:
    """Reaches :data:`HOST` at ``address``. The cookies stay valid when the address changes, as with DNS."""

    def __init__(self, lab: Lab, address: str) -> None:
        self.address = address
        self._client, self._directory = lab.client, lab.record.data

    def curl(self, *arguments: str) -> bytes:
        """Return the body of a response. Raises ``LabError`` for an error status."""
        cookies, body = str(self._directory / "cookies"), self._directory / "body"
        body.write_bytes(b"")
        self._client.run(
            "curl", "-sSLgf", "--noproxy", "*", "--connect-to", f"::{self.address}:", "--connect-timeout", "2",
            "-m", str(_TIMEOUT_SECONDS), "-b", cookies, "-c", cookies, "-e", f"http://{HOST}/", "-o", str(body),
            *arguments, timeout=_TIMEOUT_SECONDS + 10,
        )  # fmt: skip
        return body.read_bytes()

    def download(self, path: str, *options: str) -> bytes:
        return self.curl(*options, path if "://" in path else f"http://{HOST}{path}")

    def get(self, path: str, *options: str) -> str:
        return self.download(path, *options).decode(errors="replace")

    def post(self, path: str, fields: Mapping[str, str], upload: tuple[str, str] | None = None) -> str:
        """Send a form. ``upload`` names a file field, and the key of the :func:`picture` to send in it."""
        option = "--form-string" if upload else "--data-urlencode"
        options = [word for name, value in fields.items() for word in (option, f"{name}={value}")]
        if upload:
            options += ["-F", f"{upload[0]}=@{self.save_picture(upload[1])}"]
        return self.get(path, *options)

    def submit(
        self, page: str, fields: Mapping[str, str], upload: tuple[str, str] | None = None, action: str = ""
    ) -> str:
        """Fill in the form of a page that has the first of ``fields``, and send it with its hidden fields."""
        forms, text = _Forms(), self.get(page)
        forms.feed(text)
        hidden = [hidden for names, hidden in forms.found if next(iter(fields)) in names]
        assert hidden, f"{page} has no such form:\n{text[-2000:]}"
        return self.post(action or page, {**hidden[0], **fields}, upload)

    def call(self, path: str, request: Mapping[str, Any], *options: str) -> Any:
        """Return the result of a JSON-RPC request."""
        reply = json.loads(self.get(path, "--json", json.dumps({"id": 1, **request}), *options))
        assert "result" in reply, reply
        return reply["result"]

    def save_picture(self, key: str) -> str:
        file = self._directory / f"{key}.png"
        file.write_bytes(picture(key))
        return str(file)


def picture(key: str) -> bytes:
    """Return a PNG file whose pixels are the characters of ``key``."""
    chunks = (
        b"IHDR" + struct.pack(">IIBBBBB", len(key), 1, 8, 0, 0, 0, 0),
        b"IDAT" + zlib.compress(b"\0" + key.encode()),
        b"IEND",
    )
    framed = (struct.pack(">I", len(chunk) - 4) + chunk + struct.pack(">I", zlib.crc32(chunk)) for chunk in chunks)
    return b"\x89PNG\r\n\x1a\n" + b"".join(framed)


class _Forms(HTMLParser):
    def __init__(self) -> None:
        super().__init__()
        self.found: list[tuple[set[str], dict[str, str]]] = []
        """The names of each form's fields, and the values of its hidden fields."""

    def handle_starttag(self, tag, attrs) -> None:
        values = dict(attrs)
        if tag == "form":
            self.found.append((set(), {}))
        elif self.found and (name := values.get("name")):
            self.found[-1][0].add(name)
            if values.get("type") == "hidden":
                self.found[-1][1][name] = values.get("value") or ""
