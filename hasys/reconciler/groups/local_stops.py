"""Stops of groups while there is no leader, by an operator or for a shutdown.

The node keeps its right to such a group, so no other node starts it. An operator's stop is a file, which outlasts a
reboot, until a leader has recorded the stop. A stop with a time limit belongs to a command that renews it. It has no
file, and so also ends with the agent.
"""

from __future__ import annotations

import logging
import math
from collections.abc import Callable, Collection, Mapping
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING

import anyio
from anyio import to_thread

from hasys.api.schema.prose_fields import set_prose
from hasys.api.schema.protobuf_time_conversion import duration
from hasys.config import NodeConfig
from hasys.lease.frozen_groups import MAX_FROZEN_SECONDS
from hasys.model.coded_messages import concat, join_texts, msg
from hasys.model.errors import HasysError, NotFound
from hasys.reconciler.cluster.store_client import StoreClient
from hasys.reconciler.groups.node_context import NodeContext
from hasys.reconciler.groups.reconciler import GroupReconciler
from hasys.reconciler.groups.resource_runner import StopProgress
from hasys.resources.driver import State
from hasys.util import records
from hasys.util.files import ensure_private_directory
from hasys.v1 import objects_pb2 as pb

if TYPE_CHECKING:
    from hasys.reconciler.groups.frozen_stop import FrozenStop

log = logging.getLogger(__name__)

POLL_SECONDS = 0.5
RESUBMIT_SECONDS = 3.0
"""The time after which a stop is requested again. The leader refuses it while the group is moving."""
STOP_FROZEN_AFTER_SECONDS = MAX_FROZEN_SECONDS - 30.0
"""When a frozen group is stopped, before the guard would kill it. The margin covers the start of the agent."""
KILL_SECONDS = 10.0
"""How long a shutdown waits for the resources that were killed after the stop timeout."""
LAPSE_SECONDS = 120.0
"""The time after the last request at which an agent that still runs takes the shutdown for canceled."""


class LocalStops:
    """Maintains ``NodeContext.local_stops`` and its files."""

    def __init__(
        self, directory: Path, context: NodeContext, store: StoreClient, on_change: Callable[[], None]
    ) -> None:
        self._directory, self._context = directory, context
        self._store, self._on_change = store, on_change
        self._added = anyio.Event()
        self._resubmit_at: dict[str, float] = {}
        self._deadlines: dict[str, float] = {}
        with suppress(OSError):
            for name in records.list_names(directory):  # A stop that an earlier version has ended must not return.
                if records.is_marked(directory / name, records.IfRemoved.ACCEPT):
                    context.local_stops.add(name)

    async def add(self, group: str) -> None:
        """Stop a group. Raises ``OSError`` without any effect."""
        await to_thread.run_sync(ensure_private_directory, self._directory)
        await to_thread.run_sync(records.write, self._directory / group, b"")
        self._deadlines.pop(group, None)
        self._activate(group)

    def add_timed(self, group: str, seconds: float, *, is_renewal: bool) -> None:
        """Stop a group for a time. An operator's stop stays in effect, and a renewal never stops a started group."""
        if group in self._deadlines or not (is_renewal or group in self._context.local_stops):
            self._deadlines[group] = anyio.current_time() + seconds
            self._activate(group)

    def get_seconds_left(self, group: str) -> int:
        """Return the remaining time of a timed stop, which is at least 1, or 0 if the group has no such stop."""
        return max(1, math.ceil(self._deadlines[group] - anyio.current_time())) if group in self._deadlines else 0

    def _activate(self, group: str) -> None:
        self._context.local_stops.add(group)
        self._added.set()
        self._on_change()

    async def remove(self, group: str) -> None:
        """Let a group run again. Raises ``OSError``."""
        if group in self._context.local_stops:
            if self._deadlines.pop(group, None) is None:
                await to_thread.run_sync(records.remove, self._directory / group)
            self._context.local_stops.discard(group)
            self._resubmit_at.pop(group, None)
            self._on_change()

    async def run(self) -> None:
        """End the stops that have expired, and hand the others over whenever there is a leader, until cancelled."""
        context = self._context
        while True:
            if not context.local_stops:
                self._added = anyio.Event()
                await self._added.wait()
            await anyio.sleep(POLL_SECONDS)
            for group in [name for name, deadline in self._deadlines.items() if deadline <= anyio.current_time()]:
                log.warning("%s: the timed stop has expired", group)
                await self.remove(group)
            for group in sorted(context.local_stops) if context.has_leader() and not context.cache.stale else ():
                try:
                    await self._hand_over(group)
                except (HasysError, OSError) as e:
                    log.info("%s: cannot hand the stop over to the leader yet: %s", group, e)

    async def _hand_over(self, group: str) -> None:
        context = self._context
        if context.guard.override_of(group) is not None:
            return  # The adoption of the override would undo a stop.
        try:
            assignment = (await self._store.get_group(group)).status.assignment
        except NotFound:
            await self.remove(group)
            return
        if (cached := context.cache.groups.get(group)) is None or cached.status.assignment != assignment:
            return  # An older assignment would start the group.
        if assignment.stopped or assignment.node not in ("", context.node):  # Another node's service is never stopped.
            await self.remove(group)
        elif (
            assignment.node
            and group in context.local_stops
            and anyio.current_time() >= self._resubmit_at.get(group, 0.0)
        ):
            self._resubmit_at[group] = anyio.current_time() + RESUBMIT_SECONDS
            reason = "requested while there was no majority"
            spec = pb.OperationSpec(type=pb.OperationSpec.Stop, group=group, node=context.node, reason=reason)
            if seconds := self.get_seconds_left(group):
                spec.lasts.CopyFrom(duration(seconds))
            await self._store.create_operation(spec)


