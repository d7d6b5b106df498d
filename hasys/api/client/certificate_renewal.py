"""The renewal of a client's own certificate through the API. The client keeps its key."""

import asyncio
import logging
import time
from contextlib import suppress
from dataclasses import replace

from hasys.api.client.context import Context
from hasys.api.client.rpc_caller import ServerPool
from hasys.model.certificate_names import RENEWING
from hasys.model.coded_messages import join_texts, msg
from hasys.model.errors import HasysError, Refused
from hasys.util.certificate_validity import LIFETIME_POLICY, read_attribute
from hasys.util.credentials import Credentials, overwrite
from hasys.util.files import lock_directory
from hasys.v1 import api_pb2 as api

log = logging.getLogger(__name__)

TIMEOUT_SECONDS = 15.0
RETRY_SECONDS = 86_400.0
"""The time between two automatic attempts, each of which can delay the end of a command."""
_PATH = "/hasys.v1.Nodes/RenewCertificate"


def credentials_of(context: Context) -> Credentials:
    return Credentials(context.ca, context.certificate, context.key)


async def renew_certificate(context: Context) -> None:
    """Store the response of the first server that has the CA key. Raises ``HasysError`` or ``OSError``."""
    errors = []
    for target in context.servers:
        server = ServerPool(replace(context, servers=(target,), follow_leader=False))
        try:
            response = await server.call(
                _PATH, api.RenewCertificateRequest(), api.RenewCertificateResponse, TIMEOUT_SECONDS
            )
        except HasysError as error:
            errors.append(str(error))
        else:
            await asyncio.to_thread(_store, context, response)
            return
        finally:
            await server.close()
    raise Refused(
        msg(
            "client_certificate.not_renewed",
            "cannot renew {certificate}: {cause}",
            certificate=context.certificate,
            cause=join_texts("; ", dict.fromkeys(errors)),
        )
    )


def _store(context: Context, response: api.RenewCertificateResponse) -> None:
    with lock_directory(context.certificate.parent):
        overwrite(context.ca, response.ca)
        overwrite(context.certificate, response.certificate)


async def renew_if_due(context: Context) -> None:
    """Renew a certificate that was issued to renew itself. A failure is only logged, because months remain."""
    try:
        if _begin_attempt(context):
            await renew_certificate(context)
    except (HasysError, OSError) as error:
        log.warning("%s was not renewed: %s", context.certificate, error)


def _begin_attempt(context: Context) -> bool:
    try:
        if read_attribute(context.certificate, LIFETIME_POLICY) != RENEWING or not credentials_of(context).is_due():
            return False
    except HasysError:  # The program has removed its files.
        return False
    marker = context.certificate.with_name(".renewal-attempt")
    with suppress(FileNotFoundError):
        if abs(time.time() - marker.stat().st_mtime) < RETRY_SECONDS:
            return False
        marker.unlink()
    marker.touch()
    return True
