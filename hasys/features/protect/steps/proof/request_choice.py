"""Choose the HTTP request that passes through most of an application. Every request goes to this machine."""

import http.client
import re
import socket
import threading
import time
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass
from urllib.parse import quote, urljoin, urlsplit

from hasys.features.protect.steps.proof.activity import ActivityMeter
from hasys.features.protect.steps.proof.web_sites import WebSites, is_page
from hasys.model.coded_messages import msg
from hasys.model.errors import Refused
from hasys.monitors.http import AbortableConnection, Response, is_php_source, send_request, url_host

REQUEST_TIMEOUT_SECONDS = 30.0
SEARCH_SECONDS = 60.0
"""The time after which no further candidate is tried."""
MAX_CANDIDATES = 200
MAX_REDIRECTS = 5
_UNAUTHORIZED = 401
_TITLE = re.compile(r"<title[^<>]*>([^<]*)", re.IGNORECASE)
_JSON_KEY = re.compile(r'\s*\{\s*("\w+")')
_JSON_VERDICT = re.compile(r'(?i)"(?:status|state|health|healthy|ok|success|database|db)"\s*:\s*(?:"[a-z]+"|true)')
_WORDS = re.compile(r"[^\W\d]+(?: [^\W\d]+)*")
_TOKEN = re.compile(r"\d\w{15}")


@dataclass(frozen=True, slots=True)
class ProofRequest:
    """A request, and how the unprotected server answers it."""

    url: str
    status: int
    contains: str
    reaches: tuple[str, ...]
    is_static: bool
    command: str = ""
    """The shell command of a client, which takes the place of the URL."""

    @property
    def rank(self) -> tuple[int, bool, bool]:
        return len(self.reaches), self.status < 300, not self.is_static


class RequestChooser:
    """Sends requests to ``address``, which belongs to this machine, whatever host a URL names."""

    def __init__(self, address: str, ports: Collection[int], meter: ActivityMeter, owners: Mapping[int, str]) -> None:
        """``owners`` has the unit that listens on each port, as far as it is known."""
        self._address, self._ports, self._meter, self._owners = address, ports, meter, owners

    def examine(self, url: str) -> ProofRequest:
        """Return the request for a URL that the user has chosen. Raises :class:`Refused` if it does not work now."""
        try:
            final, response = self._follow(url)
            request = self._measure(final, response, is_explicit=True) if response.status < 500 else None
        except (OSError, http.client.HTTPException) as e:
            raise Refused(
                msg(
                    "proof.url_no_response", "{url} does not respond at {address} ({output}); correct --url",
                    url=url, address=self._address, output=e,
                )
            ) from None  # fmt: skip
        if request is None or request.status == 404:
            raise Refused(
                msg(
                    "proof.url_unusable",
                    "{url} does not work reliably on this server (status {status}); correct --url",
                    url=final, status=response.status,
                )
            )  # fmt: skip
        return request

    def search(self, sites: WebSites, unit_count: int) -> ProofRequest | None:
        """Return the best request that the sites offer, if there is one."""
        best, started = None, time.monotonic()
        seen: set[tuple[object, ...]] = set()
        for url in self._list_candidates(sites)[:MAX_CANDIDATES]:
            if time.monotonic() - started > SEARCH_SECONDS or (best and best.rank == (unit_count, True, True)):
                break
            try:
                final, response = self._follow(url)
                key = (port_of(final), urlsplit(final).path, response.status, find_marker([response.body]))
                if key in seen or not (response.status < 400 or response.status == _UNAUTHORIZED):
                    continue
                seen.add(key)
                quality = (response.status < 300, not _is_static(response))
                minimum = len(best.reaches) + (quality <= best.rank[1:]) if best else 0
                request = self._measure(final, response, minimum)
            except OSError, ValueError, http.client.HTTPException:
                continue
            if request is not None and (best is None or request.rank > best.rank):
                best = request
        return best

    def _list_candidates(self, sites: WebSites) -> list[str]:
        schemes = [(port, scheme) for port in sorted(self._ports) for scheme in self._find_scheme(port, sites.hosts[0])]
        return [
            f"{scheme}://{host}{'' if port == port_of(f'{scheme}:') else f':{port}'}{quote(path)}"
            for path in dict.fromkeys(("/", *sites.paths))
            for host in sites.hosts
            for port, scheme in schemes
        ]

    def _find_scheme(self, port: int, host: str) -> Iterator[str]:
        """Yield the scheme that a port speaks, if any. A TLS port answers plain text with status 400, or not at all."""
        expects_tls = port % 1000 == 443
        try:
            status = 0 if expects_tls else self._send(f"http://{host}:{port}/").status
        except TimeoutError:  # The first request may have to start the application.
            status = 200
        except OSError, http.client.HTTPException:
            status = 0
        if status in (0, 400):
            try:
                self._send(f"https://{host}:{port}/")
            except TimeoutError:  # Do not try plain HTTP: another timeout would use up the time of the search.
                pass
            except OSError, http.client.HTTPException:
                if expects_tls and self._serves_plain_http(port, host):
                    yield "http"
            else:
                yield "https"
                return
        if status:
            yield "http"

    def _serves_plain_http(self, port: int, host: str) -> bool:
        """Return whether the port serves plain HTTP. A TLS port rejects plain text or redirects it."""
        try:
            response = self._send(f"http://{host}:{port}/")
        except OSError, http.client.HTTPException:
            return False
        return response.status != 400 and not response.headers.get("Location", "").startswith("https:")

    def _follow(self, url: str) -> tuple[str, Response]:
        """Follow redirects for as long as this machine serves their target."""
        url = encode_url(url)
        first = url, response = url, self._send(url)
        for _ in range(MAX_REDIRECTS):
            target = _redirect_target(url, response)
            if not target or port_of(target) not in self._ports or not is_page(urlsplit(target).path):
                return url, response
            following = self._send(target)
            # The target may be another server, such as a login service, for which this one shows its default page.
            if following.status >= 400 or (url_host(target) != url_host(url) and _is_static(following)):
                return url, response
            url, response = target, following
        return first

    def _measure(
        self, url: str, first: Response, minimum: int = 0, *, is_explicit: bool = False
    ) -> ProofRequest | None:
        responses, owner = [first], self._owners.get(port_of(url), "")
        reaches = self._meter.find_reached(lambda: responses.append(self._send(url)), minimum, owner)
        if is_php_source(first.body) or any(response.status != first.status for response in responses):
            return None
        # An application may report an error with status 200. The text of a file is merely data that users edit.
        has_marker = is_explicit or len(reaches) > 1 or (b"<title" in first.body and not _is_static(first))
        marker = find_marker([response.body for response in responses]) if has_marker and first.status < 300 else ""
        return ProofRequest(url, first.status, marker, tuple(reaches), _is_static(first))

    def _send(self, url: str) -> Response:
        connection = AbortableConnection([self._address], REQUEST_TIMEOUT_SECONDS)
        timer = threading.Timer(REQUEST_TIMEOUT_SECONDS + 1, connection.abort)
        timer.start()
        try:
            response = send_request(url, connection, insecure=True)
            if connection.is_aborted:
                raise TimeoutError("timed out")
            return response
        finally:
            timer.cancel()


