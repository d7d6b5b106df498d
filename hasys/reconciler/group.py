"""Reconciles one group on this node. Called with nothing but "look again"; see the package's docstring.

Quick by construction: it never waits for a resource. Units (hasys/reconciler/unit.py) do the slow work in tasks of
their own and wake the group when something is different.
"""

from __future__ import annotations

import logging
from collections.abc import Iterable
from dataclasses import replace

import anyio

from hasys.api.schema.kinds import Ref, Resource
from hasys.api.schema.outliving import unmount_time
from hasys.groupstates import GroupState
from hasys.guard.entries import AnyAddress
from hasys.guard.protocol import PATIENCE, Plan
from hasys.model.errors import HasysError
from hasys.model.farms import is_seat
from hasys.model.lines import about
from hasys.placement import flow
from hasys.placement.flow import Step
from hasys.reconciler.clients import Clients
from hasys.reconciler.duty import Duty, Wish, wish
from hasys.reconciler.parts import (
    another,
    entries_of,
    entry_of,
    leave_what_stays,
    left_by_commands,
    material,
    mounts_in,
    mounts_of,
    ref_of,
    step_of,
    succeeds,
)  # fmt: skip
from hasys.reconciler.release import Release
from hasys.reconciler.reports import Reports
from hasys.reconciler.runtime import FORGET
from hasys.reconciler.shared import Shared
from hasys.reconciler.unit import Unit
from hasys.reconciler.writeback import WriteBack
from hasys.resources.port import Driver, Place, State, Surroundings, Temporary
from hasys.resources.replicated_directory import ReplicatedDirectory

log = logging.getLogger(__name__)

PERMIT_AGAIN = 0.5
"""Seconds until the guard is asked again; normally it tells by itself."""
RETRY_ALONE = 3.0
"""Seconds without a leader after which the agent itself restarts a group whose replicated directory has failed."""
BLOCKED_AGAIN = 0.1
"""Seconds until a release that was blocked is tried again."""


