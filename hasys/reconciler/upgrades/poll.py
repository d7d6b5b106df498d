"""Keep the record with a group's data at the releases of the unpackaged programs that run on the Active."""

import logging
import math
from collections.abc import Callable, Collection, Mapping
from functools import partial

import anyio

from hasys.model.coded_messages import msg
from hasys.model.errors import HasysError
from hasys.reconciler.upgrades import texts
from hasys.reconciler.upgrades.programs import ProgramTracker
from hasys.reconciler.upgrades.requests import Refusal
from hasys.resources import disk_threads
from hasys.resources.adoption_records import RuntimeRecords
from hasys.resources.systemd_unit.upgrades.record import DataRelease
from hasys.resources.systemd_unit.upgrades.scope import Scope

log = logging.getLogger(__name__)

POLL_SECONDS = 0.25
"""How often the Active looks for another release. No installer announces one, and its migration may follow at once."""
TIMEOUT_SECONDS, RETRY_SECONDS, RECHECK_SECONDS = 30.0, 2.0, 120.0


class ProgramPoll:
    """The programs of one group on this node in one epoch. Hold ``lock`` to use the tracker or to change a program."""

    def __init__(
        self,
        tracker: ProgramTracker,
        epoch: int,
        records: RuntimeRecords,
        found: Mapping[str, Collection[str]],
        report_problem: Callable[[str], None],
        on_release: Callable[[], None],
    ) -> None:
        """``found`` has the programs that the comparison finds in each group."""
        self.tracker, self.lock = tracker, anyio.Lock()
        self._epoch, self._records, self._found, self._report_problem = epoch, records, found, report_problem
        self._on_release = on_release
        self.recorded: Mapping[str, DataRelease] | None = None
        """The programs in the record, or None until that has been read. Each observation replaces the mapping."""
        self._is_behind = False
        """Whether the last observation has left a program that is older than the record."""
        self.is_active = self._has_failed = False
        self._due = -math.inf
        self._observed: Collection[str] | None = None
        """The programs that the comparison had found at the last observation."""

    async def run(self, find_scope: Callable[[], Scope | None]) -> None:
        """Poll for as long as there is a scope."""
        while self.is_active:
            async with self.lock:
                if (scope := find_scope()) is None:
                    self.is_active = False
                    return
                is_due = anyio.current_time() >= self._due or self._found.get(scope.name) != self._observed
                is_due |= self._is_behind and not self._has_failed and self.has_started(scope)
                if is_due or (not self._has_failed and await call(scope, self.tracker.has_changed)):
                    await self.observe(scope)
            await anyio.sleep(POLL_SECONDS)

    def has_started(self, scope: Scope) -> bool:
        """Every unit counts, because one may start before the data while an older program has yet to be refused."""
        return all((self._records.read(scope.name, name) or {}).get("epoch") == self._epoch for name in scope.units)

    async def compare(self, scope: Scope, data: Mapping[str, DataRelease] | None) -> tuple[Refusal, bool]:
        """Return the programs that are too old, and whether that is known from ``data``, the programs of the record."""
        if data is not None and (refusal := await call(scope, partial(self.tracker.compare, data=data))):
            return refusal, True
        # Once the programs have suited the record, a newer one on the former Active says nothing about the data.
        is_open = self.recorded is None or self._is_behind
        return (await call(scope, self.tracker.compare_with_peer) if is_open else None) or Refusal({}, {}), False

    async def observe(self, scope: Scope, *, is_admitted: bool = False) -> bool:
        """Bring the record up to date, and return whether that has succeeded."""
        found = self._observed = self._found.get(scope.name)
        is_running, before = is_admitted or self.has_started(scope), self.recorded or {}
        observe = partial(self.tracker.observe, found=found, now=anyio.current_time(), is_running=is_running)
        errors, installed = list[Exception](), self.tracker.installed
        result = await call(scope, observe, errors.append)
        if any(self.tracker.installed[name] != version for name, version in installed.items()):
            self._on_release()
        self._has_failed = result is None
        self._due = anyio.current_time() + (RETRY_SECONDS if not result and (found or before) else RECHECK_SECONDS)
        if result is None:
            known = {name: release.version for name, release in before.items()}
            if changed := {name: new for name, new in self.tracker.pending.items() if known.get(name) != new}:
                message = msg(
                    "upgrades.program_not_recorded",
                    "cannot record {programs} with the data ({error}); upgrade the other nodes before the next "
                    "failover",
                    programs=texts.list_versions(changed),
                    error=errors[0],
                )
                self._report_problem(message)
            return False
        self.recorded, refusal, accepted = result
        self._is_behind = bool(refusal.needed or accepted) and not is_running
        if refusal.needed:  # It has started before the record could be read, or while the agent was down.
            self._report_problem(texts.describe_too_old(scope.node, refusal.needed))
        if accepted:
            self._report_problem(texts.describe_accepted(accepted))
        return True


async def call[Result](
    scope: Scope, function: Callable[[Scope], Result], on_error: Callable[[Exception], None] = lambda _: None
) -> Result | None:
    """Call a method of the tracker in a thread. Return None if it fails."""
    try:
        return await disk_threads.access(scope.name, function, scope, timeout=TIMEOUT_SECONDS)
    except (HasysError, OSError) as error:
        log.info("%s: cannot compare the programs with the data: %s", scope.name, error)
        on_error(error)
    except Exception as error:  # A file of any content must not crash the agent.
        log.exception("%s: cannot compare the programs with the data", scope.name)
        on_error(error)
    return None
