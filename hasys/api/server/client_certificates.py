"""Renew the certificates of the API's callers, and refuse those of a CA that has been replaced."""

import asyncio
import logging
import time
from contextlib import suppress
from pathlib import Path

from hasys.api.client.caller_certificate_identity import NODE
from hasys.api.join import certificate_channel as channel
from hasys.api.schema.errors import Denied
from hasys.api.server.call_context import CallContext
from hasys.config import NodeConfig
from hasys.model.coded_messages import msg
from hasys.model.errors import ConfigRefused, Refused
from hasys.util.certificate_validity import parse_issuer, read_subjects
from hasys.util.files import signature
from hasys.v1 import api_pb2 as api

log = logging.getLogger(__name__)

_CACHE_SECONDS = 3600


class ClientRenewals:
    """Serves ``Nodes.RenewCertificate``. Callers may poll, so a reply is reused until the CA directory changes."""

    def __init__(self, config: NodeConfig) -> None:
        self._config = config
        self._lock = asyncio.Lock()
        self._version: object = None
        self._replies: dict[bytes, channel.Reply] = {}

    async def renew(self, call: CallContext) -> api.RenewCertificateResponse:
        """Return the certificate that the authorized caller should use. Raises ``Denied`` or ``Refused``."""
        if call.caller.forwarded or call.caller.role == NODE:
            raise Denied(
                msg("api.renewal_denied", "only a client that is connected directly can renew its certificate")
            )
        reply = await asyncio.shield(self._get_reply(call))  # A caller that gives up must not free the helper's place.
        if reply.error:
            raise Refused(reply.error)
        return api.RenewCertificateResponse(certificate=reply.certificate.encode(), ca=reply.trusted.encode())

    async def _get_reply(self, call: CallContext) -> channel.Reply:
        async with self._lock:
            return await asyncio.to_thread(self._find_or_issue, call.peer_certificate, call.caller.name)

    def _find_or_issue(self, pem: bytes, name: str) -> channel.Reply:
        channel.require_ca_key(self._config)
        ca_dir = self._config.path.parent.parent / "ca"
        version = signature(ca_dir / "ca.crt"), signature(ca_dir / "ca.key"), time.time() // _CACHE_SECONDS
        if version != self._version:
            self._version, self._replies = version, {}
        if pem not in self._replies:
            if (reply := channel.run_helper(self._config, channel.ClientRenewal(pem.decode()))).error:
                return reply
            self._replies[pem] = reply
            if reply.certificate.encode() != pem:
                log.info("renewed the client certificate of %s", name)
        return self._replies[pem]


class TrustedIssuers:
    """The CAs that this member trusts now. TLS checks them only when a connection begins."""

    def __init__(self, file: Path) -> None:
        self._file = file
        self._version: object = None
        self._subjects: frozenset[bytes] = frozenset()
        self._retired: frozenset[bytes] = frozenset()
        self._announced: frozenset[bytes] = frozenset()
        self._reload()

    def check(self, pem: bytes) -> None:
        """Raise ``Denied`` if the CA of this certificate has been retired."""
        self._reload()
        if self._retired and parse_issuer(pem) in self._retired:
            raise Denied(
                msg(
                    "authentication.retired_ca",
                    "the cluster's CA was replaced: renew the client certificate with 'hasys cluster cert renew "
                    "DIRECTORY' on a server that has the CA key",
                )
            )

    def has_new_retirement(self) -> bool:
        """Return whether a CA has been retired since the last call."""
        self._reload()
        announced, self._announced = self._announced, self._retired
        return not self._retired <= announced

    def _reload(self) -> None:
        if (version := signature(self._file)) != self._version:
            with suppress(ConfigRefused):  # An unreadable file locks nobody out.
                subjects = read_subjects(self._file)
                self._retired = (self._retired | self._subjects) - subjects
                self._version, self._subjects = version, subjects
