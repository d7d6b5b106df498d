"""Let the units of a group start only with packages that suit its data, and run their postponed scripts."""

from __future__ import annotations

import logging
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Mapping
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from functools import cmp_to_key

import anyio
from anyio import to_thread

from hasys.api.schema.config_file_start_order import predecessors
from hasys.api.schema.differences import accepts_versions
from hasys.api.schema.kinds import Ref
from hasys.config import NodeConfig
from hasys.model.coded_messages import concat, join_texts, msg
from hasys.model.difference_rules import MINIMUM, REJECTED
from hasys.model.errors import HasysError
from hasys.model.package_versions import compare_versions
from hasys.reconciler.cluster.in_memory_object_cache import ObjectCache
from hasys.reconciler.upgrades import requests
from hasys.reconciler.upgrades.requests import Outcome, Refusal, Request
from hasys.resources.adoption_records import RuntimeRecords
from hasys.resources.driver import Driver, PermanentError, State
from hasys.resources.systemd_unit.upgrades import notes
from hasys.resources.systemd_unit.upgrades.scope import Scope, find_scope
from hasys.resources.systemd_unit.upgrades.tracker import Gap, Tracker
from hasys.util.package_holds import PackageHolds, find_frontend, find_rpm
from hasys.util.waiting import Attempts
from hasys.v1 import objects_pb2 as pb

log = logging.getLogger(__name__)

MEASURE_TIMEOUT_SECONDS = 30.0
RECORD_WAIT_SECONDS, RECORD_POLL_SECONDS = 60.0, 0.5
"""How long a start waits for a record that cannot be read, and how often it tries."""
STARTED_RECORD_WAIT_SECONDS = 3.0
"""The same if the data has started before the unit. The cause then usually lasts, and would delay every failover."""
PROGRESS_SECONDS = 3.0
REPAIR_POLL_SECONDS = 2.0
LOCK_WAIT_SECONDS = 600.0
"""How long a start that needs a newer package waits for another package manager, before it is refused."""
RESTART_SECONDS = 10.0
"""How often a unit that fails is restarted while its migration waits. It may have failed for another reason."""
REFUSAL_SECONDS = 5.0
"""How long a refusal answers for the group's other units, which start at the same moment."""


@dataclass(slots=True)
class _Start:
    """The start of a group on this node in one epoch."""

    epoch: int
    lock: anyio.Lock = field(default_factory=anyio.Lock)
    is_pending: bool = False
    """Whether scripts must run once the units are launched."""
    is_waiting: bool = False
    """Whether those scripts are due, and wait only for a package manager."""
    has_reported_wait: bool = False
    has_reported_acceptance: bool = False
    has_failed: bool = False
    """Whether a script has failed. Only another start repeats it."""
    refusal: str = ""
    refused_until: float = 0.0
    confirmed: Mapping[str, str] | None = None
    watchers: dict[str, Callable[[str], None]] = field(default_factory=dict)
    """For each resource, the function that shows a script's problem in its condition."""


