"""Reboots this node when the leader asks for it: a group with ``rebootFailedNode`` has failed over from it.

Off unless node.yaml names a command (``reboot``). Each request is obeyed once, and only by the boot of the machine that
it speaks of: a node that comes back finds its old request in the store and leaves it alone.
"""

from __future__ import annotations

import logging
from collections.abc import Awaitable, Callable

from hasys.config import NodeCommand
from hasys.model.errors import HasysError
from hasys.reconciler.cache import ObjectCache
from hasys.reconciler.telling import ChangeSender
from hasys.resources.records import RuntimeRecords

log = logging.getLogger(__name__)

RECORD_GROUP, RECORD_NAME = ".reboot", "request"
"""Where the note of an obeyed request is kept: no group can have this name."""


class RebootHandler(ChangeSender):
    """One per agent. ``notify`` when Node objects changed. ``run`` runs the command and returns why it failed, or "";
    ``failed`` hears that."""

    def __init__(
        self,
        node: str,
        spec: NodeCommand | None,
        cache: ObjectCache,
        records: RuntimeRecords,
        callbacks: tuple[Callable[[NodeCommand], Awaitable[str]], Callable[[str], None]],
    ) -> None:
        super().__init__("a request to reboot was not obeyed")
        self._node = node
        self._spec = spec
        self._cache = cache
        self._records = records
        self._run_command, self._on_failure = callbacks

    async def _send(self) -> None:
        request = self._pending_request()
        if request:
            await self._reboot(request)

    def _pending_request(self) -> str:
        """The request that is open; "" when there is none."""
        node = self._cache.nodes.get(self._node)
        if node is None or self._cache.stale or not node.status.reboot.due:
            return ""
        reboot = node.status.reboot
        kernel_boot_id = reboot.boot_id.partition(".")[0]  # a guard's boot is one of the machine, and its start
        request = f"{reboot.boot_id} {reboot.group} {reboot.epoch}"
        handled = self._records.read(RECORD_GROUP, RECORD_NAME)
        return (
            ""
            if kernel_boot_id != self._records.boot_id or (handled and handled.get("request") == request)
            else request
        )

    async def _reboot(self, request: str) -> None:
        self._records.write(RECORD_GROUP, RECORD_NAME, {"request": request})
        if self._spec is None:
            self._on_failure("node.yaml names no reboot command")
            return
        log.warning("rebooting: %s", " ".join(self._spec.command))
        try:
            error = await self._run_command(self._spec)
        except HasysError as e:
            error = str(e)
        if error:
            log.error("reboot: %s", error)
            self._on_failure(error)