class LocalShutdown:
    """Stops the groups once the shutdown has begun, and any group that has been frozen for too long.

    The shutdown is neither stored nor passed to a leader, so the groups run again after the boot (decision 0107).
    """

    def __init__(self, context: NodeContext, groups: Mapping[str, GroupReconciler], config: NodeConfig) -> None:
        self._context, self._groups, self.config = context, groups, config
        self._frozen_stops: dict[str, FrozenStop] = {}
        self._progress = StopProgress()
        self._lapses_at = -math.inf

    @property
    def has_begun(self) -> bool:
        return anyio.current_time() < self._lapses_at

    def handles(self, group: str) -> bool:
        """Return whether to call :meth:`reconcile` instead of the group's reconciler."""
        return self._context.guard.is_frozen(group) or group in self._frozen_stops

    async def reconcile(self, group: str) -> float | None:
        """Take the next step for a frozen group, and return the seconds until the next one."""
        guard, stop = self._context.guard, self._frozen_stops.get(group)
        if stop is not None and not (guard.is_connected and guard.is_frozen(group)):
            if stop.close():
                del self._frozen_stops[group]
                self._context.wake(group)
            return None
        if stop is None:
            if not (guard.is_connected and self._context.cache.synced) or (plan := guard.plan_of(group)) is None:
                return None
            delay = STOP_FROZEN_AFTER_SECONDS - guard.get_frozen_seconds(group)
            if delay > 0 and not (self.has_begun or guard.is_thawed_to_stop(group)):
                return delay
            from hasys.reconciler.groups.frozen_stop import FrozenStop  # Most agents never need it.

            stop = self._frozen_stops[group] = FrozenStop(plan, self._context, self._list_own_locations())
        return await stop.advance()

    def begin_or_poll(self) -> pb.OperationStatus:
        """Begin the shutdown unless it has begun, and return its state."""
        context = self._context
        planned = sorted(context.guard.groups_with_fence_plans())
        if not self.has_begun:
            self._progress = StopProgress()
            for name in {*planned, *self._groups}:
                context.wake(name)
        common_stop = self.config.common_stop  # It runs after the last request.
        self._lapses_at = anyio.current_time() + LAPSE_SECONDS + (common_stop.timeout if common_stop else 0.0)
        pending = [name for name in planned if not self._has_ended(name)]
        conditions = {
            f"{group}/{name}": condition
            for group in pending
            if (owner := self._frozen_stops.get(group) or self._groups.get(group)) is not None
            for name, condition in owner.conditions.items()
        }
        timeout = max(context.get_stop_timeout(name) for name in pending or [""]) + KILL_SECONDS
        status = pb.OperationStatus(state="Running")
        if context.guard.is_connected and not pending:
            status.state = "Succeeded"
        elif self._progress.measure_idle_time(conditions.values()) >= timeout:
            status.state = "Failed"
        stopping = (
            concat(name, ": ", condition.message) if condition.message else name
            for name, condition in conditions.items()
            if condition.state is State.STOPPING
        )
        names = join_texts("; ", stopping) or ", ".join(pending)
        set_prose(status, message=names and msg("local_shutdown.stopping", "stopping {names}", names=names))
        return status

    def _list_own_locations(self) -> Collection[str]:
        """Return the paths that belong to hasys. No program writes to a share that is mounted at one of them."""
        arbiter = self.config.arbiter
        repositories = [group.spec.backup.repository for group in self._context.cache.groups.values()]
        return {path.rstrip("/") for path in (*repositories, arbiter.path if arbiter else "")}

    def _has_ended(self, name: str) -> bool:
        if (stop := self._frozen_stops.get(name)) is not None:
            return stop.is_refused
        guard = self._context.guard
        if (plan := guard.plan_of(name)) is None or plan.epoch <= guard.released_epoch(name):
            return True
        return not guard.is_frozen(name) and name in self._groups and self._groups[name].has_shut_down
