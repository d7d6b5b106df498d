"""A minimal S3 client for the arbiter: GET and PUT of small objects, with path-style URLs and Signature Version 4.

It never repeats a request and follows no redirect, because its caller must know about every write that may still land.
"""

import hashlib
import hmac
import http.client
import re
import select
import ssl
import time
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from urllib.parse import quote, urlsplit

from hasys.config.arbiter import CA_FILE, CREDENTIALS_FILE, ArbiterLocation, parse_credentials
from hasys.model.coded_messages import concat, msg
from hasys.model.errors import Refused
from hasys.util.files import check_private, path_exists, read_regular
from hasys.util.verifying_tls import create_verifying_context

MAX_BODY_BYTES = 64 * 1024


@dataclass(frozen=True, slots=True)
class Response:
    status: int
    etag: str
    body: bytes
    is_versioned: bool
    """Whether the bucket retains every version of the object."""

    @property
    def error_code(self) -> str:
        """The code in an error document, such as ``NoSuchKey``. The rest is not shown, because it quotes the key."""
        match = re.search(rb"<Code>(\w{1,64})</Code>", self.body)
        return match[1].decode() if match else ""


def sign(
    method: str, path: str, headers: Mapping[str, str], region: str, credentials: tuple[str, str]
) -> dict[str, str]:
    """Return the headers with ``authorization``. Their names must be in lower case and include the two of S3."""
    names = sorted(headers)
    lines = [f"{name}:{headers[name]}" for name in names]
    request = "\n".join([method, path, "", *lines, "", ";".join(names), headers["x-amz-content-sha256"]])
    scope = (headers["x-amz-date"][:8], region, "s3", "aws4_request")
    digest = hashlib.sha256(request.encode()).hexdigest()
    key = f"AWS4{credentials[1]}".encode()
    for part in (*scope, "\n".join(["AWS4-HMAC-SHA256", headers["x-amz-date"], "/".join(scope), digest])):
        key = hmac.digest(key, part.encode(), "sha256")
    fields = f"Credential={'/'.join((credentials[0], *scope))}, SignedHeaders={';'.join(names)}, Signature={key.hex()}"
    return {**headers, "authorization": f"AWS4-HMAC-SHA256 {fields}"}


class S3Connection:
    """One HTTP connection to a bucket. Its methods raise ``Refused``, after which it must be closed."""

    def __init__(
        self,
        location: ArbiterLocation,
        directory: Path,
        timeout: float,
        keys: str = CREDENTIALS_FILE,
        ca_file: str = CA_FILE,
    ) -> None:
        """Load the credentials and the optional CA certificate from ``directory``. ``timeout`` is in seconds."""
        self._location = location
        self._credentials = _load_credentials(directory / keys)
        url = urlsplit(location.endpoint)
        self._host = url.netloc.removesuffix(":443" if url.scheme == "https" else ":80")
        self._http = http.client.HTTPConnection(self._host, timeout=timeout)
        if url.scheme == "https":
            with self._translating_errors():
                ca = directory / ca_file
                context = create_verifying_context(ca if path_exists(ca) else None)
            self._http = http.client.HTTPSConnection(self._host, timeout=timeout, context=context)

    def close(self) -> None:
        self._http.close()

    def request(self, method: str, key: str, body: bytes = b"", etag: str | None = None) -> Response:
        """Send a request and return the response. ``etag`` makes it conditional, and "" stands for no object."""
        if self._http.sock is not None and self.wait_readable(0):
            self.close()  # The server has closed the idle connection.
        self.send(method, key, body, etag)
        return self.receive()

    def send(self, method: str, key: str, body: bytes, etag: str | None, *, withheld: int = 0) -> None:
        """Send a request, except for the last ``withheld`` bytes of its body."""
        path = quote(f"/{self._location.path}/{key}")
        headers = {
            "host": self._host,
            "x-amz-date": time.strftime("%Y%m%dT%H%M%SZ", time.gmtime()),
            "x-amz-content-sha256": hashlib.sha256(body).hexdigest(),
            **({} if etag is None else {"if-match": etag} if etag else {"if-none-match": "*"}),
        }
        headers = sign(method, path, headers, self._location.region, self._credentials)
        headers |= {"cache-control": "no-cache, no-store", **({"content-length": str(len(body))} if body else {})}
        with self._translating_errors():
            self._http.request(method, path, body[: len(body) - withheld] or None, headers)

    def send_rest(self, data: bytes) -> None:
        with self._translating_errors():
            self._http.send(data)

    def wait_readable(self, timeout: float) -> bool:
        """Return whether the server sends something or closes the connection within ``timeout`` seconds."""
        return bool(select.select([self._http.sock], [], [], timeout)[0])

    def receive(self) -> Response:
        with self._translating_errors():
            response = self._http.getresponse()
            body = response.read(MAX_BODY_BYTES)
            if not response.isclosed():
                response.close()
                self.close()
        version = response.getheader("x-amz-version-id", "null")
        return Response(response.status, response.getheader("etag", "").strip(), body, version not in ("null", ""))

    @contextmanager
    def _translating_errors(self) -> Iterator[None]:
        try:
            yield
        except ssl.SSLCertVerificationError as e:
            raise Refused(
                msg(
                    "arbiter_s3.untrusted_certificate",
                    "{address}: the certificate is not trusted ({error}); for a private CA, use --arbiter-ca",
                    address=self._location.endpoint,
                    error=e.verify_message,
                )
            ) from None
        except (OSError, http.client.HTTPException, ValueError) as e:
            reason = (e.strerror or str(e)) if isinstance(e, OSError) else type(e).__name__
            raise Refused(concat(self._location.endpoint, ": ", reason)) from None


def _load_credentials(file: Path) -> tuple[str, str]:
    try:
        check_private(file)
        return parse_credentials(read_regular(file), file)
    except OSError as e:
        raise Refused(
            msg(
                "arbiter_s3.credentials_unreadable",
                "{path}: {output}; copy this file with the bucket's credentials from the other node",
                path=file,
                output=e.strerror,
            )
        ) from None
