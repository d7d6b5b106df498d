"""Stop the groups of a node that shuts down and cannot hand them over, and those that stay frozen for too long."""

import math
from collections.abc import Mapping

import anyio

from hasys.api.schema.prose_fields import set_prose
from hasys.config import NodeConfig
from hasys.lease.frozen_groups import MAX_FROZEN_SECONDS
from hasys.model.coded_messages import concat, join_texts, msg
from hasys.reconciler.groups.firewall_bypasses import list_own_locations
from hasys.reconciler.groups.frozen_stop import FrozenStop
from hasys.reconciler.groups.node_context import NodeContext
from hasys.reconciler.groups.reconciler import GroupReconciler
from hasys.reconciler.groups.resource_runner import StopProgress
from hasys.resources.driver import State
from hasys.v1 import objects_pb2 as pb

STOP_FROZEN_AFTER_SECONDS = MAX_FROZEN_SECONDS - 30.0
"""When a frozen group is stopped, before the guard would kill it. The margin covers the start of the agent."""
KILL_SECONDS = 10.0
"""How long a shutdown waits for the resources that were killed after the stop timeout."""
LAPSE_SECONDS = 120.0
"""The time after the last request at which an agent that still runs takes the shutdown for canceled."""


class LocalShutdown:
    """Stops the groups once the shutdown has begun, and any group that has been frozen for too long.

    The shutdown is neither stored nor passed to a leader, so the groups run again after the boot
    (docs/development/architecture/fencing.md).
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
            own_locations = list_own_locations(self.config, self._context.cache.groups.values())
            stop = self._frozen_stops[group] = FrozenStop(plan, self._context, own_locations)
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
        set_prose(status, message=names and msg("local_shutdown.stopping", t"stopping {names}"))
        return status

    def _has_ended(self, name: str) -> bool:
        if (stop := self._frozen_stops.get(name)) is not None:
            return stop.is_refused
        guard = self._context.guard
        if (plan := guard.plan_of(name)) is None or plan.epoch <= guard.released_epoch(name):
            return True
        return not guard.is_frozen(name) and name in self._groups and self._groups[name].has_shut_down
