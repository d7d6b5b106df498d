"""Freeze and thaw the processes of groups whose lease has expired (docs/development/architecture/fencing.md).

A freeze begins like a fence, by killing the agent. Nothing is then about to start, and no monitor or timeout takes the
frozen programs for dead. The next agent leaves the group alone until it is thawed, and then adopts it.
That agent may also have the group thawed without a network, only to stop it.
"""

import errno
import os
import time
from collections.abc import Callable, Collection, Iterable
from dataclasses import replace

from hasys.guard import undelivered_reports
from hasys.guard.fence_plan_entries import AddressEntry, CgroupEntry, FuseEntry
from hasys.guard.injected_dependencies import GuardDependencies
from hasys.guard.state import GuardState
from hasys.guard.state_file import PersistentState
from hasys.guard.undelivered_reports import FenceReport
from hasys.lease.frozen_groups import FreezeScope, FrozenGroup
from hasys.lease.holder_actions import Effect
from hasys.linux.cgroup_firewall import Firewall
from hasys.model.coded_messages import msg

LOCK_SEARCH_SECONDS = 10.0
"""The time after which an unfinished search for locks on other servers counts as having found one."""
PROBE_INTERVAL_SECONDS = 2.0
"""The interval at which the servers of a frozen group's connections are tried while none answers."""
AGENT_SECONDS, REQUEST_INTERVAL_SECONDS = 30.0, 0.25
"""The time in which the next agent must begin a stop that the guard requests, and the interval of that request."""


