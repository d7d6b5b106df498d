"""Take groups over without a leader when the two-node policy allows it (docs/guides/two-servers.md).

The agent lists the groups that this node would run in place of their Active. A takeover does not happen if the peer is
reachable, if a network of this node is unhealthy, or if the agent is not connected. A machine that has not seen its
peer since it booted may start only the groups that it ran last.
"""

from collections.abc import Iterable, Mapping
from dataclasses import replace

from hasys.config import ALONE_ALLOWED
from hasys.guard.fence_plan_entries import Address
from hasys.guard.protocol import StandbyGroup
from hasys.guard.state import GuardState
from hasys.lease.arbiter_locks import ArbiterLocks
from hasys.lease.gateway_lease import SILENCE_TTLS
from hasys.lease.gateway_rights import GatewayRights
from hasys.lease.group_hold_rules import MAJORITY, HoldBasis, RenewalSource
from hasys.lease.holder import LeaseHolder
from hasys.model.coded_messages import msg
from hasys.model.network_faults import InterfaceFault
from hasys.model.node_fault import NodeFault
from hasys.model.timing import format_seconds

CHECK_INTERVAL_SECONDS = 0.5
"""The interval between two checks for groups to take over."""
OVERDUE_SECONDS = 5.0
"""The time after which a start that was expected, and has not begun, is no longer announced."""
YIELD_NOTICE_SECONDS = 8.0
"""For this long after the peer has announced a fault, its yield is expected."""
MAX_YIELD_SECONDS = 60.0
"""A fault that is older than this at the time of a yield is not its cause."""
_DISTANT_PAST = float("-inf")


