"""Keep the certificate with which a manager or a fallback notifier connects to a cluster up to date."""

import asyncio
import logging
from contextlib import suppress

from hasys.api.client import Client
from hasys.api.client.certificate_renewal import credentials_of, renew_certificate
from hasys.api.schema.unfinished_commands import NAME_PREFIX
from hasys.model.certificate_names import CA_REPLACEMENT
from hasys.model.errors import HasysError
from hasys.v1 import api_pb2 as api

log = logging.getLogger("hasys.manager")

CHECK_SECONDS, REPLACEMENT_POLL_SECONDS = 3600.0, 2.0


class CertificateRenewer:
    """Renews the certificate when it is due, and while the cluster's CA is being replaced."""

    def __init__(self, client: Client) -> None:
        self._client = client
        self._is_replacing = False
        self._changed = asyncio.Event()

    def observe(self, status: api.StatusResponse) -> None:
        running = (record.name for record in status.cluster.unfinished_commands if not record.interrupted)
        if (is_replacing := NAME_PREFIX + CA_REPLACEMENT in running) != self._is_replacing:
            self._is_replacing = is_replacing
            self._changed.set()

    async def run(self) -> None:
        """Run until cancelled."""
        last_error, files = "", credentials_of(self._client.context)
        while True:
            self._changed.clear()
            try:
                if not files.is_temporary() and (self._is_replacing or files.is_due()):
                    await renew_certificate(self._client.context)
            except (HasysError, OSError) as error:
                if str(error) != last_error:
                    log.warning("%s", error)
                last_error = str(error)
            with suppress(TimeoutError):
                async with asyncio.timeout(REPLACEMENT_POLL_SECONDS if self._is_replacing else CHECK_SECONDS):
                    await self._changed.wait()