class Freezer:
    """Freezes groups in the guard's thread. ``block`` blocks the addresses of groups in the kernel.

    Each method returns the revocations of the groups for which it failed.
    """

    def __init__(self, deps: GuardDependencies, state: GuardState, block: Callable[[Iterable[str]], None]) -> None:
        self._deps, self._state, self._block = deps, state, block
        self._cgroups: dict[str, list[str]] = {}
        """The cgroups that this guard froze. A container that its user had paused is not among them."""
        self._firewalls: dict[str, Firewall] = {}

    def scope_of(self, group: str) -> FreezeScope:
        """Return when the group may be frozen. A mounted disk, for example, is written even by a frozen group."""
        stored = self._state.persistent.plans.get(group)
        if stored is None or not (stored.permitted and stored.cgroups):
            return FreezeScope.NEVER
        is_covered = all(isinstance(entry, AddressEntry | CgroupEntry | FuseEntry) for entry in stored.entries)
        return stored.plan.freeze if is_covered and self._deps.machine.can_freeze(stored.cgroups) else FreezeScope.NEVER

    def freeze(self, groups: Collection[str], reason: str) -> list[Effect]:
        """Block the addresses of the groups, and suspend their processes."""
        persistent, machine = self._state.persistent, self._deps.machine
        cause = msg("guard_freeze.frozen", t"{reason}; its programs are frozen")
        try:
            if persistent.agent is not None:
                machine.kill_agent(persistent.agent)
            persistent = replace(persistent, frozen=persistent.frozen.union(groups))
            if not self._state.save(_with_reports(persistent, "GroupInterrupted", groups, cause)):
                return self.revoke(groups, self._state.problems["plan"])
            for group in groups:
                paths = persistent.plans[group].cgroups
                self._cgroups[group] = [frozen for path in paths for frozen in machine.freeze_cgroup(path)]
        except OSError as e:
            return self.revoke(groups, _describe_error(e))
        self._block(groups)
        for group in groups:
            self._limit_if_locking(group)
        self._deps.log(f"freezing {', '.join(groups)}: {reason}")
        return []

    def _limit_if_locking(self, group: str) -> None:
        """Shorten the freeze if the kernel may keep a lock alive on another server, which the next node would need."""
        holder, now = self._deps.holder, self._deps.clock()
        if group not in holder.frozen:
            return
        frozen, ttl = holder.frozen[group], holder.granted_ttl
        end_at = now + FreezeScope.STALLS.limit(ttl, has_stalled=holder.history.has_stalled(now, ttl))

        def on_result(lock: str, *, is_overdue: bool = False) -> None:
            timer.cancel()
            if lock and end_at < frozen.fence_at and not frozen.is_stopping:
                frozen.reason = msg(
                    "guard_freeze.remote_lock",
                    "{reason}; its programs may hold a lock on another server ({output})",
                    reason=frozen.reason,
                    output=lock,
                )
                if is_overdue:
                    frozen.fence_at = end_at
                else:
                    self._deps.loop.call_at(end_at, lambda: self._await_lock_server(group, frozen))

        timer = self._deps.loop.call_at(
            now + LOCK_SEARCH_SECONDS, lambda: on_result(os.strerror(errno.ETIME), is_overdue=True)
        )
        self._deps.find_remote_lock(self._list_program_cgroups(group), on_result)

    def _list_program_cgroups(self, group: str) -> list[str]:
        entries = self._state.persistent.plans[group].entries
        directories = {entry.resource for entry in entries if isinstance(entry, FuseEntry)}  # They only replicate.
        return [e.path for e in entries if isinstance(e, CgroupEntry) and e.resource not in directories]

    def _await_lock_server(self, group: str, frozen: FrozenGroup) -> None:
        """Keep the connections until a server can learn of their end, because TCP never repeats a reset."""

        def on_result(lock: str) -> None:
            if not lock:
                retry_at = self._deps.clock() + PROBE_INTERVAL_SECONDS
                self._deps.loop.call_at(retry_at, lambda: self._await_lock_server(group, frozen))
            elif self._is_still_frozen(group, frozen):
                self.stop(group)

        if self._is_still_frozen(group, frozen):
            self._deps.find_reachable_lock(self._list_program_cgroups(group), on_result)

    def stop(self, group: str) -> None:
        """Reset a frozen group's connections and have it stopped in order. Fence it if a lock may remain."""
        if (frozen := self._deps.holder.frozen.get(group)) is None:
            return
        # The programs would rely on the locks that they are about to lose, so they must never serve again.
        self._deps.holder.begin_frozen_stop(group, self._deps.clock())
        frozen.fence_at = self._deps.clock() + LOCK_SEARCH_SECONDS
        self._deps.log(f"resetting the connections of {group}, which must stop: {frozen.reason}")

        def on_released(remaining_lock: str) -> None:
            if self._is_still_frozen(group, frozen):
                frozen.fence_at = self._deps.clock() + (0.0 if remaining_lock else AGENT_SECONDS)
                if not remaining_lock:
                    self._request_stop(group, frozen)

        self._deps.release_remote_locks(self._list_program_cgroups(group), on_released)

    def _request_stop(self, group: str, frozen: FrozenGroup) -> None:
        """Repeat the request, because the agent that follows the freeze may not be connected yet."""
        if self._is_still_frozen(group, frozen):
            self._deps.push({"event": "stop", "group": group})
            repeat_at = self._deps.clock() + REQUEST_INTERVAL_SECONDS
            self._deps.loop.call_at(repeat_at, lambda: self._request_stop(group, frozen))

    def _is_still_frozen(self, group: str, frozen: FrozenGroup) -> bool:
        return self._deps.holder.frozen.get(group) is frozen and not self.is_thawed_to_stop(group)

    def is_thawed_to_stop(self, group: str) -> bool:
        return group in self._firewalls

    def thaw(self, group: str) -> list[Effect]:
        """Let the processes of a group continue."""
        try:
            for path in self._cgroups.pop(group):
                self._deps.machine.thaw_cgroup(path)
        except OSError as e:
            return self.revoke([group], _describe_error(e))
        persistent = replace(self._state.persistent, frozen=self._state.persistent.frozen - {group})
        if not self._state.save(_with_reports(persistent, "GroupRestored", [group], "")):
            return self.revoke([group], self._state.problems["plan"])
        self._deps.log(f"thawing {group}: no other node has run it")
        self._deps.push({"event": "note"})
        return []

    def thaw_to_stop(self, group: str, script_cgroup: str) -> list[Effect]:
        """Block the network traffic of a group, and then let its processes continue. Its addresses stay blocked."""
        persistent, machine = self._state.persistent, self._deps.machine
        self._deps.holder.begin_frozen_stop(group, self._deps.clock())
        if group in self._firewalls:
            return []
        stored = persistent.plans[group]
        stored = replace(stored, leftovers=(*stored.leftovers, CgroupEntry(script_cgroup, group)))
        if not self._state.save(replace(persistent, plans={**persistent.plans, group: stored})):
            return self.revoke([group], self._state.problems["plan"])
        try:
            self._firewalls[group] = machine.block_network(stored.cgroups)
            for path in self._cgroups.pop(group, ()):
                machine.thaw_cgroup(path)
        except OSError as e:
            return self.revoke([group], _describe_error(e))
        self._deps.log(f"thawing {group} without a network, so that it can stop")
        return []

    def on_fenced(self, group: str) -> None:
        """Unblock the group's cgroups, in which no process is left."""
        if firewall := self._firewalls.pop(group, None):
            firewall.close()

    def check(self) -> list[Effect]:
        """Verify that no other program has thawed a frozen group, or has started one of its units again."""
        frozen = [group for group in self._deps.holder.frozen if group not in self._firewalls]
        plans = self._state.persistent.plans
        try:
            running = [g for g in frozen if any(map(self._deps.machine.has_unfrozen_processes, plans[g].cgroups))]
        except OSError as e:
            return self.revoke(frozen, _describe_error(e))
        if not running:
            return []
        return self.revoke(running, msg("guard_freeze.thawed_externally", "another program resumed its processes"))

    def revoke(self, groups: Iterable[str], reason: str) -> list[Effect]:
        """Give the groups up."""
        return [effect for group in sorted(groups) for effect in self._deps.holder.revoke_group(group, reason)]


def _with_reports(persistent: PersistentState, reason: str, groups: Iterable[str], cause: str) -> PersistentState:
    reports = persistent.reports
    for group in groups:
        report = FenceReport(0, time.time(), reason, group, persistent.plans[group].plan.epoch, cause)
        reports = undelivered_reports.append(reports, report)
    return persistent.with_reports(reports)


def _describe_error(error: OSError) -> str:
    return msg("guard_freeze.failed", "the cgroup freezer failed: {output}", output=error)