class TwoNodeTakeover:
    """Decides which groups to take over. It runs in the guard's thread and does nothing without a takeover policy."""

    def __init__(
        self, state: GuardState, holder: LeaseHolder, locks: ArbiterLocks | None, gateway: GatewayRights | None = None
    ) -> None:
        self._state, self._holder, self._locks, self._gateway = state, holder, locks, gateway
        self.standbys: Mapping[str, StandbyGroup] = {}
        """The groups that this node would take over."""
        self.suppressed: set[str] = set()
        """The groups that an operator stopped while this node was isolated.

        They are not retaken until a leader answers.
        """
        self.peer_seen_at = _DISTANT_PAST
        self._peer_fault = NodeFault.NONE, _DISTANT_PAST
        """The fault that the peer announces, and since when."""

    def on_peer_contact(self, now: float) -> None:
        """Record that another node's store sent any answer. A starting guard also calls this to begin the wait."""
        self.peer_seen_at = now

    def check(self, now: float, *, can_serve: bool) -> list[tuple[str, int, str]]:
        """Return the group, lowest epoch and reason of each takeover that may start now.

        ``can_serve`` says whether this node would be able to serve.
        """
        holder, locks, persistent = self._holder, self._locks, self._state.persistent
        if holder.lease_status(now)[0]:
            self.suppressed.clear()
        if self.tiebreaker is not None and (fault := self.tiebreaker.peer_fault(now)) is not self._peer_fault[0]:
            self._peer_fault = fault, now
        standbys = {} if holder.is_disarmed else self.standbys
        candidates = {group: standby for group, standby in standbys.items() if group not in self.suppressed}
        has_met_leader = persistent.up_to_date or holder.answered_at > _DISTANT_PAST
        # An arbiter that the cluster uses later must not inherit the weaker value.
        up_to_date = locks.up_to_date if locks is not None else has_met_leader and holder.policy == ALONE_ALLOWED
        if up_to_date != persistent.up_to_date:
            self._state.save(replace(persistent, up_to_date=up_to_date))
        waits = {group: standby.outlives for group, standby in candidates.items() if can_serve}
        if self._gateway is not None:
            self._gateway.standbys = waits
            self._gateway.interrupted -= self.suppressed
            if resumed := [group for group in self._gateway.won_groups(now) if can_serve and group not in waits]:
                cause = msg("guard_takeover.yield_ignored", "the other node did not take the group")
                reason = msg(
                    "guard_takeover.by_policy", "policy {policy}: {reason}", policy=holder.policy, reason=cause
                )
                return [(group, 0, reason) for group in resumed]
            groups, reason = (
                [group for group in self._gateway.won_groups(now) if group in waits],
                msg("guard_takeover.peer_silent", "the other node's heartbeats stopped while the router worked"),
            )
        elif locks is not None:
            locks.standbys = waits
            locks.interrupted -= self.suppressed
            if resumed := [group for group in locks.won_groups(now) if can_serve and group not in self.standbys]:
                cause = msg("guard_takeover.arbiter_returned", "this node has the lock on the arbiter")
                reason = msg(
                    "guard_takeover.by_policy", "policy {policy}: {reason}", policy=holder.policy, reason=cause
                )
                return [(group, 0, reason) for group in resumed]
            groups, reason = (
                [group for group in locks.won_groups(now) if group in waits],
                msg("guard_takeover.peer_stalled", "the other node stopped writing to the arbiter disk"),
            )
        else:
            groups = [group for group in candidates if can_serve and self._can_take_over(group, now)]
            reason = msg(
                "guard_takeover.peer_unreachable",
                "the other node has been unreachable for {duration}",
                duration=format_seconds(round(holder.isolation_timeout, 1)),
            )
        return [
            (
                group,
                self.standbys[group].epoch,
                msg(
                    "guard_takeover.by_policy",
                    "policy {policy}: {reason}",
                    policy=holder.policy,
                    reason=self._describe_yield(group, now) or reason,
                ),
            )
            for group in groups
        ]

    @property
    def tiebreaker(self) -> GatewayRights | ArbiterLocks | None:
        return self._gateway or self._locks

    def describe_peer_fault(self, now: float) -> str:
        """Return the fault that the peer announces through the tiebreaker, or ""."""
        if self._gateway is not None:
            return self._gateway.peer_fault(now).describe(self._gateway.peer_name)
        if self._locks is not None and (block := self._locks.claim_table.peer) is not None:
            return self._locks.peer_fault(now).describe(block.node)
        return ""

    def _describe_yield(self, group: str, now: float) -> str:
        if self.tiebreaker is None or not self.tiebreaker.has_peer_yielded(group):
            return ""
        return self.describe_peer_fault(now) or msg("guard_takeover.peer_yielded", "the other node stepped aside")

    def ready_groups(self, now: float) -> tuple[str, ...] | None:
        """Return the groups that this node would take over if its peer failed now, or None without such a policy."""
        if self._gateway is not None:
            return tuple(self._gateway.ready_groups(now))
        if self._locks is not None:
            return tuple(filter(self._locks.is_ready_to_take_over, sorted(self._locks.standbys)))
        if self._holder.policy != ALONE_ALLOWED:
            return None
        is_ready = self._state.persistent.up_to_date and not self._holder.is_disarmed
        return tuple(sorted(self.standbys)) if is_ready else ()

    def measure_silence(self, now: float) -> float:
        """Return the seconds since another node was last heard in any way, or since this guard started."""
        holder, by_gateway = self._holder, self._gateway.lease.applied_at if self._gateway else _DISTANT_PAST
        return now - max(self.peer_seen_at, holder.answered_at, by_gateway, holder.claim_table.peer_changed_at)

    def measure_outage(self, now: float) -> float:
        """Return the seconds since the peer fell silent, or announced the fault for which it is stepping aside."""
        fault, since = self._peer_fault
        is_recent = fault is not NodeFault.NONE and now - since < MAX_YIELD_SECONDS
        return max(self.measure_silence(now), now - since if is_recent else 0.0)

    def _estimate_yielded_starts(self, now: float) -> dict[str, float]:
        """Return the seconds until this node has the arbiter's lock of each group that its peer is about to yield."""
        holder, locks, (fault, since) = self._holder, self._locks, self._peer_fault
        if locks is None or holder.lease_status(now)[0]:
            return {}
        accepted = locks.yields.accept(self.standbys, fault) if now - since < YIELD_NOTICE_SECONDS else ()
        wait = holder.isolation_timeout - holder.measure_isolation(now) + holder.claim_table.lifetime
        return {
            group: wait + max(standby.outlives, holder.ttl)
            for group, standby in self.standbys.items()
            if locks.has_peer_yielded(group) or (group in accepted and not locks.claim_table.is_peer_standalone(group))
        }

    def estimate_starts(self, now: float) -> dict[str, float]:
        """Return the seconds until each group is expected to start here if the peer stays silent.

        This only informs users. :meth:`check` and the lease holder decide.
        """
        holder, silence = self._holder, self.measure_silence(now)
        is_silent = silence >= holder.granted_ttl * (0.25 if self._gateway else 1.0)  # Several beats are missing.
        if holder.policy == MAJORITY:
            return {}
        starts = self._estimate_starts_alone(now, silence) if is_silent else self._estimate_yielded_starts(now)
        if is_silent or holder.answered_at == _DISTANT_PAST:  # After a boot, the silence is short at first.
            starts |= self._estimate_resumptions(now)
        excluded = {*self.suppressed, *holder.contested, *holder.stopped}
        return {
            group: max(0.0, seconds)
            for group, seconds in starts.items()
            if seconds > -OVERDUE_SECONDS and group not in excluded and not holder.is_group_held_or_releasing(group)
        }

    def _estimate_starts_alone(self, now: float, silence: float) -> dict[str, float]:
        holder = self._holder
        if self._gateway is not None:
            lease = self._gateway.lease
            until_takeover = SILENCE_TTLS * lease.ttl - silence if lease.has_echoes(now) else _DISTANT_PAST
        else:
            until_takeover = holder.isolation_timeout - silence
            if self._locks is not None:  # The claim is made only then, and must outlast the peer's lock.
                until_takeover += holder.claim_table.lifetime + holder.ttl
        wanted = {*(self.ready_groups(now) or ()), *holder.locks.claims} & self.standbys.keys()
        return {group: until_takeover + self.standbys[group].outlives for group in wanted}

    def _estimate_resumptions(self, now: float) -> dict[str, float]:
        """Return the seconds until each group starts again by its ownership token."""
        holder, starts = self._holder, {}
        until_isolated = holder.isolation_timeout - holder.measure_isolation(now)
        needs_lock = holder.is_extended_by(HoldBasis.TOKEN, RenewalSource.LOCK)
        for group in holder.idle_groups_with_token():
            may_resume = not needs_lock or group in holder.locks.claims
            starts[group] = until_isolated if may_resume else _DISTANT_PAST
        return starts

    def owns_whole_farm(self, farm: str, now: float) -> bool:
        """Return whether the policy gives this node every client of a farm that both nodes serve."""
        if (locks := self._locks or self._gateway) is not None:
            return locks.owns_whole_farm(farm, now)
        wait = self._holder.isolation_timeout
        peer_unreachable = (
            self._holder.is_isolated(now) and now - max(self.peer_seen_at, self._holder.answered_at) >= wait
        )
        return self._holder.policy == ALONE_ALLOWED and peer_unreachable and not self._holder.is_disarmed

    def _can_take_over(self, group: str, now: float) -> bool:
        """Return whether the ``alone-allowed`` policy lets this node take the group over now."""
        holder, persistent = self._holder, self._state.persistent
        if group in holder.contested:
            return False
        ran_last = group in persistent.tokens  # if so, nothing of the group can linger on the peer
        wait = holder.isolation_timeout if ran_last else max(holder.isolation_timeout, self.standbys[group].outlives)
        peer_unreachable = holder.is_isolated(now) and now - max(self.peer_seen_at, holder.answered_at) >= wait
        return (
            holder.policy == ALONE_ALLOWED
            and peer_unreachable
            and (persistent.up_to_date or ran_last)
            and not holder.is_group_held_or_releasing(group)
        )


def has_unhealthy_interface(addresses: Iterable[Address], faults: Iterable[InterfaceFault]) -> bool:
    """Return whether an interface that carries one of the addresses is unhealthy.

    An unreachable peer alone does not count, because the peer may be powered off.
    """
    interfaces = {address.interface for address in addresses}
    return any(fault.interface in interfaces and not fault.is_only_peer_silent for fault in faults)
