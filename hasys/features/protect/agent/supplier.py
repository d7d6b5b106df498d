"""Keep a copy of the Active's newer software on each Standby, and install it if a takeover needs it.

The agent only decides when. A job in a process of its own reads and writes the files.
"""

import logging
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass

import anyio

from hasys.api.schema.kinds import Ref
from hasys.features.protect.agent import copies
from hasys.features.protect.agent.copies import DISCARD, FETCH, INSTALL, OFFER, Index, find_lag, list_lags
from hasys.model.coded_messages import join_texts, msg
from hasys.reconciler.upgrades import installer, requests
from hasys.reconciler.upgrades.requests import Outcome, Request
from hasys.resources.kind_registration import RELEASE_SUPPLIER
from hasys.resources.systemd_unit.upgrades.scope import find_scope, has_failed_elsewhere
from hasys.util.async_commands import run_abandonable
from hasys.util.offers import LIFETIME_SECONDS
from hasys.v1 import objects_pb2 as pb
lazy from hasys.reconciler.components import Components

log = logging.getLogger(__name__)

MIN_CHECK_SECONDS, MAX_CHECK_SECONDS = 0.25, 10.0
DISCARD_SECONDS = 120.0
"""How long a copy must have been needless. A group's status can be incomplete for a while after a failover."""
RETRY_SECONDS, MAX_RETRY_SECONDS, QUIET_FAILURE_SECONDS = 1.0, 300.0, 300.0
"""An installer may still be at work on the Active, so the first failures are expected."""
_JOB_MODULE = "hasys.features.protect.steps.preparation.release_job"
_LIMITS = ("RuntimeMaxSec=3600", "MemoryMax=2G")
_BACKGROUND = (*_LIMITS, "Nice=10", "IOSchedulingPriority=7")


@dataclass(slots=True)
class _Task:
    """An action, with the state that calls for it."""

    action: str
    cause: object
    since: float
    due: float
    pause: float = RETRY_SECONDS
    is_running: bool = False
    has_warned: bool = False