class PackageGate:
    """Implements :class:`hasys.resources.kind_registration.StartGate` for all groups."""

    def __init__(
        self,
        config: NodeConfig,
        cache: ObjectCache,
        record_event: Callable[[str, Ref, int, str], None],
        run_job: Callable[[NodeConfig, Request], Awaitable[Outcome]] = requests.run_job,
    ) -> None:
        self._config, self._cache, self._record_event, self._run_job = config, cache, record_event, run_job
        self._records, self._holds = RuntimeRecords(config.run_dir / "resources"), PackageHolds(config.run_dir)
        self._starts: dict[str, _Start] = {}
        self._gaps: dict[str, Gap] = {}
        """The latest measurement of each group while it ran here."""
        self._described: dict[str, object] = {}
        """The state of each group at its last measurement for the comparison."""
        self._threads = anyio.CapacityLimiter(4)  # A disk that hangs must not use up the threads of the drivers.

    def find_scope(self, name: str) -> Scope | None:
        return find_scope(
            self._config.name, self._cache.groups.get(name, pb.Group()), self._cache.resources(name).values()
        )

    async def measure(self, scope: Scope, *, is_standby: bool = False) -> Gap | None:
        """Return None if the versions cannot be read, as while the database that has them is not running."""
        with anyio.move_on_after(MEASURE_TIMEOUT_SECONDS):
            try:
                tracker = Tracker(self._config.data_dir, scope)
                measure = tracker.measure_on_standby if is_standby else tracker.measure
                return await to_thread.run_sync(measure, abandon_on_cancel=True, limiter=self._threads)
            except (HasysError, OSError) as error:
                log.info("%s: cannot read the package versions of the data: %s", scope.name, error)
        return None

    async def request(self, request: Request) -> Outcome:
        """Run the job, and record what it has changed."""
        outcome = await self._run_job(self._config, request)
        if outcome.changes:
            self.report("PackagesUpdated", request.group, join_texts("; ", outcome.changes))
        return outcome

    def report(self, reason: str, group: str, cause: str) -> None:
        epoch = self._cache.groups.get(group, pb.Group()).status.assignment.epoch
        self._record_event(reason, Ref("Group", "", group), epoch, cause)

    async def explain_postponed(self, group: str) -> str:
        """Return why a test of the group on this node would not show what a failover does, or ""."""
        gap = await self.measure(scope, is_standby=True) if (scope := self.find_scope(group)) else None
        if gap is None or not (names := [*gap.ahead, *gap.too_old]):
            return ""
        return msg(
            "upgrades.drill_inconclusive",
            "{node} has another version of {names} than the data of {group}; test again after the upgrade",
            group=group,
            names=", ".join(names[:4]),
            node=self._config.name,
        )

    async def describe_data(self, group: str) -> Mapping[str, Mapping[str, str]]:
        """The Active speaks for the data, because a Standby may be unable to read the record."""
        status = self._cache.groups.get(group, pb.Group()).status
        if status.assignment.node != self._config.name or (scope := self.find_scope(group)) is None:
            return {}
        # The hook and the job change the notes together with the record.
        state = scope.uid, status.assignment.epoch, notes.read_signature(self._config.data_dir, scope.uid)
        if status.phase in ("Running", "Degraded") and state != self._described.get(group):
            self._described[group] = state
            await self._measure_running(scope)
        gap = self._gaps.get(group, Gap())
        return {
            name: {MINIMUM: data.minimum} | ({REJECTED: data.rejected} if data.rejected else {})
            for name in gap.installed
            if (data := gap.data[name]).minimum
        }

    async def _measure_running(self, scope: Scope) -> Gap | None:
        if gap := await self.measure(scope):
            self._gaps[scope.name] = gap
        return gap

    def watch(self, driver: Driver, on_problem: Callable[[str], None]) -> None:
        instance = driver.context.instance
        self._get_start(instance.group, instance.epoch).watchers[instance.name] = on_problem

    async def admit(self, driver: Driver) -> None:
        group = driver.context.instance.group
        if (scope := self.find_scope(group)) is None:
            return
        start = self._get_start(group, driver.context.instance.epoch)
        start.is_waiting = False  # The scripts may need this unit too.
        gap = await self.measure(scope) or await self._wait_for_record(driver, scope)
        if gap is None or not (gap.too_old or gap.ahead):
            start.refusal = ""
        else:
            async with start.lock:
                gap = await self.measure(scope) or gap  # Another unit may have been first.
                if gap.too_old or (gap.ahead and not start.is_pending):
                    await self._request_admission(driver, scope, start, gap)
                    gap = await self.measure(scope) or gap
                    start.is_pending = bool(gap.ahead)
        if gap and gap.accepted and not start.has_reported_acceptance:
            start.has_reported_acceptance = True
            message = msg(
                "upgrades.accepted",
                "an accepted difference lets an older version of {names} run on data that a newer one has used",
                names=", ".join(list(gap.accepted)[:4]),
            )
            self.report("PackageUpdateFailed", group, message)

    async def _wait_for_record(self, driver: Driver, scope: Scope) -> Gap | None:
        """The database with the record may still be starting. Return None if the unit must start without it."""
        unit, resources = driver.context.instance.name, self._cache.resources(scope.name)
        if any(unit in predecessors(name, resources) for name in scope.data_resources):
            return None  # The data waits for this unit. check_running() follows up.
        has_started = predecessors(unit, resources).issuperset(scope.data_resources)
        seconds = STARTED_RECORD_WAIT_SECONDS if has_started else RECORD_WAIT_SECONDS
        message = msg("upgrades.unreadable", "cannot read which package versions the data has been used with")
        async with showing_progress(driver, message):
            async for _ in Attempts(seconds, RECORD_POLL_SECONDS):
                if gap := await self.measure(scope):
                    return gap
        refusal = _find_too_old(scope.group, self._config.name)
        if refusal.needed and not requests.ask_permission(self._config, scope.name, refusal):
            advice = msg(
                "upgrades.override",
                "to start the older version anyway, run 'hasys data downgrade {group}' there",
                group=scope.name,
            )
            start = self._get_start(scope.name, driver.context.instance.epoch)
            start.refusal = join_texts("; ", (message, self._describe_too_old(refusal.needed), advice))
            raise PermanentError(start.refusal)
        self.report("PackageUpdateFailed", scope.name, message)
        return None

    def _describe_too_old(self, names: Iterable[str]) -> str:
        return msg(
            "upgrades.older",
            "{node} has an older version of {names} than the data needs; upgrade it",
            node=self._config.name,
            names=", ".join(list(names)[:4]),
        )

    async def _request_admission(self, driver: Driver, scope: Scope, start: _Start, gap: Gap) -> None:
        if anyio.current_time() >= start.refused_until:
            # If the new version has failed elsewhere, this node has the only one that is known to work.
            may_install = not scope.group.status.failures.keys() - {self._config.name}
            if gap.too_old and not requests.permission_file(self._config, scope.name).exists():
                await self._wait_for_package_manager(driver, LOCK_WAIT_SECONDS)
            message = msg("upgrades.admitting", "bringing the packages and the data to the same version")
            async with showing_progress(driver, message):
                problem = (await self.request(Request(requests.ADMIT, scope.name, may_install))).problem
            # Only a package that is too old keeps the service down. A record that cannot be written does not.
            start.refusal = problem if problem and (await self.measure(scope) or gap).too_old else ""
            if problem and not start.refusal:
                self.report("PackageUpdateFailed", scope.name, problem)
            start.refused_until = anyio.current_time() + REFUSAL_SECONDS if start.refusal else 0.0
        if start.refusal:
            raise PermanentError(start.refusal)

    async def finish(self, driver: Driver, *, has_failed: bool) -> str | None:
        group = driver.context.instance.group
        start = self._starts.get(group)
        if start is None or not start.is_pending or (scope := self.find_scope(group)) is None:
            return None
        # A script may need every unit of the group. But a unit may also need the script, or it would not have failed.
        if not has_failed and len(scope.list_started_units(self._records)) < len(scope.units):
            return None
        if has_failed:  # Clients of a unit that runs must not wait for apt.
            await self._wait_for_package_manager(driver, RESTART_SECONDS)
        message = msg("upgrades.migrating", "running the postponed package scripts on the data")
        async with showing_progress(driver, message), start.lock:
            problem = await self._migrate(group, start) if start.is_pending else ""
        if start.is_waiting:
            if not has_failed:
                return None
            driver.set_state(State.STARTING, problem)
            if not start.has_reported_wait:
                start.has_reported_wait = True
                self.report("PackageUpdateFailed", group, problem)
        return problem

    async def resume(self, group: str) -> None:
        """Run the scripts that wait for a package manager, if it has finished. This needs no majority."""
        if (start := self._starts.get(group)) and start.is_waiting:
            async with start.lock:
                if start.is_waiting:
                    await self._migrate(group, start)

    async def _migrate(self, group: str, start: _Start) -> str:
        """Run the scripts, or leave them pending. Return their problem or what they wait for, or ""."""
        if self.find_package_manager():
            return self._conclude(group, start, Outcome(is_postponed=True))
        return self._conclude(group, start, await self.request(Request(requests.MIGRATE, group)))

    async def check_running(self, scope: Scope) -> None:
        """Begin the record, and make up for what the start has left, for example because the agent was restarted."""
        start = self._get_start(scope.name, scope.group.status.assignment.epoch)
        async with start.lock:
            if self._holds.age() is not None or (gap := await self._measure_running(scope)) is None:
                return
            if start.has_failed:
                if not (gap.ahead or gap.too_old):  # An administrator has finished or undone the upgrade.
                    self._conclude(scope.name, start, Outcome())
            elif gap.too_old:
                self._conclude(scope.name, start, Outcome(problem=self._describe_too_old(gap.too_old)))
            elif any(gap.installed[name].is_complete for name in gap.ahead):
                await self._migrate(scope.name, start)
            else:
                unproven = gap.unproven if scope.group.status.phase == "Running" else {}
                if (unproven or not gap.is_recorded) and unproven != start.confirmed:
                    outcome = await self.request(Request(requests.CONFIRM, scope.name, versions=unproven))
                    start.confirmed = None if outcome.problem else unproven

    async def wait_for_repair(self, driver: Driver) -> bool:
        group = driver.context.instance.group
        start, permission = self._starts.get(group), requests.permission_file(self._config, group)
        if start is None or not start.refusal:
            return False
        while start.refusal and not permission.exists():
            was_busy = self.find_package_manager()
            await anyio.sleep(REPAIR_POLL_SECONDS)
            has_finished = was_busy and not self.find_package_manager()
            scope = self.find_scope(group)
            gap = await self.measure(scope) if scope and self._holds.age() is None else None
            if gap and not gap.too_old:
                requests.refusal_file(self._config, group).unlink(missing_ok=True)
                start.refusal = ""
            elif has_finished:  # Its lock may have kept the job from installing.
                break
        start.refused_until = 0.0
        return True

    def is_starting(self, group: str) -> bool:
        """Return whether a job may be at work for the start of the group."""
        return group in self._starts and self._starts[group].lock.locked()

    def _get_start(self, group: str, epoch: int) -> _Start:
        if group not in self._starts or self._starts[group].epoch != epoch:
            self._starts[group] = _Start(epoch)
        return self._starts[group]

    def _conclude(self, group: str, start: _Start, outcome: Outcome) -> str:
        start.is_pending = start.is_waiting = outcome.is_postponed
        start.has_failed = bool(outcome.problem)
        if outcome.problem:
            self.report("PackageUpdateFailed", group, outcome.problem)
        problem = self._describe_wait() if outcome.is_postponed else outcome.problem
        for on_problem in start.watchers.values():
            on_problem(problem)
        return problem

    def find_package_manager(self) -> list[int]:
        """Return the PIDs of a running package manager. It has its lock long before it calls the hook."""
        return find_frontend() or find_rpm() or (self._holds.pids() if self._holds.age() is not None else [])

    def _describe_wait(self) -> str:
        message = msg(
            "upgrades.waiting",
            "the packages and the data cannot be brought to the same version until the package manager on {node} has "
            "finished",
            node=self._config.name,
        )
        return concat(message, *(f" (PID {pid})" for pid in self.find_package_manager()[:1]))

    async def _wait_for_package_manager(self, driver: Driver, seconds: float) -> None:
        async for _ in Attempts(seconds, REPAIR_POLL_SECONDS):
            if not self.find_package_manager():
                return
            driver.set_state(State.STARTING, message := self._describe_wait())
            driver.report_progress(message)


def _find_too_old(group: pb.Group, node: str) -> Refusal:
    """Return the packages that were too old on the node when the former Active last reported its record."""
    installed, needed = {}, {}
    for item in group.status.comparison.differences:
        name, facts = item.key.removeprefix("package:"), [fact.attributes for fact in item.nodes.values()]
        own = item.nodes[node].attributes.get("version") if node in item.nodes else None
        if own and any(compare_versions(own, fact.get(MINIMUM, own)) < 0 for fact in facts):
            newest = max((fact.get("version", own) for fact in facts), key=cmp_to_key(compare_versions))
            if not accepts_versions(group, node, name, own, newest):
                installed[name], needed[name] = own, newest
    return Refusal(installed, needed)


@asynccontextmanager
async def showing_progress(driver: Driver, message: str) -> AsyncIterator[None]:
    """Keep the start from timing out."""

    async def show_progress() -> None:
        while True:
            driver.report_progress(message)
            await anyio.sleep(PROGRESS_SECONDS)

    driver.set_state(State.STARTING, message)
    async with anyio.create_task_group() as tasks:
        tasks.start_soon(show_progress)
        yield
        tasks.cancel_scope.cancel()
    driver.set_state(State.STARTING)
