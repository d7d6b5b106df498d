"""A client for the REST API of Patroni. Its methods block, and raise ``Refused``."""

import base64
import json
import ssl
from collections.abc import Mapping
from contextlib import closing, suppress
from http import HTTPStatus
from http.client import HTTPConnection, HTTPException, HTTPSConnection
from typing import Any
from urllib.parse import urlsplit

from hasys.features.migration.adoption.patroni.installation import lookup
from hasys.model.coded_messages import msg
from hasys.model.errors import Refused

TIMEOUT_SECONDS = 5.0
MAX_RESPONSE_BYTES = 1 << 20
WILDCARD_HOSTS = ("", "*", "0.0.0.0", "::")  # noqa: S104  # Only compared, never bound.


def split_address(address: object) -> tuple[str, int]:
    """Split a value such as ``10.0.0.1:8008`` or ``[::]:8008``."""
    host, _, port = str(address or "").rpartition(":")
    if not port.isdecimal():
        raise Refused(msg("adopt_patroni.no_rest_api", "restapi.listen is missing from Patroni's configuration"))
    return host.strip("[]"), int(port)


class ConcurrentChange(Refused):
    """Another client has changed Patroni's configuration during the request."""


class RestApi:
    """The API of the Patroni on this node, or of another member at ``url``.

    Certificates are not verified, so the password is sent only to this node's own Patroni.
    """

    def __init__(self, config: Mapping[str, Any], url: str = "") -> None:
        self._config, self._is_local = config, not url
        if not url:
            host, port = split_address(
                lookup(config, "restapi", "connect_address") or lookup(config, "restapi", "listen")
            )
            host = "localhost" if host in WILDCARD_HOSTS else f"[{host}]" if ":" in host else host
            url = f"{'https' if lookup(config, 'restapi', 'certfile') else 'http'}://{host}:{port}"
        self._url = urlsplit(url)

    def get(self, path: str) -> dict[str, Any]:
        return self._require_success("GET", path)

    def set_paused(self, is_paused: bool) -> None:
        """Pause or resume the whole cluster, and wake this member."""
        self._require_success("PATCH", "/config", {"pause": is_paused or None})

    def status(self) -> dict[str, Any]:
        """Return the member's status, or nothing if Patroni does not answer. hasys may answer in its place."""
        with suppress(Refused):
            if "patroni" in (status := self.get("/patroni")):
                return status
        return {}

    def is_leader(self) -> bool:
        """Return whether Patroni runs there and holds the leader key."""
        with suppress(Refused):
            status = self.get("/leader")
            return "patroni" in status and not status.get("cluster_unlocked")
        return False

    def _require_success(self, method: str, path: str, body: object = None) -> dict[str, Any]:
        refusal = Refused
        try:
            with closing(self._connect()) as connection:
                content = None if body is None else json.dumps(body)
                connection.request(method, path, content, self._authorization() if content else {})
                response = connection.getresponse()
                cause: object = f"{response.status} {response.reason}"
                if response.status == HTTPStatus.CONFLICT:
                    refusal = ConcurrentChange
                if response.status == 200 and isinstance(result := json.loads(response.read(MAX_RESPONSE_BYTES)), dict):
                    return result
        except (OSError, HTTPException, ValueError) as e:
            cause = e
        raise refusal(
            msg(
                "adopt_patroni.request_failed",
                "{method} {path} to Patroni at {address} failed: {cause}",
                method=method,
                path=path,
                address=self._url.netloc,
                cause=cause,
            )
        )

    def _connect(self) -> HTTPConnection:
        if self._url.scheme != "https":
            return HTTPConnection(self._url.netloc, timeout=TIMEOUT_SECONDS)
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
        section = lookup(self._config, "ctl" if lookup(self._config, "ctl", "certfile") else "restapi")
        if certificate := lookup(section, "certfile"):
            password = str(lookup(section, "keyfile_password") or "")
            context.load_cert_chain(certificate, lookup(section, "keyfile"), password)
        return HTTPSConnection(self._url.netloc, timeout=TIMEOUT_SECONDS, context=context)

    def _authorization(self) -> dict[str, str]:
        login = lookup(self._config, "restapi", "authentication")
        pair = (
            f"{lookup(login, 'username')}:{lookup(login, 'password')}"
            if login
            else lookup(self._config, "restapi", "auth")
        )
        return (
            {"Authorization": f"Basic {base64.b64encode(str(pair).encode()).decode()}"}
            if pair and self._is_local
            else {}
        )
