"""Let the units of a group start only with unpackaged programs that suit its data, and record their upgrades."""

from __future__ import annotations

import logging
import math
from collections.abc import Callable, Collection, Mapping
from dataclasses import dataclass, field
from functools import partial
from typing import TypeVar

import anyio

from hasys.api.schema import differences
from hasys.api.schema.kinds import Ref
from hasys.comparison.machine import Machine
from hasys.config import NodeConfig
from hasys.model.coded_messages import join_texts, msg
from hasys.model.difference_rules import VERSION_KEY
from hasys.model.errors import HasysError
from hasys.reconciler.cluster.in_memory_object_cache import ObjectCache
from hasys.reconciler.upgrades import requests
from hasys.reconciler.upgrades.gate import MEASURE_TIMEOUT_SECONDS, REPAIR_POLL_SECONDS, PackageGate, showing_progress
from hasys.reconciler.upgrades.programs import Mismatch, ProgramTracker
from hasys.reconciler.upgrades.requests import Refusal
from hasys.resources import disk_threads
from hasys.resources.driver import Driver, PermanentError
from hasys.resources.kind_registration import RELEASE_SUPPLIER, NodeServices
from hasys.resources.systemd_unit.upgrades import record
from hasys.resources.systemd_unit.upgrades.record import DataRelease
from hasys.resources.systemd_unit.upgrades.scope import Scope
from hasys.resources.systemd_unit.upgrades.tracker import Gap
from hasys.util import dataclass_json
from hasys.util.files import read_or_empty
from hasys.v1 import objects_pb2 as pb

log = logging.getLogger(__name__)

POLL_SECONDS = 0.25
"""How often the Active looks for another release. No installer announces one, and its migration may follow at once."""
IDLE_SECONDS, RETRY_SECONDS, RECHECK_SECONDS = 2.0, 2.0, 120.0
BRIEF_SECONDS = 30.0
"""A release that is replaced within this time may have been a file that was still being written."""
UNUSED_SECONDS = 1800.0
"""How long a group must be ``Running`` without a program before the record forgets it."""
_Result = TypeVar("_Result")


@dataclass(slots=True)
class _Stay:
    """The time for which a group is on this node in one epoch."""

    epoch: int
    tracker: ProgramTracker
    lock: anyio.Lock = field(default_factory=anyio.Lock)
    refusal: Mismatch | None = None
    was_supplied: bool = False
    """Whether the supplier had the releases of that refusal at the last look."""
    permitted: Mapping[str, str] = field(default_factory=dict)
    """The older releases that an operator has let run, until the record has them."""
    is_watched: bool = False
    has_failed: bool = False
    is_behind: bool = False
    """Whether the last observation has left a program that is older than the record."""
    recorded: Mapping[str, DataRelease] | None = None
    """The release of each program in the record, or None until that has been read."""
    found: Collection[str] | None = None
    """The programs that the comparison had found at the last observation."""
    due: float = -math.inf
    changed_at: dict[str, float] = field(default_factory=dict)
    used_at: dict[str, float] = field(default_factory=dict)
    reported: set[str] = field(default_factory=set)


