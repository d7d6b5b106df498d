"""Let the units of a group start only with software that suits its data, and run their postponed scripts.

A start compares the packages with the record, and then the unpackaged programs. What is too old is installed if
possible: a package by the job, a program by the supplier. The rest is refused, unless an operator has permitted it.
"""

import logging
from collections.abc import AsyncIterator, Awaitable, Callable, Collection, Mapping
from contextlib import asynccontextmanager, nullcontext
from dataclasses import dataclass, field
from functools import cmp_to_key, lru_cache, partial

import anyio

from hasys.api.schema import differences
from hasys.api.schema.config_file_start_order import predecessors
from hasys.api.schema.kinds import Ref
from hasys.comparison.machine import Machine
from hasys.config import NodeConfig
from hasys.model.coded_messages import concat, join_texts, msg
from hasys.model.difference_rules import MINIMUM, REJECTED, VERSION_KEY
from hasys.model.errors import HasysError
from hasys.model.package_versions import compare_versions
from hasys.reconciler.cluster.in_memory_object_cache import ObjectCache
from hasys.reconciler.upgrades import requests, texts
from hasys.reconciler.upgrades.poll import ProgramPoll, call
from hasys.reconciler.upgrades.programs import ProgramTracker
from hasys.reconciler.upgrades.requests import Outcome, Refusal, Request
from hasys.resources.adoption_records import RuntimeRecords
from hasys.resources.driver import Driver, StartRefused, State
from hasys.resources.kind_registration import COMPARE_SOON, RELEASE_SUPPLIER, NodeServices
from hasys.resources.systemd_unit.upgrades import notes
from hasys.resources.systemd_unit.upgrades.record import DataRelease
from hasys.resources.systemd_unit.upgrades.scope import Scope, find_scope, has_failed_elsewhere
from hasys.resources.systemd_unit.upgrades.tracker import Gap, Tracker
from hasys.resources.systemd_unit.upgrades.versions import DataVersion
from hasys.util import dataclass_json
from hasys.util.async_commands import run_abandonable
from hasys.util.files import read_or_empty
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
REPAIR_POLL_SECONDS = IDLE_SECONDS = 2.0
LOCK_WAIT_SECONDS = 600.0
"""How long a start that needs a newer package waits for another package manager, before it is refused."""
RESTART_SECONDS = 10.0
"""How often a unit that fails is restarted while its migration waits. It may have failed for another reason."""
REFUSAL_SECONDS = 5.0
"""How long a refusal answers for the group's other units, which start at the same moment."""


@dataclass(slots=True)
class _Obstacle:
    """Why a start was refused."""

    message: str
    programs: Refusal | None
    """The programs that are too old, or None if packages are."""
    could_install: bool
    """Whether an installation was possible then. Once one becomes possible, the start is repeated."""
    valid_until: float = 0.0
    """Until then it answers for the other units, so that they run no job."""
    packages: Mapping[str, DataVersion] = field(default_factory=dict)
    """The record of the packages that are too old, if it could be read."""


