"""Check that the destination of a drain or a failback keeps up, while the primary still serves.

Placement records the destination with an expiry time, which it renews every few seconds. For each such time, the
primary publishes its position, and the destination confirms it on arrival. The group moves only if the latest time is
confirmed. A destination that stays behind reports a fault, which keeps planned moves away until it has caught up.
"""

import logging
import math
from collections.abc import Callable
from contextlib import suppress

import anyio

from hasys.api.schema.promotion import CONFIRMED_MOVE_PROPERTY
from hasys.model.coded_messages import msg
from hasys.model.errors import HasysError
from hasys.model.promotion_record import identify_move
from hasys.resources.ocf_promotable import positions
from hasys.resources.ocf_promotable.follower import LAST_WRITES_SECONDS
from hasys.resources.ocf_promotable.service import NodeServices, PromotableService
from hasys.resources.ocf_promotable.shared_state import SharedState

log = logging.getLogger(__name__)

REFRESH_SECONDS = 30.0
"""The age at which an unconfirmed position is replaced. Redis may have begun a new replication stream since."""
FAULT_POLL_SECONDS = 2.0
_PROPERTY = "hasys-move-position"
"""The cluster property with a term, a destination, its expiry time, and the position that it must receive."""


class MoveCheck:
    """This node's part in the check, as the primary or as the destination."""

    def __init__(
        self, services: NodeServices, service: PromotableService, state: SharedState, has_primary: Callable[[], bool]
    ) -> None:
        self._services, self._service, self._state, self._has_primary = services, service, state, has_primary
        self._published_at, self._behind_since = -math.inf, math.inf
        self._fault = ""

    @property
    def fault(self) -> str:
        """Why no planned move should choose this node, or "". It never hinders a failover."""
        return self._fault if self._has_primary() else ""

    async def run_step(self) -> None:
        """Publish or confirm a position if that is due."""
        record, node = self._state.record, self._services.node
        move, _, position = self._state.value.properties.get(_PROPERTY, "").rpartition(" ")
        is_open = move != record.confirmed_move and move.startswith(f"{record.term} ")
        destination = move.split()[1] if is_open else ""
        if destination == node and node in record.current and self._has_primary():
            await self._confirm(move, position)
            return
        self._behind_since, self._fault = math.inf, ""
        if record.is_serving and record.primary == node:
            group = self._services.get_group(self._service.resource)
            wanted = identify_move(record.term, group.destination, group.destination_until)
            if group.destination not in ("", node) and wanted != move:
                await self._publish(wanted)
            elif destination in record.current and anyio.current_time() >= self._published_at + REFRESH_SECONDS:
                await self._publish(move)

    async def _publish(self, move: str) -> None:
        position, self._published_at = "", anyio.current_time()
        try:
            position = await positions.read_written(self._service)
        except (HasysError, OSError) as error:  # A primary that does not answer must be able to leave.
            log.warning("%s: cannot check the destination of the move: %s", self._service.ref, error)
        await self._state.change(lambda state: state.properties.update({_PROPERTY: f"{move} {position}"}))

    async def _confirm(self, move: str, position: str) -> None:
        self._behind_since = min(self._behind_since, anyio.current_time())
        with suppress(HasysError, OSError):
            if not position or await positions.has_received(self._service, position):
                await self._state.change(lambda state: state.properties.update({CONFIRMED_MOVE_PROPERTY: move}))
                return
        if self._fault:
            await anyio.sleep(FAULT_POLL_SECONDS)
        elif anyio.current_time() >= self._behind_since + LAST_WRITES_SECONDS:
            self._fault = msg(
                "promotable.behind_primary",
                "its instance lags behind {node}, so a move would lose writes; check its replication",
                node=self._state.record.primary,
            )
            self._services.record_event("InstanceFailed", self._service.ref, 0, self._fault)
