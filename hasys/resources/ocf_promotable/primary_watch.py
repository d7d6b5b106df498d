"""Notice on a Standby that MariaDB's primary may acknowledge commits alone, for the time in which its agent is down.

That agent normally drops a Standby that stops acknowledging (:mod:`hasys.resources.ocf_promotable.standbys`). The
Standby applies the same limit, and takes a primary that it cannot ask for one that waits.
"""

from contextlib import suppress

import anyio

from hasys.model.errors import HasysError
from hasys.resources.ocf_promotable import mysql
from hasys.resources.ocf_promotable.service import PromotableService


class PrimaryWatch:
    """What one Standby knows about the semisynchronous replication of its primary."""

    def __init__(self, service: PromotableService) -> None:
        self._service = service
        self._safe_at = anyio.current_time()
        """The last time at which the primary had no commit that it could go on to acknowledge alone."""
        self._primary = mysql.PrimaryStatus("")
        self._replica: mysql.ReplicaStatus | None = None

    @property
    def _deadline(self) -> float:
        return self._safe_at + mysql.STALL_SHARE * self._primary.timeout

    @property
    def is_overdue(self) -> bool:
        """Whether the primary is about to stop waiting for this Standby, or has."""
        return anyio.current_time() >= self._deadline

    async def poll(self) -> None:
        """Ask the primary once, and return when the next query is due."""
        asked_at = anyio.current_time()
        limit = max(self._deadline, asked_at + self._primary.poll_interval)
        with suppress(HasysError), anyio.CancelScope(deadline=limit):
            if await self._is_safe():
                self._safe_at = asked_at
        due = asked_at + self._primary.poll_interval
        await anyio.sleep_until(due if self.is_overdue else min(due, self._deadline))

    async def _is_safe(self) -> bool:
        client, stall = await self._service.create_client(), self._primary.stall
        if self._replica is None:  # The servers have the same settings, which count until the primary has answered.
            self._primary, self._replica = await client.read_primary(), await client.read_status()
        self._primary = primary = await client.read_primary_on(self._replica["Master_Host"], self._replica)
        if primary.is_alone:
            return not mysql.count_missing((await client.read_status()).received, primary.position)
        return not primary.stall or primary.stall != stall
