"""Record a ``FileDamaged`` event for each notice that a process of this member has left."""

from collections.abc import Awaitable, Callable, Collection
from pathlib import Path
from typing import Any

from hasys.api.schema.kinds import Ref
from hasys.api.schema.prose_fields import set_prose
from hasys.config.state import damage_notices
from hasys.config.state.damage_notices import Consequence, Notice
from hasys.model import event_catalog
from hasys.v1 import objects_pb2 as pb


class DamageReporter:
    """Removes a notice only after ``send`` has delivered its event, so that a crash cannot hide one.

    ``in_thread`` runs a blocking function, with asyncio on a witness and with anyio in the agent.
    """

    def __init__(
        self, node: str, send: Callable[[pb.Event], Awaitable[object]], in_thread: Callable[..., Awaitable[Any]]
    ) -> None:
        self._node, self._send, self._in_thread = node, send, in_thread
        self._lasting: set[Notice] = set()
        """The reported notices that may come again, because the file is still unusable or the disk is read-only."""

    async def report_notices(self, directories: Collection[Path]) -> None:
        """Send an event for each new notice. Raises ``HasysError`` and ``OSError``."""
        for notice in await self._in_thread(damage_notices.find, directories):
            if notice not in self._lasting:
                await self._send(self._build_event(notice))
                self._lasting.add(notice)
            await self._in_thread(notice.remove)
            if notice.consequence is not Consequence.UNUSABLE:
                self._lasting.discard(notice)

    def _build_event(self, notice: Notice) -> pb.Event:
        node, cause, reason = self._node, notice.consequence.describe(), event_catalog.get_reason("FileDamaged")
        event = pb.Event(
            type=reason.severity.value, reason=reason.name, node=node, regarding=Ref("Node", "", node).key()
        )
        message = event_catalog.format_message(reason.name, node=node, path=notice.path, cause=cause)
        set_prose(event, message=message, cause=cause)
        return event
