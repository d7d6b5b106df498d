"""Takes groups over by itself where the policy of two nodes says so, and only there (docs/two-nodes.md).

The agent says which groups this node would run in their Active's place. The rules that speak against it are here: a
peer that can be heard, a network of this node that is not well, an agent that is not there, and a machine that has not
seen its peer since it was started, for then only what ran here last may begin.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import replace

from hasys.config import ALONE_ALLOWED
from hasys.guard.entries import Address
from hasys.guard.ledger import GuardState
from hasys.guard.protocol import StandbyGroup
from hasys.lease.keeping import LeaseHolder
from hasys.lease.locks import ArbiterLocks
from hasys.model.networks import FaultLevel, InterfaceFault
from hasys.model.timing import format_seconds

CHECK_INTERVAL_SECONDS = 0.5
"""Seconds between looks."""
_DISTANT_PAST = float("-inf")


class TwoNodeTakeover:
    """One per guard, in its thread; without such a policy it does nothing."""

    def __init__(self, state: GuardState, holder: LeaseHolder, locks: ArbiterLocks | None) -> None:
        self._state, self._holder, self._locks = state, holder, locks
        self.standbys: Mapping[str, StandbyGroup] = {}
        """Groups that this node would take over."""
        self.suppressed: set[str] = set()
        """What an operator took from this node while it was alone: not taken again before a leader is heard."""
        self._peer_seen_at = _DISTANT_PAST

    def on_peer_contact(self, now: float) -> None:
        """Another node's store answered, whatever it says. A guard that starts counts from its start."""
        self._peer_seen_at = now

    def check(self, now: float, *, can_serve: bool) -> list[tuple[str, int, str]]:
        """What may be taken over now: group, lowest epoch and why. ``can_serve``: this node could serve."""
        holder, locks, persistent = self._holder, self._locks, self._state.persistent
        if holder.lease_status(now)[0]:
            self.suppressed.clear()
        candidates = {group: standby for group, standby in self.standbys.items() if group not in self.suppressed}
        up_to_date = (
            locks.up_to_date if locks is not None else persistent.up_to_date or holder.answered_at > _DISTANT_PAST
        )
        if up_to_date != persistent.up_to_date:
            self._state.save(replace(persistent, up_to_date=up_to_date))
        if locks is not None:
            locks.standbys = {group: standby.outlives for group, standby in candidates.items() if can_serve}
            groups, reason = locks.won_groups(now), "the other node stands still on the arbiter's disk"
        else:
            groups = [group for group in candidates if can_serve and self._can_take_over(group, now)]
            reason = f"nothing was heard of the other node for {format_seconds(round(holder.isolation_timeout, 1))}"
        return [(group, self.standbys[group].epoch, f"policy {holder.policy}: {reason}") for group in groups]

    def owns_whole_farm(self, farm: str, now: float) -> bool:
        """By the policy this node has every client of a farm that both nodes serve."""
        if self._locks is not None:
            return self._locks.owns_whole_farm(farm, now)
        wait = self._holder.isolation_timeout
        peer_unreachable = (
            self._holder.is_isolated(now) and now - max(self._peer_seen_at, self._holder.answered_at) >= wait
        )
        return self._holder.policy == ALONE_ALLOWED and peer_unreachable

    def _can_take_over(self, group: str, now: float) -> bool:
        """Policy alone-allowed."""
        holder, persistent = self._holder, self._state.persistent
        if group in holder.contested:
            return False
        ran_last = group in persistent.tokens  # it ran here last: nothing that the other node had lives on
        wait = holder.isolation_timeout if ran_last else max(holder.isolation_timeout, self.standbys[group].outlives)
        peer_unreachable = holder.is_isolated(now) and now - max(self._peer_seen_at, holder.answered_at) >= wait
        return (
            holder.policy == ALONE_ALLOWED
            and peer_unreachable
            and (persistent.up_to_date or ran_last)
            and not holder.is_busy(group)
        )


def is_cut_off(addresses: Iterable[Address], faults: Iterable[InterfaceFault]) -> bool:
    """Is an interface that carries addresses not well? That a peer is not heard proves nothing: it may be off."""
    interfaces = {address.interface for address in addresses}
    return any(
        fault.interface in interfaces and (fault.fault is not FaultLevel.SILENT or fault.gateway) for fault in faults
    )
