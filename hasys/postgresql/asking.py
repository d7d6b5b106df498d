"""Changes of the store's record that must be known to have happened, or not."""

from __future__ import annotations

import anyio

from hasys.model.copies import Change, ReplicaRecord
from hasys.model.errors import HasysError, Refused
from hasys.postgresql.port import ReplicaRecordStore

RETRY_SECONDS = 0.1
"""Seconds before the store is asked again."""


async def apply_with_retry(store: ReplicaRecordStore, change: Change) -> ReplicaRecord:
    """Ask until the store answers: each change may be asked for twice. Raises ``Refused`` when a rule says no.

    A refusal because the record is newer than what this node knew is none: our own change, whose answer was lost, may
    have made it so. Then the next request is on the newer record, and the lost one can never come into force.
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