class GroupReconciler:
    def __init__(self, name: str, shared: Shared) -> None:
        self.name = name
        self._shared = shared
        self._reports = Reports(name, shared)
        self._release = Release(name, shared)
        self._clients = Clients(name, shared.guard)
        self._units: dict[str, Unit] = {}
        self._epoch = 0
        """Epoch that the units belong to."""
        self._attempt = 0
        self._begun = 0.0
        """When the epoch's work began here."""
        self._told: tuple[int, Plan] | None = None
        """Guard session, and the plan that it has acknowledged."""
        self._active = False
        """The guard permitted this epoch at least once since we began to hold it."""
        self._permit_news = anyio.Event()
        self._runs = False
        """It is held, permitted and meant to run."""
        self._restarts = False
        """Every resource is stopped before any of them starts again."""
        self._state: GroupState | None = None
        """The state that this agent has seen last. None: the record of an earlier agent, if any, still stands."""
        self._is_recorded = False
        self._has_looked = False
        """This agent has acted on the group at least once, so it knows which resources run here."""
        self._retry_at: float | None = None
        self._write_back = self._new_write_back()
        self.serving = 0
        """Epoch under which everything has come up here, once; 0: not yet, or not here."""

    async def reconcile(self) -> float | None:
        """Do the next thing. Returns the seconds after which to look again (None: the usual resync), or FORGET."""
        about(self.name, self._epoch)
        again = await self._reconcile()
        self.serving = self._epoch if self._came_up() else 0
        if self.serving and not is_seat(self.name):
            self._reports.interruptions(self._epoch, self._units)
        self._record_state()
        await self._clients.welcome(self._epoch if self._runs else 0, self._units.values())
        return PERMIT_AGAIN if again is None and self._failed_directories() else again

    def _record_state(self) -> None:
        units = self._units.values()
        down = [unit for unit in units if not unit.up]
        if any(unit.given_up for unit in down) or (self._state is GroupState.FAILED and (down or self._restarts)):
            state = GroupState.FAILED
        elif self.serving or (units and not down):
            state = GroupState.SERVING
        elif self._state is None and (not self._has_looked or (units and all(unit.adopted for unit in down))):
            return  # a new agent has not yet checked what its predecessor left running
        else:
            state = GroupState.INACTIVE
        if state is not self._state or not self._is_recorded:
            self._state, self._is_recorded = state, self._shared.record_state(self.name, state)

    def _failed_directories(self) -> list[Unit]:
        failed = (unit for unit in self._units.values() if unit.given_up and not unit.stopping)
        return [unit for unit in failed if isinstance(unit.driver, ReplicatedDirectory)]

    def _is_due_alone(self) -> bool:
        """Return whether a directory has been failed for a while without a leader, which would order the retry."""
        if self._shared.has_leader() or not self._failed_directories():
            self._retry_at = None
            return False
        now = anyio.current_time()
        self._retry_at = self._retry_at or now + RETRY_ALONE
        if now < self._retry_at:
            return False
        self._retry_at = None
        return True

    def _came_up(self) -> bool:
        """Once is enough: what fails afterwards is what monitors are for."""
        if not self._runs or not self._epoch:
            return False
        return self.serving == self._epoch or all(unit.up for unit in self._units.values())

    def restart(self, name: str) -> str:
        """Stop a resource in order; it starts again once it has stopped. Returns what was begun. Raises
        ``Temporary``."""
        unit = self._units.get(name)
        if unit is None or unit.stopping or not unit.started:
            raise Temporary(f"{name} does not run here now")
        unit.stop(force=False)
        self._shared.wake(self.name)
        return f"{name} is stopped and started again"

    async def _reconcile(self) -> float | None:
        m = self._shared
        if not (m.cache.synced and m.guard.connected):
            return None  # both wake every group when they come
        await m.gates.ensure()
        oath = m.guard.oath(self.name)
        wanted = wish(m.cache.groups.get(self.name), m.node, oath)
        if m.cache.stale and oath is None and not (wanted.duty is Duty.HOLD and m.guard.may_go_on(self.name)):
            return None
        plan = m.guard.planned(self.name)
        if plan is not None and max(0, m.guard.released(self.name)) < plan.epoch and 0 < wanted.newest < plan.epoch:
            return None  # what we read is older than what was planned here: wait for the newer
        self._has_looked = True
        fresh = wanted.epoch > m.guard.released(self.name)
        if wanted.duty is Duty.HOLD and fresh:
            return await self._hold(wanted)
        if wanted.duty is Duty.LEAVE and fresh:
            return await self._leave(wanted)
        if wanted.duty is Duty.HOLD:
            self._reports.fenced(wanted.epoch)
        return await self._clean()

    def announce(self) -> None:
        """Tell neighbours anew where the addresses are that are held here."""
        for unit in self._units.values():
            unit.driver.announce()

    # ------------------------------------------------------------------------------------------------ hold

    async def _hold(self, wanted: Wish) -> float | None:
        oath = self._shared.guard.oath(self.name)
        if oath is not None and self._epoch == 0 and oath.epoch < wanted.epoch:
            self._begin(replace(wanted, epoch=oath.epoch))  # this agent is new: what runs was started under the oath
            await self._match_units(wanted)
        if self._epoch != wanted.epoch and oath is not None and self._epoch == oath.epoch:
            self._carry_on(wanted)
        if self._epoch != wanted.epoch:
            self._shared.begins(self.name)
            if not self._stop_all(force=True) and not leave_what_stays(self._units.values()):
                return None  # what an older epoch left goes first
            self._begin(wanted)
        self._restarts = self._restarts and any(unit.present for unit in self._units.values())
        await self._match_units(wanted)
        self._shared.copies.forget(self.name)
        if self._told is None:
            await self._remove_strays()
        await self._tell_plan(wanted)
        await self._clients.route_local(self._units.values(), retrying=wanted.attempt != self._attempt)
        self._retry(wanted)
        again: float | None = None
        if wanted.run and not self._restarts:
            again = await self._advance(waits=wanted.waits)
        else:
            await self._clients.turn_away()
            self._wind_down(force=False)
        self._runs = wanted.run and self._active and not self._restarts
        if self._active or self._reports.due(self._epoch, self._units):
            self._reports.held(self._epoch, self._units, self._steps(), run=wanted.run)
        # else not ours yet: what the previous holder says about its stop is worth more
        return again

    def _begin(self, wanted: Wish) -> None:
        self._units.clear()
        self._restarts = False
        self._epoch, self._attempt, self._active, self._told = wanted.epoch, wanted.attempt, False, None
        self._write_back = self._new_write_back()
        self._begun = anyio.current_time()
        about(self.name, self._epoch)

    def _carry_on(self, wanted: Wish) -> None:
        """The leader took an operator's oath over: what runs goes on under the leader's epoch, without a stop."""
        self._epoch, self._attempt, self._active, self._told = wanted.epoch, wanted.attempt, False, None
        for name, unit in list(self._units.items()):
            driver = self._driver(unit.resource)
            if unit.stopping:
                continue
            if unit.present and driver.continues(unit.driver):
                unit.replace(unit.resource, driver)
            elif unit.present:
                unit.stop(force=False)
            else:
                del self._units[name]

    async def _match_units(self, wanted: Wish) -> None:
        """Units for the resources that should be here; the others begin to stop, the stopped ones are dropped."""
        resources = self._shared.cache.resources(self.name)
        # Resources that are deleted together, as with their group, stop in reverse order.
        deleted = [unit for name, unit in self._units.items() if unit.present and _deleted(resources.get(name))]
        needed = {name for unit in deleted for name in unit.resource.spec.after}
        for name, unit in list(self._units.items()):
            kept = resources.get(name)
            if kept is None or kept.metadata.HasField("deleting") or another(kept, unit.resource):
                if not unit.present or self._hand_over(unit, resources.values()):
                    del self._units[name]
                elif name not in needed:
                    unit.stop(force=False)
            elif unit.gone and wanted.run and not self._restarts:  # A new unit could adopt something and stop again.
                del self._units[name]  # a changed one stopped: made anew below
            elif not unit.stopping and kept.metadata.generation != unit.resource.metadata.generation:
                self._respec(unit, kept)
        if wanted.run:
            for name, resource in list(resources.items()):  # a copy: others work while we await
                if name not in self._units and not resource.metadata.HasField("deleting"):
                    self._units[name] = unit = self._unit(resource)
                    if not self._going():  # what is there may be of one that is about to go
                        await unit.adopt()

    def _going(self) -> set[str]:
        """Units that stop because their resource was deleted."""
        resources = self._shared.cache.resources(self.name)
        return {name for name, unit in self._units.items() if unit.stopping and _deleted(resources.get(name))}

    def _hand_over(self, unit: Unit, resources: Iterable[Resource]) -> bool:
        """What was renamed keeps its address or its mount: the unit goes on under the new name."""
        for resource in resources if not unit.stopping else ():
            name = resource.metadata.name
            if type(resource) is not type(unit.resource) or name in self._units:
                continue
            driver = self._driver(resource)
            if not resource.metadata.HasField("deleting") and succeeds(driver, unit):
                unit.replace(resource, driver)
                self._units[name] = unit
                return True
        return False

    async def _remove_strays(self) -> None:
        """A new agent, or a new epoch: what the guard still has a plan for, but no resource."""
        plan = self._shared.guard.planned(self.name)
        wanted = {e.address for e in entries_of(self._units.values()) if isinstance(e, AnyAddress)}
        planned = {e.address for e in (plan.entries if plan else ()) if isinstance(e, AnyAddress)}
        mounts = mounts_of(plan) - mounts_in(entries_of(self._units.values()))
        known = self._units.keys() | self._shared.cache.monitors(self.name).keys()
        await self._shared.leftovers.strays(self.name, planned - wanted, sorted(mounts), known)

    def _respec(self, unit: Unit, resource: Resource) -> None:
        """The spec changed: go on as before where that is enough, else stop; it starts again when it has stopped."""
        if material(unit.resource) == material(resource):
            unit.resource = resource
            return
        driver = self._driver(resource)
        if unit.present and driver.continues(unit.driver):
            unit.replace(resource, driver)
        elif unit.present:
            unit.stop(force=False)
        else:
            del self._units[unit.resource.metadata.name]

    async def _tell_plan(self, wanted: Wish) -> None:
        """Before any effect: the guard has on disk what it must undo."""
        units = [u for u in self._units.values() if self._restarts or not u.gone]
        entries = entries_of(units) + left_by_commands(self._shared.cache, self._shared.leftovers, self.name)
        patience = unmount_time(self._shared.cache.resources(self.name).values())
        plan = Plan(self.name, wanted.epoch, wanted.version, entries, PATIENCE if patience is None else patience)
        session = self._shared.guard.session
        if self._told != (session, plan):
            await self._shared.guard.plan(plan)
            self._told = session, plan

    def _retry(self, wanted: Wish) -> None:
        """Begin a new attempt at the same epoch.

        Only the resources that failed run again, unless one of them is a replicated directory that was mounted. Files
        that are open there stay broken, and any resource may have some, so then the whole group restarts.
        """
        if wanted.attempt != self._attempt:
            self._attempt, failed = wanted.attempt, []
            for name, unit in self._units.items():
                self._shared.reporter.again(ref_of(unit.resource))
                if unit.given_up and not unit.stopping and wanted.retry_step in ("", name):
                    failed.append(unit)
        elif self._is_due_alone():
            failed = self._failed_directories()
        else:
            return
        self._restarts |= any(isinstance(u.driver, ReplicatedDirectory) and u.driver.was_mounted for u in failed)
        for unit in failed:
            if self._restarts:
                unit.driver.become(State.STOPPING, "the group restarts because its directory failed")
            else:
                unit.start()

    async def _advance(self, *, waits: bool) -> float | None:
        """Start what may start now; ``waits``: nothing, unless something has begun."""
        guard = self._shared.guard
        waits = waits and not (self._active or any(unit.adopted for unit in self._units.values()))
        if waits or not guard.permits(self.name, self._epoch):
            async with anyio.create_task_group() as tasks:  # side by side: addresses leave in one call
                for unit in self._units.values():
                    if not (unit.resource.spec.after or unit.prepared or unit.started or unit.stopping):
                        tasks.start_soon(unit.prepare)
            if waits or not await guard.permit(self.name, self._epoch):
                if not self._active:  # who had it before still writes: all of that must arrive here
                    self._shared.copies.stand_by(self.name)
                return PERMIT_AGAIN
        self._note_permit()
        news, self._permit_news = self._permit_news, anyio.Event()
        news.set()
        startable, resources = set(flow.startable(self._steps())), self._shared.cache.resources(self.name)
        for name, unit in self._units.items():
            if _deleted(resources.get(name)):
                continue  # It only waits for its turn to stop.
            if not unit.started and not unit.stopping and (unit.adopted or name in startable):
                unit.start()
        return None

    def _note_permit(self) -> None:
        """Once per epoch, and not by a new agent that finds everything running."""
        if not self._active and not any(unit.adopted for unit in self._units.values()):
            took = anyio.current_time() - self._begun
            self._shared.reporter.event("GroupPermitted", Ref("Group", "", self.name), self._epoch, "", took)
        self._active = True

    async def _permitted(self, epoch: int, name: str) -> None:
        """For drivers: wait until the guard says yes, and knows all that the driver may leave."""
        while True:
            news = self._permit_news
            try:
                told = epoch == self._epoch and self._knows(name)
                if told and await self._shared.guard.permit(self.name, epoch):
                    return
            except HasysError as e:
                log.info("%s: %s", self.name, e)
            with anyio.move_on_after(PERMIT_AGAIN):
                await news.wait()

    def _knows(self, name: str) -> bool:
        """Does the plan that the guard has name what this resource may leave?"""
        unit, told = self._units.get(name), self._told
        if unit is None or told is None:
            return False
        return all(entry_of(trace, unit) in told[1].entries for trace in unit.driver.traces())

    # ------------------------------------------------------------------------------------------------ leave, clean

    async def _leave(self, wanted: Wish) -> float | None:
        self._runs = False
        await self._clients.turn_away()
        if self._epoch != wanted.epoch:
            if not self._stop_all(force=True):
                return None
            self._begin(wanted)
            for name, resource in list(self._shared.cache.resources(self.name).items()):
                self._units[name] = unit = self._unit(resource)
                await unit.adopt()  # this agent is new: what runs is stopped in order all the same
        if not wanted.force and not self._write_back.done(u.driver for u in self._units.values() if u.present):
            return None
        self._wind_down(force=wanted.force)
        if any(u.present for u in self._units.values()):
            self._reports.leaving(self._epoch, self._units)
            return None
        blocker = await self._release.confirm(wanted.epoch)
        self._reports.leaving(self._epoch, self._units, blocker)
        if blocker:
            return BLOCKED_AGAIN
        self._units.clear()
        self._epoch = 0
        self._shared.copies.stand_by(self.name)
        return None

    async def _clean(self) -> float | None:
        """Nothing of it may be here."""
        self._runs = False
        await self._clients.turn_away()
        if not self._stop_all(force=True):
            return None
        was_here, self._epoch = self._epoch, 0
        self._units.clear()
        guard = self._shared.guard
        plan = guard.planned(self.name)
        if plan is not None:
            await self._shared.copies.withdraw(self.name)
        blocker = await self._release.confirm(
            plan.epoch if plan is not None else 0, expected=plan is not None or was_here > 0
        )
        if blocker:
            return BLOCKED_AGAIN
        self._shared.copies.stand_by(self.name)
        known = self.name in self._shared.cache.groups or self._shared.cache.resources(self.name)
        return None if known else FORGET

    def _wind_down(self, *, force: bool) -> None:
        """Stop in reverse order, each step when nothing needs it any more; ``force``: all at once."""
        now = self._units.keys() if force else flow.stoppable(self._steps(leaving=True))
        for name in now:
            if self._units[name].present:
                self._units[name].stop(force=force)

    def _stop_all(self, *, force: bool) -> bool:
        """True when nothing of our units is left."""
        self._wind_down(force=force)
        return not any(u.present for u in self._units.values())

    # ------------------------------------------------------------------------------------------------ parts

    def _steps(self, *, leaving: bool = False) -> list[Step]:
        """What is new begins when what was deleted has stopped: it may need the same port."""
        first = set() if leaving else self._going()
        return [step_of(unit, leaving=leaving, first=() if unit.started else first) for unit in self._units.values()]

    def _new_write_back(self) -> WriteBack:
        return WriteBack(self._shared.tasks, lambda: self._shared.wake(self.name))

    def _unit(self, resource: Resource) -> Unit:
        return Unit(resource, self._driver(resource), self._shared.tasks)

    def _driver(self, resource: Resource) -> Driver:
        m, epoch, ref = self._shared, self._epoch, ref_of(resource)
        around = Surroundings(
            place=Place(m.node, self.name, ref.name, epoch),
            permitted=lambda: self._permitted(epoch, ref.name),
            changed=lambda: m.wake(self.name),
            record=lambda reason, cause, took=None: m.reporter.event(reason, ref, epoch, cause, took),
        )
        return m.driver(resource, around)


def _deleted(resource: Resource | None) -> bool:
    return resource is None or resource.metadata.HasField("deleting")