@dataclass(slots=True)
class _Start:
    """The start of a group on this node in one epoch."""

    epoch: int
    poll: ProgramPoll
    report_once: Callable[[str, str], None]
    """Records an event with this reason and cause, unless this start has already done so."""
    lock: anyio.Lock = field(default_factory=anyio.Lock)
    """Held during a job. The poll has its own lock, because it must go on during a long migration."""
    obstacle: _Obstacle | None = None
    last_obstacle: _Obstacle | None = None
    """It stays when another unit is admitted, and when the group has left."""
    futile_permission: bytes = b""
    """An operator's permission that has not prevented that refusal."""
    has_begun: bool = False
    is_pending: bool = False
    """Whether scripts must run once the units are launched."""
    is_waiting: bool = False
    """Whether those scripts are due, and wait only for a package manager."""
    has_reported_wait: bool = False
    has_failed: bool = False
    """Whether a script has failed. Only another start repeats it."""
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
        *,
        services: NodeServices | None = None,
        root: str = "",
    ) -> None:
        """``root`` is the directory that stands for ``/`` when programs are read."""
        self._services, self._root = services or NodeServices(), root
        self._config, self._cache, self._record_event, self._run_job = config, cache, record_event, run_job
        self._records, self._holds = RuntimeRecords(config.run_dir / "resources"), PackageHolds(config.run_dir)
        self._starts: dict[str, _Start] = {}
        self._found: dict[str, Collection[str]] = {}
        """The unpackaged programs that the comparison has found in each group."""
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
                return await run_abandonable(measure, limiter=self._threads)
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
        names = [
            item.key.removeprefix(VERSION_KEY)
            for item in differences.evaluate(self._cache.groups.get(group, pb.Group()))
            if item.key.startswith(VERSION_KEY) and item.node == self._config.name and item.needs_attention
        ]
        if not names and (scope := self.find_scope(group)) and (gap := await self.measure(scope, is_standby=True)):
            names = [*gap.ahead, *gap.too_old]
        if not names:
            return ""
        return msg(
            "upgrades.drill_inconclusive",
            "{node} has another version of {names} than the data of {group}; test again after the upgrade",
            group=group,
            names=texts.list_names(names),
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

    def note_programs(self, group: str, names: Collection[str]) -> None:
        self._found[group] = names

    # ------------------------------------------------------------------------------------------------ at a start

    def watch(self, driver: Driver, on_problem: Callable[[str], None]) -> None:
        instance = driver.context.instance
        self._get_start(instance.group, instance.epoch).watchers[instance.name] = on_problem

    async def admit(self, driver: Driver) -> None:
        group = driver.context.instance.group
        start = self._get_start(group, driver.context.instance.epoch)
        scope, permitted = self.find_scope(group), self._read_permission(group)  # The job removes that file.
        start.obstacle = await self._find_obstacle(driver, scope, start, permitted) if scope else None
        if start.obstacle:
            start.last_obstacle = start.obstacle
            start.futile_permission = permitted if permitted == self._read_permission(group) else b""
            raise StartRefused(start.obstacle.message)

    def _read_permission(self, group: str) -> bytes:
        return read_or_empty(requests.permission_file(self._config, group))

    async def _find_obstacle(self, driver: Driver, scope: Scope, start: _Start, permitted: bytes) -> _Obstacle | None:
        start.is_waiting = False  # The scripts may need this unit too.
        unit, resources = driver.context.instance.name, self._cache.resources(scope.name)
        poll, recorded, gap = start.poll, start.poll.recorded, await self.measure(scope)
        # If the data waits for this unit, check_running() and the poll follow up.
        if gap is None and not any(unit in predecessors(name, resources) for name in scope.data_resources):
            gap = await self._wait_for_record(driver, scope)
            if gap is None and (obstacle := self._check_packages_without_record(scope)):
                return obstacle
        if gap and (obstacle := await self._check_packages(driver, scope, start, gap)):
            return obstacle
        scope = self.find_scope(scope.name) or scope  # The job may have taken minutes.
        # Another unit may hold the lock for a whole installation.
        message = msg("upgrades.comparing", "waiting for the comparison of the programs with the data")
        async with _showing_progress(driver, message) if poll.lock.locked() else nullcontext(), poll.lock:
            # No version shows newer code, so only the first unit asks for it, before any of them runs the old code.
            is_first = not (start.has_begun or scope.list_started_units(self._records))
            has_code = is_first and self._can_install(scope.name, Refusal({}, {}))
            start.has_begun = True
            if (has_code or self._is_unfinished(scope.name)) and (obstacle := await self._supply(driver, {})):
                return obstacle
            if gap and gap.programs and poll.has_started(scope):  # A restart must agree with the poll.
                await poll.observe(scope)
            data = gap.programs if gap else None
            if gap and poll.recorded is not recorded:  # An observation since the measurement has seen a later record.
                data = poll.recorded
            if data == {}:
                poll.recorded = data
                return None
            return await self._check_programs(driver, scope, start, data, permitted)

    async def _wait_for_record(self, driver: Driver, scope: Scope) -> Gap | None:
        """The database with the record may still be starting."""
        earlier = predecessors(driver.context.instance.name, self._cache.resources(scope.name))
        seconds = STARTED_RECORD_WAIT_SECONDS if earlier.issuperset(scope.data_resources) else RECORD_WAIT_SECONDS
        async with _showing_progress(driver, _describe_unreadable()):
            async for _ in Attempts(seconds, RECORD_POLL_SECONDS):
                if gap := await self.measure(scope):
                    return gap
        return None

    def _check_packages_without_record(self, scope: Scope) -> _Obstacle | None:
        refusal = _find_too_old(scope.group, scope.node)
        advice = msg(
            "upgrades.override",
            "to start the older version anyway, run 'hasys data downgrade {group}' there",
            group=scope.name,
        )
        message = join_texts("; ", (_describe_unreadable(), texts.describe_too_old(scope.node, refusal.needed), advice))
        if not (obstacle := self._refuse(scope.name, message, refusal)):
            self.report("PackageUpdateFailed", scope.name, _describe_unreadable())
        return obstacle

    async def _check_packages(self, driver: Driver, scope: Scope, start: _Start, gap: Gap) -> _Obstacle | None:
        if gap.too_old or gap.ahead:
            async with start.lock:
                gap = await self.measure(scope) or gap  # Another unit may have been first.
                if gap.too_old or (gap.ahead and not start.is_pending):
                    if start.obstacle and anyio.current_time() < start.obstacle.valid_until:
                        return start.obstacle
                    problem = await self._request_admission(driver, scope, gap)
                    gap = await self.measure(scope) or gap
                    # Only a package that is too old keeps the service down. A record that cannot be written does not.
                    if problem and gap.too_old:
                        valid_until = anyio.current_time() + REFUSAL_SECONDS
                        data = {name: gap.data[name] for name in gap.too_old}
                        could_install = self._can_install(scope.name, None)
                        start.obstacle = _Obstacle(problem, None, could_install, valid_until, data)
                        return start.obstacle
                    if problem:
                        self.report("PackageUpdateFailed", scope.name, problem)
                    start.is_pending = bool(gap.ahead)
        if gap.accepted:
            start.report_once("PackageUpdateFailed", texts.describe_accepted(gap.accepted))
        return None

    async def _request_admission(self, driver: Driver, scope: Scope, gap: Gap) -> str:
        """Return the problem of the job, which looks for an operator's permission itself."""
        # If the new version has failed elsewhere, this node has the only one that is known to work.
        may_install = not has_failed_elsewhere(scope.group, self._config.name)
        if gap.too_old and not requests.permission_file(self._config, scope.name).exists():
            await self._wait_for_package_manager(driver, LOCK_WAIT_SECONDS)
        message = msg("upgrades.admitting", "bringing the packages and the data to the same version")
        async with _showing_progress(driver, message):
            outcome = await self.request(Request(requests.ADMIT, scope.name, may_install))
        return outcome.problem

    async def _check_programs(
        self, driver: Driver, scope: Scope, start: _Start, data: Mapping[str, DataRelease] | None, permitted: bytes
    ) -> _Obstacle | None:
        """``data`` is None if the record cannot be read. ``permitted`` is the permission that the start began with."""
        group, poll, permission = scope.name, start.poll, requests.permission_file(self._config, scope.name)
        refusal, is_known = await poll.compare(scope, data)
        is_permitted = dataclass_json.encode(refusal) in (permitted, read_or_empty(permission))
        if refusal.needed and not is_permitted and self._can_install(group, refusal):
            if obstacle := await self._supply(driver, refusal.needed):
                return obstacle
            refusal, is_known = await poll.compare(scope, data)
        listed = texts.list_versions(refusal.needed)
        message = msg(
            "upgrades.program_too_old",
            "the data has been used with {programs}, and {node} has an older version. Install that version on {node}, "
            "bring back the node that has it, or run 'hasys data downgrade {group}' on {node} to start the older one",
            programs=listed,
            node=scope.node,
            group=group,
        )
        if not is_permitted and (obstacle := self._refuse(group, message, refusal, is_of_programs=True)):
            return obstacle
        if refusal.needed:
            poll.tracker.permitted = refusal.installed
            message = msg(
                "upgrades.program_allowed",
                "an operator let older programs run on data that has been used with {programs}",
                programs=listed,
            )
            start.report_once("PackagesUpdated", message)
        # Only a program that is too old keeps the service down. A record that cannot be written does not.
        if is_known and await poll.observe(scope, is_admitted=True) and refusal.needed:
            permission.unlink(missing_ok=True)
        return None

    def _refuse(self, group: str, message: str, refusal: Refusal, *, is_of_programs: bool = False) -> _Obstacle | None:
        """Return None if nothing is too old, or if an operator has permitted exactly these versions."""
        if not refusal.needed or requests.ask_permission(self._config, group, refusal):
            return None
        programs = refusal if is_of_programs else None
        return _Obstacle(message, programs, self._can_install(group, programs))

    async def _supply(self, driver: Driver, needed: Mapping[str, str]) -> _Obstacle | None:
        """A mixture of releases must not start. It may have any version, and an unknown digest counts as newer."""
        group = driver.context.instance.group
        message = msg("upgrades.installing_release", "installing the release of the programs that the data needs")
        async with _showing_progress(driver, message):
            problem = await self._services[RELEASE_SUPPLIER].install(group, needed)
        requests.refusal_file(self._config, group).unlink(missing_ok=True)
        return _Obstacle(problem, Refusal({}, {}), could_install=True) if problem else None

    def _can_install(self, group: str, programs: Refusal | None) -> bool:
        if programs is None:  # The lock of a package manager keeps the job from installing.
            return not self.find_package_manager()
        supplier = self._services.get(RELEASE_SUPPLIER)
        return supplier is not None and supplier.has(group, programs.needed)

    def _is_unfinished(self, group: str) -> bool:
        return (supplier := self._services.get(RELEASE_SUPPLIER)) is not None and supplier.is_unfinished(group)

    async def wait_for_repair(self, driver: Driver) -> bool:
        group = driver.context.instance.group
        start, permission = self._starts.get(group), requests.permission_file(self._config, group)
        if start is None or start.obstacle is None:
            return False
        could_install = start.obstacle.could_install
        while (obstacle := start.obstacle) and not permission.exists():
            await anyio.sleep(REPAIR_POLL_SECONDS)
            if (scope := self.find_scope(group)) is None or await self._is_repaired(scope, start, obstacle):
                requests.refusal_file(self._config, group).unlink(missing_ok=True)
                start.obstacle = None
            was_unable, could_install = not could_install, self._can_install(group, obstacle.programs)
            if was_unable and could_install:
                break
        if start.obstacle:
            start.obstacle.valid_until = 0.0
        return True

    async def _is_repaired(self, scope: Scope, start: _Start, obstacle: _Obstacle) -> bool:
        if obstacle.programs is None:
            gap = await self.measure(scope) if self._holds.age() is None else None
            return gap is not None and not gap.too_old
        if self._is_unfinished(scope.name):
            return False
        async with start.poll.lock:  # The record may be out of reach by now.
            left = await call(scope, partial(start.poll.tracker.compare_again, refused=obstacle.programs))
        return left is not None and not left.needed

    async def has_refusal_ended(self, group: str, *, is_down: bool) -> bool:
        """Return whether this node is worth another start of a group that it has refused, and that has left since.

        True may move the group, so after the next refusal it must take another change. If the group ``is_down``, an
        operator's permission counts too, and so does a restart of the agent, which may have missed the repair.
        """
        start, scope = self._starts.get(group), self.find_scope(group)
        if start is None or scope is None or (obstacle := start.last_obstacle) is None:
            return is_down
        if self._read_permission(group) not in (b"", start.futile_permission) and is_down:
            return True
        if obstacle.programs is not None:
            has_ended = await self._is_repaired(scope, start, obstacle)
        elif not obstacle.packages:
            has_ended = not _find_too_old(scope.group, scope.node).needed
        elif self._holds.age() is not None:
            has_ended = False
        else:
            gap = await call(scope, lambda _: Tracker(self._config.data_dir, scope).measure_against(obstacle.packages))
            has_ended = gap is not None and not gap.too_old
        if has_ended:
            requests.refusal_file(self._config, group).unlink(missing_ok=True)
        return has_ended

    # ------------------------------------------------------------------------------------------------ after a start

    async def run(self) -> None:
        """Poll the programs that run here until cancelled. This needs no majority, and goes on in maintenance mode."""
        async with anyio.create_task_group() as tasks:
            while True:
                for group, start in self._starts.items():
                    if not start.poll.is_active and self._find_polled(group, start):
                        start.poll.is_active = True
                        tasks.start_soon(start.poll.run, partial(self._find_polled, group, start))
                await anyio.sleep(IDLE_SECONDS)

    def _find_polled(self, group: str, start: _Start) -> Scope | None:
        """The started units count, because the assignment is outdated after a takeover without a majority."""
        may_have_programs = self._found.get(group) or start.poll.recorded != {}
        scope = self.find_scope(group) if may_have_programs and self._starts[group] is start else None
        if scope and self._is_unfinished(group) and not start.poll.has_started(scope):
            return None  # The files may be a mixture, which the start of the next unit replaces.
        return scope if scope and scope.list_started_units(self._records) else None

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
        async with _showing_progress(driver, message), start.lock:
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

    async def retract(self, group: str) -> None:
        """Take back what a package manager has announced before it died. That would exclude the other nodes."""

        def retract(scope: Scope) -> None:
            is_left = notes.read(self._config.data_dir, scope.uid).announced and not self.find_package_manager()
            if is_left and scope.list_started_units(self._records):
                Tracker(self._config.data_dir, scope).retract(has_data=True)

        if group in self._starts and not self.is_starting(group) and (scope := self.find_scope(group)):
            await call(scope, retract)

    async def _migrate(self, group: str, start: _Start) -> str:
        """Run the scripts, or leave them pending. Return their problem or what they wait for, or ""."""
        if self.find_package_manager():
            return self._conclude(group, start, Outcome(is_postponed=True))
        return self._conclude(group, start, await self.request(Request(requests.MIGRATE, group)))

    async def check_running(self, scope: Scope) -> None:
        """Begin the record, and make up for what the start has left, for example because the agent was restarted."""
        start = self._starts.get(scope.name) or self._get_start(scope.name, scope.group.status.assignment.epoch)
        async with start.lock:
            if self._holds.age() is not None or (gap := await self._measure_running(scope)) is None:
                return
            if start.has_failed:
                if not (gap.ahead or gap.too_old):  # An administrator has finished or undone the upgrade.
                    self._conclude(scope.name, start, Outcome())
            elif gap.too_old:
                self._conclude(scope.name, start, Outcome(problem=texts.describe_too_old(scope.node, gap.too_old)))
            elif any(gap.installed[name].is_complete for name in gap.ahead):
                await self._migrate(scope.name, start)
            else:
                unproven = gap.unproven if scope.group.status.phase == "Running" else {}
                if (unproven or not gap.is_recorded) and unproven != start.confirmed:
                    outcome = await self.request(Request(requests.CONFIRM, scope.name, versions=unproven))
                    start.confirmed = None if outcome.problem else unproven

    def is_starting(self, group: str) -> bool:
        """Return whether a job may be at work for the start of the group."""
        return group in self._starts and self._starts[group].lock.locked()

    def _get_start(self, group: str, epoch: int) -> _Start:
        if (old := self._starts.get(group)) is None or old.epoch != epoch:
            report_once = lru_cache(maxsize=None)(lambda reason, cause: self.report(reason, group, cause))
            tracker = ProgramTracker(self._config.data_dir, Machine(self._root), old.poll.tracker if old else None)
            report_problem = partial(report_once, "PackageUpdateFailed")
            poll = ProgramPoll(tracker, epoch, self._records, self._found, report_problem, self._announce_release)
            self._starts[group] = _Start(epoch, poll, report_once)
        return self._starts[group]

    def _announce_release(self) -> None:
        """A Standby is refused until it has a copy, and it fetches one only when the comparison shows the release."""
        if compare := self._services.get(COMPARE_SOON):
            compare()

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


def _describe_unreadable() -> str:
    return msg("upgrades.unreadable", "cannot read which package versions the data has been used with")


def _find_too_old(group: pb.Group, node: str) -> Refusal:
    """Return the packages that were too old on the node when the former Active last reported its record."""
    installed, needed = {}, {}
    for item in group.status.comparison.differences:
        name, facts = item.key.removeprefix("package:"), [fact.attributes for fact in item.nodes.values()]
        own = item.nodes[node].attributes.get("version") if node in item.nodes else None
        if own and any(compare_versions(own, fact.get(MINIMUM, own)) < 0 for fact in facts):
            newest = max((fact.get("version", own) for fact in facts), key=cmp_to_key(compare_versions))
            if not differences.accepts_versions(group, node, name, own, newest):
                installed[name], needed[name] = own, newest
    return Refusal(installed, needed)


@asynccontextmanager
async def _showing_progress(driver: Driver, message: str) -> AsyncIterator[None]:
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
