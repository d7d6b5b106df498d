"""Make the last primary of MariaDB eligible again while a failover is stuck.

It syncs each commit before it sends it, so its disk has all of them until another node claims a term. It starts
unpromoted and becomes current, like a demoted primary. The Standbys stay eligible until it is promoted.
"""

import math
from collections.abc import Callable
from contextlib import suppress

import anyio

from hasys.api.schema.promotion import promotion_record_of
from hasys.model.coded_messages import msg
from hasys.model.errors import HasysError
from hasys.resources.driver import TemporaryError
from hasys.resources.ocf_promotable import mysql, shared_state
from hasys.resources.ocf_promotable.service import PromotableService
from hasys.resources.ocf_promotable.shared_state import GroupState, SharedState
from hasys.v1 import objects_pb2 as pb

STUCK_SECONDS = 5.0
"""The time that a stuck failover gets to continue. After a start as the primary, a server may be unable to follow."""


class LastPrimary:
    """The instance on this node, from its failure as the primary until the next promotion."""

    def __init__(
        self, node: str, service: PromotableService, state: SharedState, get_group: Callable[[], GroupState]
    ) -> None:
        self._node, self._service, self._state, self._get_group = node, service, state, get_group
        self._stuck_at = math.inf

    @property
    def may_resume(self) -> bool:
        """Whether this instance has every commit on its disk, but ranks below a Standby."""
        record = self._state.record
        is_last = record.primary == self._node and self._node in record.restarted and not record.promoted
        return self._service.is_semisynchronous and is_last and bool(record.successors)

    def find_blocked_standbys(self) -> set[str]:
        """Return the Standbys that report a lasting obstacle to applying what they received from this instance."""
        if self._state.record.primary != self._node:
            return set()
        faults = promotion_record_of(self._service.resource.status).faults
        return set(faults) & self._state.record.unfinished

    @property
    def is_needed(self) -> bool:
        """Whether the instance should start, because the failover has been stuck for a while."""
        return self.may_resume and anyio.current_time() >= self._stuck_at + STUCK_SECONDS

    def observe(self) -> None:
        """Take note of whether a failover to another node is stuck."""
        group, now = self._get_group(), anyio.current_time()
        is_stuck = (
            self.may_resume
            and group.may_move_here  # Otherwise it could win the election, and no node would run the group.
            and group.holder not in ("", self._node)
            and (self.find_blocked_standbys() or shared_state.find_absent(self._state.value, group))
        )
        self._stuck_at = min(self._stuck_at, now) if is_stuck else math.inf

    async def resume(self) -> None:
        """Record that the running instance is current. Raise ``TemporaryError`` if its disk has lost commits."""
        ahead = await self._find_standby_ahead()

        def decide(state: pb.Promotion) -> None:
            if self.may_resume and not self._service.has_lost_processes:
                own = state.instances[self._node]
                own.handled = own.handled if own.running else shared_state.last_sequence(state)
                own.data, own.running = shared_state.OUTDATED if ahead else shared_state.CURRENT, True

        await self._state.change(decide)
        if ahead:
            raise TemporaryError(
                msg("promotable.outdated", "only the instance on {names} has the latest data", names=ahead)
            )

    async def _find_standby_ahead(self) -> str:
        """Return a Standby that has received more than this server has, as after a restore of its disk, or ""."""
        client = await self._service.create_client()
        position = f"{(await client.read_primary()).position},{(await client.read_status()).applied}"
        for node in sorted(self._state.record.current - self._get_group().lost_nodes):
            with suppress(HasysError):  # A server that hangs may be the reason why the failover is stuck.
                if mysql.count_missing(position, (await client.read_status_of(node)).replicated):
                    return node
        return ""
