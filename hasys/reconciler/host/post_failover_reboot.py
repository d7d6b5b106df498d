"""Reboot this node at the leader's request, after a group with ``rebootFailedNode`` failed over from it.

The feature is disabled unless node.yaml sets a ``reboot`` command. Each request is carried out once, and only during
the boot to which it refers. A rebooted node that finds its old request in the store ignores it.
"""

import logging
from collections.abc import Awaitable, Callable

from hasys.config import NodeCommand
from hasys.model.coded_messages import msg
from hasys.model.errors import HasysError
from hasys.reconciler.cluster.in_memory_object_cache import ObjectCache
from hasys.reconciler.state_sender_base import ChangeSender
from hasys.resources.adoption_records import RuntimeRecords

log = logging.getLogger(__name__)

RECORD_GROUP, RECORD_NAME = ".reboot", "request"
"""The key of the record of the last request that was carried out. It is not a valid group name."""


class RebootHandler(ChangeSender):
    """Carries out reboot requests. Call ``notify`` when Node objects change.

    ``callbacks`` is a pair of functions. The first runs the command and returns why it failed, or "". The second is
    called with the cause of a failure.
    """

    def __init__(
        self,
        node: str,
        spec: NodeCommand | None,
        cache: ObjectCache,
        records: RuntimeRecords,
        callbacks: tuple[Callable[[NodeCommand], Awaitable[str]], Callable[[str], None]],
    ) -> None:
        super().__init__("cannot carry out the reboot request")
        self._node = node
        self.spec = spec
        self._cache = cache
        self._records = records
        self._run_command, self._on_failure = callbacks

    async def _send(self) -> None:
        request = self._pending_request_id()
        if request:
            await self._reboot(request)

    def _pending_request_id(self) -> str:
        """Return an identifier for the leader's pending request to reboot this node, or "" if there is none."""
        node = self._cache.nodes.get(self._node)
        if node is None or self._cache.stale or not node.status.reboot.due:
            return ""
        reboot = node.status.reboot
        kernel_boot_id = reboot.boot_id.partition(".")[0]  # A guard's boot ID is the machine's, plus its own start.
        request = f"{reboot.boot_id} {reboot.group} {reboot.epoch}"
        handled = self._records.read(RECORD_GROUP, RECORD_NAME)
        return (
            ""
            if kernel_boot_id != self._records.boot_id or (handled and handled.get("request") == request)
            else request
        )

    async def _reboot(self, request: str) -> None:
        self._records.write(RECORD_GROUP, RECORD_NAME, {"request": request})
        if (spec := self.spec) is None:
            self._on_failure(
                msg(
                    "agent.reboot_not_allowed",
                    t"reboots are not enabled; run 'hasys config set {self._node} reboot=true'",
                )
            )
            return
        log.warning("rebooting: %s", " ".join(spec.command))
        try:
            error = await self._run_command(spec)
        except HasysError as e:
            error = str(e)
        if error:
            log.error("reboot: %s", error)
            self._on_failure(error)
