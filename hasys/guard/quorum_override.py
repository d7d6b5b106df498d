"""Manage quorum overrides, by which a group is held without a majority.

This module persists each override, notifies the agent and creates the reports. The lease rules are in
:mod:`hasys.lease.holder`, and the safety argument is in docs/development/architecture/holding.md.
"""

import time
from collections.abc import Callable, Mapping
from dataclasses import replace
from typing import Any

from hasys.guard.state import GuardState
from hasys.guard.state_file import PersistentState, StoredOverride
from hasys.lease.holder import LeaseHolder
from hasys.lease.holder_actions import Effect
from hasys.model.coded_messages import msg
from hasys.model.errors import Refused


class OverrideManager:
    """Manages the quorum overrides of one guard, in its thread. ``push`` sends an event to the agent."""

    def __init__(
        self,
        state: GuardState,
        holder: LeaseHolder,
        push: Callable[[Mapping[str, Any]], None],
        wall_clock: Callable[[], float] = time.time,
    ) -> None:
        self._state, self._holder, self._push, self._wall_clock = state, holder, push, wall_clock

    def end_expired_on_startup(self) -> None:
        """End the previous guard's quorum overrides whose lease expired in the kernel while no guard ran."""
        for group, override in self._state.persistent.overrides.items():
            if group not in self._holder.overrides() and group not in self._holder.held_groups():
                persistent = self.state_with_override_ended(
                    self._state.persistent, group, msg("guard_override.guard_down", "the guard was down for too long")
                )
                self._state.save_or_raise(persistent.with_released(group, override.epoch))

    def start(self, group: str, epoch: int, cause: str, now: float, *, by_policy: bool) -> int:
        """Start a quorum override, which lets this node run the group without a majority, and return its epoch.

        ``by_policy`` says that the two-node policy requested this instead of an operator. If this raises ``Refused`` or
        ``StaleEpoch``, nothing has changed.
        """
        persistent, holder = self._state.persistent, self._holder
        stored = persistent.plans.get(group)
        epoch = max(epoch, persistent.released_epochs.get(group, 0) + 1, stored.plan.epoch + 1 if stored else 0)
        begin = holder.take_over if by_policy else holder.start_override
        override = StoredOverride(epoch, begin(group, epoch, now).not_before, by_policy=by_policy)
        try:
            self._state.save_or_raise(persistent.with_override(group, override, cause, self._wall_clock()))
        except Refused:
            holder.cancel_override(group)
            raise
        self._notify_agent(group, override)
        return epoch

    def stop_or_fence_group(self, group: str, cause: str, *, agent_connected: bool) -> list[Effect]:
        """Ask the agent to stop the group gracefully, or fence it if there is no agent. May raise ``Refused``."""
        persistent = self._state.persistent
        override = persistent.overrides.get(group)
        if override is None:
            raise Refused(msg("guard_override.not_active", t"group {group} has no quorum override on this node"))
        self._state.save_or_raise(persistent.with_override(group, replace(override, leaving=True)))
        if not agent_connected:
            return self._holder.revoke_group(group, cause)
        self._notify_agent(group, self._state.persistent.overrides[group])
        return []

    def with_self_renewal_stopped(self, group: str) -> PersistentState:
        """Return the state in which the group's override no longer renews itself, because a leader has answered."""
        persistent = self._state.persistent
        override = persistent.overrides.get(group)
        return (
            persistent if override is None else persistent.with_override(group, replace(override, self_renewing=False))
        )

    def state_with_override_ended(
        self, persistent: PersistentState, group: str, cause: str, *, adopted: bool = False
    ) -> PersistentState:
        """Return the state without the group's override, and notify the agent."""
        override = persistent.overrides.get(group)
        if override is None:
            return persistent
        self._push({"event": "oath-ended", "group": group, "epoch": override.epoch})
        return persistent.with_override(group, None, cause, self._wall_clock(), adopted=adopted)

    def state_with_group_released(
        self, persistent: PersistentState, group: str, epoch: int, cause: str
    ) -> PersistentState:
        """Return the state with the group released at this epoch and below, ending any override up to that epoch."""
        override = persistent.overrides.get(group)
        if override is not None and override.epoch <= epoch:
            persistent = self.state_with_override_ended(persistent, group, cause)
        return persistent.with_released(group, epoch)

    def to_json(self) -> list[Mapping[str, Any]]:
        """Return the overrides for the reply to the agent's hello."""
        return [_override_to_json(group, override) for group, override in self._state.persistent.overrides.items()]

    def _notify_agent(self, group: str, override: StoredOverride) -> None:
        self._push({"event": "oath", **_override_to_json(group, override)})


def _override_to_json(group: str, override: StoredOverride) -> Mapping[str, Any]:
    values = {"group": group, "epoch": override.epoch, "leaving": override.leaving, "free": override.self_renewing}
    return {**values, "byPolicy": override.by_policy}