class ProgramGate(PackageGate):
    """Extends the rules for packages to the programs that no package provides. hasys cannot install those."""

    def __init__(
        self,
        config: NodeConfig,
        cache: ObjectCache,
        record_event: Callable[[str, Ref, int, str], None],
        root: str = "",
        *,
        services: NodeServices | None = None,
    ) -> None:
        """``root`` is the directory that stands for ``/``."""
        super().__init__(config, cache, record_event)
        self._root, self._services = root, services or NodeServices()
        self._stays: dict[str, _Stay] = {}
        self._found: dict[str, Collection[str]] = {}
        self._has_programs: dict[str, bool | None] = {}
        """Whether the record of each group had programs when it was last measured, or None if that has failed."""

    def note_programs(self, group: str, names: Collection[str]) -> None:
        self._found[group] = names

    def get_programs(self, group: str) -> Mapping[str, DataRelease]:
        stay, epoch = self._stays.get(group), self._cache.groups.get(group, pb.Group()).status.assignment.epoch
        return (stay.recorded or {}) if stay and stay.epoch >= epoch else {}

    async def measure(self, scope: Scope, *, is_standby: bool = False) -> Gap | None:
        gap = await super().measure(scope, is_standby=is_standby)
        self._has_programs[scope.name] = bool(gap.programs) if gap else None
        return gap

    async def explain_postponed(self, group: str) -> str:
        names = [
            item.key.removeprefix(VERSION_KEY)
            for item in differences.evaluate(self._cache.groups.get(group, pb.Group()))
            if item.key.startswith(VERSION_KEY) and item.node == self._config.name and item.needs_attention
        ]
        if not names:
            return await super().explain_postponed(group)
        return msg(
            "upgrades.drill_inconclusive",
            "{node} has another version of {names} than the data of {group}; test again after the upgrade",
            group=group,
            names=", ".join(names[:4]),
            node=self._config.name,
        )

    # ------------------------------------------------------------------------------------------------ at a start

    def watch(self, driver: Driver, on_problem: Callable[[str], None]) -> None:
        super().watch(driver, on_problem)
        self._get_stay(driver)

    async def admit(self, driver: Driver) -> None:
        group, stay = driver.context.instance.group, self._get_stay(driver)
        permission = requests.permission_file(self._config, group)
        permitted, stay.refusal = read_or_empty(permission), None  # The job for the packages removes that file.
        if (supplier := self._services.get(RELEASE_SUPPLIER)) and supplier.is_unfinished(group):
            async with showing_progress(driver, _describe_installation()), stay.lock:
                if supplier.is_unfinished(group):  # Another unit may have been first.
                    await supplier.install(group, {})
        await super().admit(driver)
        if (scope := self.find_scope(group)) is None or self._has_programs.get(group) is False:
            stay.recorded = {}
            return
        async with stay.lock:
            if self._has_programs.get(group) and self._has_started(scope, stay):  # A restart must agree with the poll.
                await self._observe(scope, stay)
            known, mismatch = await self._compare(scope, stay)
            content = dataclass_json.encode(Refusal(mismatch.installed, mismatch.needed))
            if content not in (permitted, read_or_empty(permission)) and self._can_supply(group, mismatch):
                async with showing_progress(driver, _describe_installation()):
                    await self._services[RELEASE_SUPPLIER].install(group, mismatch.needed)
                known, mismatch = await self._compare(scope, stay)
                if not mismatch.needed:
                    requests.refusal_file(self._config, group).unlink(missing_ok=True)
            refusal = Refusal(mismatch.installed, mismatch.needed)
            is_permitted = permitted == dataclass_json.encode(refusal)
            if mismatch.needed and not (is_permitted or requests.ask_permission(self._config, group, refusal)):
                stay.refusal, stay.was_supplied = mismatch, self._can_supply(group, mismatch)
                raise PermanentError(self._describe_refusal(group, mismatch))
            if mismatch.needed:
                stay.permitted = mismatch.installed
                message = msg(
                    "upgrades.program_allowed",
                    "an operator let older programs run on data that has been used with {programs}",
                    programs=_list(mismatch.needed),
                )
                self._report_once(stay, "PackagesUpdated", group, message)
            # Only a program that is too old keeps the service down. A record that cannot be written does not.
            if known and await self._observe(scope, stay, is_admitted=True) and mismatch.needed:
                permission.unlink(missing_ok=True)

    async def _compare(self, scope: Scope, stay: _Stay) -> tuple[Mismatch | None, Mismatch]:
        known = (
            await self._call(scope, lambda _: stay.tracker.compare(scope, record.read(scope).programs))
            if self._has_programs.get(scope.name)
            else None
        )
        # Once the programs have suited the record, a newer one on the former Active says nothing about the data.
        if known is None and (stay.recorded is None or stay.is_behind):
            return None, await self._call(scope, stay.tracker.compare_with_peer) or Mismatch()
        return known, known or Mismatch()

    def _can_supply(self, group: str, mismatch: Mismatch) -> bool:
        supplier = self._services.get(RELEASE_SUPPLIER)
        return bool(supplier and mismatch.needed and supplier.has(group, mismatch.needed))

    async def wait_for_repair(self, driver: Driver) -> bool:
        group, stay = driver.context.instance.group, self._get_stay(driver)
        if (refusal := stay.refusal) is None:
            return await super().wait_for_repair(driver)
        while stay.refusal and not requests.permission_file(self._config, group).exists():
            await anyio.sleep(REPAIR_POLL_SECONDS)
            if (scope := self.find_scope(group)) is None:
                break
            async with stay.lock:  # The record may be out of reach by now.
                mismatch = await self._call(scope, partial(stay.tracker.compare_again, refused=refusal))
            if mismatch and not mismatch.needed:
                requests.refusal_file(self._config, group).unlink(missing_ok=True)
                stay.refusal = None
            was_supplied, stay.was_supplied = stay.was_supplied, self._can_supply(group, refusal)
            if stay.was_supplied and not was_supplied:
                break
        return True

    def _describe_refusal(self, group: str, mismatch: Mismatch) -> str:
        return msg(
            "upgrades.program_too_old",
            "the data has been used with {programs}, and {node} has an older version. Install that version on {node}, "
            "bring back the node that has it, or run 'hasys data downgrade {group}' on {node} to start the older one",
            programs=_list(mismatch.needed),
            node=self._config.name,
            group=group,
        )

    def _get_stay(self, driver: Driver) -> _Stay:
        group, epoch = driver.context.instance.group, driver.context.instance.epoch
        if (old := self._stays.get(group)) is None or old.epoch != epoch:
            tracker = ProgramTracker(self._config.data_dir, Machine(self._root), old.tracker if old else None)
            self._stays[group] = _Stay(epoch, tracker)
        return self._stays[group]

    # ------------------------------------------------------------------------------------------------ on the Active

    async def run(self) -> None:
        """Record the upgrades on this node until cancelled. This needs no majority, and goes on in maintenance mode."""
        async with anyio.create_task_group() as tasks:
            while True:
                for group, stay in self._stays.items():
                    if not stay.is_watched and self._find_watched(group, stay):
                        stay.is_watched = True
                        tasks.start_soon(self._watch_programs, group, stay)
                await anyio.sleep(IDLE_SECONDS)

    def _find_watched(self, group: str, stay: _Stay) -> Scope | None:
        """The started units count, because the assignment is outdated after a takeover without a majority."""
        may_have_programs = self._found.get(group) or stay.recorded != {}
        scope = self.find_scope(group) if may_have_programs and self._stays.get(group) is stay else None
        return scope if scope and scope.list_started_units(self._records) else None

    async def _watch_programs(self, group: str, stay: _Stay) -> None:
        while scope := self._find_watched(group, stay):
            async with stay.lock:
                is_due = anyio.current_time() >= stay.due or self._found.get(group) != stay.found
                is_due |= stay.is_behind and not stay.has_failed and self._has_started(scope, stay)
                if is_due or (not stay.has_failed and await self._call(scope, stay.tracker.has_changed)):
                    await self._observe(scope, stay)
            await anyio.sleep(POLL_SECONDS)
        stay.is_watched = False

    def _has_started(self, scope: Scope, stay: _Stay) -> bool:
        """Every unit counts, because one may start before the data while an older program has yet to be refused."""
        records = (self._records.read(scope.name, name) or {} for name in scope.units)
        return all(record.get("epoch") == stay.epoch for record in records)

    async def _observe(self, scope: Scope, stay: _Stay, *, is_admitted: bool = False) -> bool:
        """Bring the record up to date, and return whether that has succeeded."""
        group, now = scope.name, anyio.current_time()
        before = {name: release.version for name, release in (stay.recorded or {}).items()}
        found = stay.found = self._found.get(group)
        is_known = found is not None and scope.group.status.phase == "Running"
        stay.used_at = {
            name: stay.used_at.get(name, now) if is_known and name not in (found or ()) else now for name in before
        }
        is_running = is_admitted or self._has_started(scope, stay)
        observe = partial(
            stay.tracker.observe,
            found=found or (),
            lowered=stay.permitted,
            brief=[name for name, since in stay.changed_at.items() if now - since < BRIEF_SECONDS],
            unused=[name for name, since in stay.used_at.items() if now - since > UNUSED_SECONDS],
            is_running=is_running,
        )
        result = await self._call(scope, observe)
        stay.has_failed = result is None
        stay.due = anyio.current_time() + (RETRY_SECONDS if stay.has_failed and (found or before) else RECHECK_SECONDS)
        if result is None:
            if changed := {name: new for name, new in stay.tracker.pending.items() if before.get(name) != new}:
                message = msg(
                    "upgrades.program_not_recorded",
                    "cannot record {programs} with the data; upgrade the other nodes before the next failover",
                    programs=_list(changed),
                )
                self._report_once(stay, "PackageUpdateFailed", group, message)
            return False
        (stay.recorded, mismatch), stay.permitted = result, {}
        stay.is_behind = bool(mismatch.needed or mismatch.accepted) and not is_running
        stay.changed_at |= {
            name: now for name, new in stay.recorded.items() if before.get(name, new.version) != new.version
        }
        if mismatch.needed:  # It has started before the record could be read, or while the agent was down.
            self._report_once(stay, "PackageUpdateFailed", group, self._describe_too_old(mismatch.needed))
        if mismatch.accepted:
            message = msg(
                "upgrades.accepted",
                "an accepted difference lets an older version of {names} run on data that a newer one has used",
                names=", ".join(list(mismatch.accepted)[:4]),
            )
            self._report_once(stay, "PackageUpdateFailed", group, message)
        return True

    def _report_once(self, stay: _Stay, reason: str, group: str, message: str) -> None:
        if message not in stay.reported:
            stay.reported.add(message)
            self.report(reason, group, message)

    async def _call(self, scope: Scope, function: Callable[[Scope], _Result]) -> _Result | None:
        try:
            return await disk_threads.access(scope.name, function, scope, timeout=MEASURE_TIMEOUT_SECONDS)
        except (HasysError, OSError) as error:
            log.info("%s: cannot compare the programs with the data: %s", scope.name, error)
        except Exception:  # A file of any content must not crash the agent.
            log.exception("%s: cannot compare the programs with the data", scope.name)
        return None


def _describe_installation() -> str:
    return msg("upgrades.installing_release", "installing the release of the programs that the data needs")


def _list(versions: Mapping[str, str]) -> str:
    names = [f"{name} {version}" for name, version in versions.items()]
    return join_texts(", ", [*names[:4], *["..."] * (len(names) > 4)])
