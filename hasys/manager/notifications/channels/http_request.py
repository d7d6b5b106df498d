"""Send one HTTP request for a channel. Redirects are not followed, because they could leak the message."""

import http.client
from collections.abc import Callable, Mapping
from urllib.parse import urlsplit

from hasys.manager.notifications.channels.common import (
    CONTENT_STATUSES,
    TIMEOUT_SECONDS,
    ContentRejected,
    SendError,
    create_tls_context,
    format_response,
)
from hasys.model.coded_messages import msg
from hasys.model.errors import Refused

_MAX_BODY_BYTES = 2000
"""Only this much of a response body is read."""


def send_request(
    method: str,
    url: str,
    ca_pem: str,
    body: bytes = b"",
    headers: Mapping[str, str] | None = None,
    *,
    read: Callable[[http.client.HTTPResponse], bytes | str] = lambda response: response.read1(_MAX_BODY_BYTES),
    redact: Callable[[str], str] = str,
) -> str:
    """Send a request and return the status and the start of the body. Raises ``SendError`` unless the status is 2xx.

    ``read`` returns the body to show. ``redact`` removes secrets from the other parts of the response.
    """
    parts = urlsplit(url)
    hostname = parts.hostname or ""
    connection = http.client.HTTPConnection(hostname, parts.port, timeout=TIMEOUT_SECONDS)
    if parts.scheme == "https":
        connection = http.client.HTTPSConnection(
            hostname, parts.port, timeout=TIMEOUT_SECONDS, context=create_tls_context(ca_pem)
        )
    target = (parts.path or "/") + (f"?{parts.query}" if parts.query else "")
    try:
        connection.request(method, target, body or None, {"User-Agent": "hasys-manager", **(headers or {})})
        with connection.getresponse() as response:
            text = f"{response.status} {redact(response.reason)}: {format_response(read(response))}".rstrip(": ")
    except http.client.HTTPException as error:
        raise SendError(
            msg(
                "delivery.http_response_invalid",
                "invalid HTTP response: {output}",
                output=redact(str(error)) or type(error).__name__,
            )
        ) from None
    finally:
        connection.close()
    if 300 <= response.status < 400:
        raise SendError(
            msg(
                "delivery.redirected",
                "{output}: redirected to {url}; use that URL instead",
                output=text,
                url=format_response(redact(response.getheader("Location", "?"))),
            )
        )
    if body and response.status in CONTENT_STATUSES:
        raise ContentRejected(text)
    if not 200 <= response.status < 300:
        raise SendError(text)
    return text


def check_url(url: str) -> None:
    """Raise ``Refused`` unless ``url`` is a valid HTTP or HTTPS URL without credentials."""
    try:
        parts = urlsplit(url)
        usable = parts.scheme in ("http", "https") and parts.hostname and parts.port != 0 and url.isascii()
    except ValueError:
        usable = False
    if not usable or not url.isprintable() or " " in url:
        raise Refused(msg("contact.url_invalid", "url: must have the form https://HOST/PATH, without spaces"))
    if parts.username is not None:
        raise Refused(
            msg("contact.url_has_credentials", "url: a user name or password in the URL is not supported; remove it")
        )


def url_origin(url: str) -> str:
    """Return the scheme and host of a URL. The rest must not be shown, because it often contains a secret."""
    parts = urlsplit(url)
    return f"{parts.scheme}://{parts.netloc}"
