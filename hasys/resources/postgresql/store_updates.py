"""Change the store's replica record, retrying until the outcome is known."""

from __future__ import annotations

import anyio

from hasys.model.database_replicas import Change, ReplicaRecord
from hasys.model.errors import HasysError, Refused
from hasys.resources.postgresql.interfaces import ReplicaRecordStore

RETRY_SECONDS = 0.1
"""The delay before a request to the store is retried."""


async def apply_with_retry(store: ReplicaRecordStore, change: Change) -> ReplicaRecord:
    """Send ``change`` until the store answers, and return the new record. Raise ``Refused`` if a rule forbids it.

    Every change is safe to request twice. A refusal because this node's record was outdated is not final: the newer
    record may result from our own request, whose response was lost. The next request is then based on the newer record,
    so the lost request can never take effect later.
    """
    while True:
        generation = store.record.generation
        try:
            return await store.apply(change)
        except Refused:
            if store.record.generation == generation:
                raise
        except HasysError:
            await anyio.sleep(RETRY_SECONDS)