class ReleaseSupplier:
    """Implements :class:`hasys.resources.kind_registration.ReleaseSupplier` for all groups."""

    def __init__(self, agent: Components) -> None:
        self._agent, self._cache, self._node = agent, agent.cache, agent.node
        self._copies: dict[str, Index | None] = {}
        self._offers: set[str] = set()
        self._unobserved: set[str] = set()
        """The groups for which a job may be installing unseen. The next job waits for it."""
        self._unneeded: set[str] = set()
        """The groups whose Active last had no newer software than this node."""
        self._tasks: dict[str, _Task] = {}
        self._changed = anyio.Event()
        agent.cache_listeners.append(self._wake)

    def _wake(self) -> None:
        self._changed.set()

    def has(self, group: str, needed: Mapping[str, str]) -> bool:
        copy, stored = self._copies.get(group), self._get_group(group)
        if copy is None or copy.lag.uid != stored.metadata.uid or not copy.provides(needed):
            return False
        if not needed and (group in self._unneeded or copy.lag.exceptions != copies.digest_exceptions(stored)):
            return False  # The Active has taken its change back, or an operator may have decided to keep these files.
        # If the new release has failed elsewhere, this node may have the only one that works.
        return copy.has_run or not has_failed_elsewhere(stored, self._node)

    def is_unfinished(self, group: str) -> bool:
        return group in self._unobserved or ((copy := self._copies.get(group)) is not None and copy.is_unfinished)

    async def install(self, group: str, needed: Mapping[str, str]) -> str:
        outcome = await self._run_job(Request(INSTALL, group, self.has(group, needed), needed))
        if self.is_unfinished(group):
            return self._explain_failure(INSTALL, group, outcome)
        if outcome.problem:
            self._report("PackageUpdateFailed", group, self._explain_failure(INSTALL, group, outcome))
        return ""

    async def resume(self) -> None:
        """Find the copies. A job of the former agent may be about to install one."""
        await self._load()
        self._unobserved = {group for group, copy in self._copies.items() if copy}

    async def _load(self) -> None:
        with suppress(OSError):  # A failed disk is reported elsewhere, and the job fails on it too.
            self._copies = await run_abandonable(copies.list_copies, self._agent.config)
            self._offers = await run_abandonable(copies.list_offers, self._agent.config)

    def _find_offers(self, group: str) -> set[str]:
        return {name for name in self._offers if name.startswith(copies.offer_prefix(group))}

    async def run(self) -> None:
        """Follow the groups until cancelled. Nothing here changes a program, so maintenance mode does not stop it."""
        while True:
            now, former, self._tasks, self._changed = anyio.current_time(), self._tasks, {}, anyio.Event()
            for name in {*self._cache.groups, *self._copies, *former}:
                task, (action, cause) = former.get(name), self._choose(name)
                if task is None or not (task.is_running or (task.action, task.cause) == (action, cause)):
                    task = _Task(action, cause, now, now + DISCARD_SECONDS * (action == DISCARD)) if action else None
                if task is not None:
                    self._tasks[name] = task
                    if now >= task.due and not task.is_running:
                        task.is_running = True
                        self._agent.tasks.start_soon(self._carry_out, name, task)
            await anyio.sleep(MIN_CHECK_SECONDS)
            waiting = (task.due for task in self._tasks.values() if not task.is_running)
            with anyio.CancelScope(deadline=min((now + MAX_CHECK_SECONDS, *waiting))):
                await self._changed.wait()

    def _choose(self, name: str) -> tuple[str, object]:
        """Return the action that a group needs, or "", and a value that changes when it must be repeated."""
        group, copy = self._get_group(name), self._copies.get(name)
        if self.is_unfinished(name):
            return INSTALL, None
        if not (group.status.comparison.differences or name in self._copies or self._offers):
            return "", None
        # A copy is needed exactly when the Active is lost, and a release that does not start must not spread.
        is_started = group.status.phase in ("Running", "Degraded")
        scope = find_scope(self._node, group, self._cache.resources(name).values()) if is_started else None
        is_member = any(member.name == self._node for member in group.spec.nodes)
        if self._cache.stale or not self._cache.synced or (is_member and not is_started):
            return "", None
        is_active = group.status.assignment.node == self._node
        offers = {lag.offer for lag in list_lags(group).values()} if scope and is_active else set()
        if offers or self._find_offers(name):
            return OFFER, offers
        if lag := find_lag(group, self._node) if scope else None:
            self._unneeded.discard(name)
            return ("", None) if copy and copy.lag == lag else (FETCH, lag.offer)
        if name in self._copies and not is_active:
            self._unneeded.add(name)
        return (DISCARD, None) if name in self._copies else ("", None)

    async def _carry_out(self, group: str, task: _Task) -> None:
        outcome = await self._run_job(Request(task.action, group, may_install=False))
        now, problem, task.is_running = anyio.current_time(), outcome.problem, False
        # A job that has succeeded is still due if it saw an older status.
        task.due, task.pause = now + task.pause, min(task.pause * 1.5, MAX_RETRY_SECONDS)
        if not problem:
            if task.action == OFFER and task.cause == self._find_offers(group):
                task.due = now + LIFETIME_SECONDS / 2  # An offer ends by itself.
            return
        log.info("%s: the job '%s' for a copy of the software has failed: %s", group, task.action, problem)
        is_lasting = task.action == INSTALL or now - task.since > QUIET_FAILURE_SECONDS
        if is_lasting and task.action != DISCARD and not task.has_warned:
            task.has_warned = True
            self._report("PackageUpdateFailed", group, self._explain_failure(task.action, group, outcome))

    async def _run_job(self, request: Request) -> Outcome:
        installs = {request.group} if request.action == INSTALL else set()
        try:
            outcome = await requests.run_job(
                self._agent.config, request, _JOB_MODULE, _LIMITS if installs else _BACKGROUND
            )
            await self._load()
        except anyio.get_cancelled_exc_class():  # The job goes on.
            self._unobserved |= installs
            raise
        finally:
            self._wake()
        self._unobserved -= installs
        if outcome.changes:
            reason = "ReleaseCopied" if request.action == FETCH else "PackagesUpdated"
            self._report(reason, request.group, join_texts("; ", outcome.changes))
        return outcome

    def _explain_failure(self, action: str, group: str, outcome: Outcome) -> str:
        problem = outcome.problem
        if action != INSTALL:
            return msg(
                "release_copy.not_copied",
                "the Active's software cannot be copied to a Standby ({error}), so a takeover may fail or run other "
                "code; run 'hasys doctor diff {group} --fix'",
                error=problem,
                group=group,
            )
        if not self.is_unfinished(group):
            if outcome.changes:  # The release is installed, but not all of its packages are.
                return problem
            return msg(
                "release_copy.not_installed", "cannot install the copy of the new release: {error}", error=problem
            )
        return msg(
            "release_copy.unfinished",
            "the new release is only partly installed on {node} ({error}). Remove the cause and run 'hasys restart "
            "{group}', or delete {path} there and install the release yourself",
            node=self._node,
            error=problem,
            group=group,
            path=installer.copy_directory(self._agent.config, group),
        )

    def _get_group(self, name: str) -> pb.Group:
        return self._cache.groups.get(name, pb.Group())

    def _report(self, reason: str, group: str, cause: str) -> None:
        epoch = self._get_group(group).status.assignment.epoch
        self._agent.reporter.record_event(reason, Ref("Group", "", group), epoch, cause)


async def wire(agent: Components) -> None:
    supplier = ReleaseSupplier(agent)
    await supplier.resume()  # No unit may start before an interrupted installation is known.
    agent.services[RELEASE_SUPPLIER] = supplier
    agent.start(supplier)