def port_of(url: str) -> int:
    parts = urlsplit(url)
    return parts.port or (443 if parts.scheme == "https" else 80)


def encode_url(url: str) -> str:
    """Return a URL in ASCII, as a browser would send it. Raises ``ValueError``."""
    parts = urlsplit(url)
    host = (
        parts.netloc if parts.netloc.isascii() else ":".join(p.encode("idna").decode() for p in parts.netloc.split(":"))
    )
    return quote(parts._replace(netloc=host, fragment="").geturl(), safe="%/:=&?~+!$,;'@()*[]")


def find_marker(bodies: Sequence[bytes]) -> str:
    """Return a short text that all the responses contain, and that names neither this machine nor a number."""
    text = bodies[0].decode(errors="replace")
    if key := _JSON_KEY.match(text):
        choices = [*_JSON_VERDICT.findall(text), key[1]]
    else:
        title = _TITLE.search(text)
        visible = title[1] if title else re.sub(r"<[^>]*>?", "\n", text[:4096])
        host = re.escape(socket.gethostname().partition(".")[0])
        choices = _WORDS.findall(re.sub(rf"(?i)&#?\w+;|\b{host}\b[\w.-]*|\b\w*\d\w*", "\n", visible))
        choices = sorted(choices, key=len, reverse=True) if title else choices
    return next((c[:60] for c in choices if len(c) > 1 and all(c.encode() in body for body in bodies)), "")


def _is_static(response: Response) -> bool:
    headers = response.headers
    return (
        "Last-Modified" in headers
        and "Set-Cookie" not in headers
        and ("ETag" in headers or "Cache-Control" not in headers)
    )


def _redirect_target(url: str, response: Response) -> str:
    """Return the target without the tokens of one session, or "" if the response is no usable redirect."""
    location = response.headers.get("Location", "") if 300 <= response.status < 400 else ""
    try:
        parts = urlsplit(encode_url(urljoin(url, location.encode("latin-1").decode())))
        if not (location and parts.scheme in ("http", "https") and parts.hostname) or parts.username or parts.port == 0:
            return ""
    except ValueError:
        return ""
    query = "&".join(item for item in parts.query.split("&") if not _TOKEN.search(item))
    return parts._replace(path=parts.path.partition(";")[0], query=query).geturl()
