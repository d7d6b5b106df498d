"""Decide when a broken Active of a pair yields its groups without a leader (docs/development/architecture/pairs.md)."""

import errno
import os
from collections.abc import Mapping, Set

from hasys.config import ALONE_ALLOWED
from hasys.guard.clone_detection import CloneDetector
from hasys.guard.injected_dependencies import GuardDependencies
from hasys.guard.service_report import ServiceReport
from hasys.lease.arbiter_locks import ArbiterLocks
from hasys.lease.gateway_rights import GatewayRights
from hasys.lease.holder_actions import Effect
from hasys.lease.wire import DISK_FAILURE_PREFIX
from hasys.model.coded_messages import msg
from hasys.model.node_fault import NodeFault

_NO_SPACE = os.strerror(errno.ENOSPC)
LEADERLESS_TTLS, LEADERLESS_SECONDS = 2, 3.0
"""A node yields only if no leader has answered for both of these times, because a leader moves groups gracefully."""
TIMEOUT_TTLS = 10
"""The time after which a node withdraws a yield on which its peer has not acted, and tries the group again."""


class StepAside:
    """Finds the groups that this node cannot serve, and yields those that its peer can. Runs in the guard's thread."""

    def __init__(self, deps: GuardDependencies) -> None:
        self.fault = NodeFault.NONE
        self.causes: Mapping[str, str] = {}
        """Why this node cannot serve each group. A cause outlasts the fence of its group."""
        self._deps, self._report = deps, ServiceReport()
        self._started_at = deps.clock()
        self._is_agent_lost = False
        self._ignored_since: Mapping[str, float] = {}

    def assess(self, agent_error: str, store_error: str) -> None:
        """Update the fault and the causes. Call this before a group is fenced for one of them."""
        deps, holder = self._deps, self._deps.holder
        self._report = deps.read_service_report() if holder.policy else ServiceReport()
        holder.stopped = self._report.stopped
        disk_error = deps.disk_probe.error if deps.disk_probe else ""
        held, self._is_agent_lost = holder.held_groups(), bool(agent_error)
        self.causes = {
            group: cause
            for group in holder.tokens().keys() - holder.overrides().keys() - self._report.stopped
            if (
                cause := (disk_error or agent_error or self._report.failures.get(group))
                if group in held
                else self.causes.get(group)
            )
        }
        symptoms = {
            NodeFault.DISK: bool(disk_error),
            NodeFault.AGENT: bool(agent_error),
            NodeFault.DISK_FULL: store_error.startswith(DISK_FAILURE_PREFIX) and _NO_SPACE in store_error,
            NodeFault.SERVICE: bool(self.causes),
            NodeFault.STORE: bool(store_error),
        }
        self.fault = next((fault for fault, is_present in symptoms.items() if is_present), NodeFault.NONE)

    def list_unaffected_groups(self) -> list[str]:
        """Return the groups that run here and that the fault does not concern, because it is that of another group."""
        return (
            sorted(self._deps.holder.held_groups().keys() - self.causes.keys())
            if self.fault is NodeFault.SERVICE
            else []
        )

    def yield_groups(self, policy: GatewayRights | ArbiterLocks, now: float) -> list[Effect]:
        """Announce this node's condition, and fence the broken groups that the peer accepts."""
        yields = policy.yields
        yields.fault, yields.broken, yields.ready = self.fault, self.causes.keys(), self._report.ready
        if isinstance(policy, GatewayRights):
            policy.unreplicated = self._report.unreplicated
        self._withdraw_ignored_yields(policy, now)
        settled = yields.begun() | policy.interrupted
        movable = {
            member: cause
            for group, cause in self.causes.items()
            if group not in settled and all(policy.can_yield(member, now) for member in self._family(group))
            for member in self._family(group)
        }
        is_disk_hung = self._deps.disk_probe is not None and self._deps.disk_probe.is_hung
        if self._is_leaderless(now):
            if is_disk_hung and self.causes and (movable or yields.begun()):
                # A fence kills the agent, and the next one cannot start on this disk to report the other groups.
                holder, cause = self._deps.holder, min(self.causes.values())
                others = holder.held_groups().keys() - holder.overrides().keys() - self._report.stopped - settled
                movable = {group: cause for group in sorted(others) if policy.can_yield(group, now)} | movable
                self.causes = {**self.causes, **movable}
                yields.broken = self.causes.keys()
            return [effect for group, cause in movable.items() for effect in yields.begin(group, _describe(cause))]
        if movable and is_disk_hung:
            # The store still answers heartbeats, so the pair has a leader that can commit no move.
            self._deps.kill_store()
        return []

    def stop_hung_store(self, other_store_seen_at: float, now: float, *, has_standby_groups: bool) -> None:
        """Kill the store of a Standby whose disk hangs.

        It still answers heartbeats, so the Active would wait for a leader that cannot record the loss of this replica.
        """
        holder, probe = self._deps.holder, self._deps.disk_probe
        # Under alone-allowed, the peer would take over the groups that run here.
        is_standby = not holder.retained_groups() or (has_standby_groups and holder.policy != ALONE_ALLOWED)
        has_shared_leader = holder.lease_status(now)[0] and now - other_store_seen_at < LEADERLESS_SECONDS
        if holder.policy and is_standby and has_shared_leader and probe is not None and probe.is_hung:
            self._deps.kill_store()

    def _withdraw_ignored_yields(self, policy: GatewayRights | ArbiterLocks, now: float) -> None:
        can_retry = self._is_leaderless(now) and not self.fault.prevents_takeover
        self._ignored_since = {
            group: self._ignored_since.get(group, now)
            for group in policy.yields.completed()
            if can_retry and policy.is_yield_ignored(group, now)
        }
        for group, since in self._ignored_since.items():
            if now - since >= TIMEOUT_TTLS * self._deps.holder.ttl:
                policy.yields.end(group)
                policy.interrupted.add(group)

    def fence_replaced_groups(self, detector: CloneDetector | None, now: float) -> list[Effect]:
        """Under ``alone-allowed``, fence the failed groups that the peer took over because this node's disk is dead.

        Their addresses would otherwise keep attracting clients. Only an answer for such an address shows the takeover.
        """
        holder = self._deps.holder
        if detector is None:
            return []
        is_down = holder.policy == ALONE_ALLOWED and self.fault is NodeFault.DISK and self._is_leaderless(now)
        detector.watched = [g for g in self.causes if is_down and (self._is_agent_lost or g in self._report.failures)]
        replaced = detector.find_replaced_groups()
        return [effect for group in replaced for effect in holder.revoke_group(group, _describe(self.causes[group]))]

    def _family(self, group: str) -> Set[str]:
        """Return the groups that must move if this one does. If the whole node is broken, each moves that can."""
        if self.fault in (NodeFault.DISK, NodeFault.AGENT):
            return {group}
        running = self._deps.holder.held_groups().keys() - self._report.stopped
        return {group} | running.intersection(self._report.companions.get(group, ()))

    def _is_leaderless(self, now: float) -> bool:
        holder = self._deps.holder
        return now - max(holder.answered_at, self._started_at) >= max(LEADERLESS_SECONDS, LEADERLESS_TTLS * holder.ttl)


def _describe(cause: str) -> str:
    return msg("guard.stepping_aside", t"this node steps aside for its peer: {cause}")
