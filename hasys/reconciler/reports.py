"""What the agent tells the store of one group: the state of each resource, and events for its history."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import replace

from hasys.api.schema.kinds import Ref, Resource
from hasys.model import level
from hasys.model.records import Phase, boot_mark
from hasys.placement import flow
from hasys.placement.flow import Progress, Step
from hasys.reconciler.parts import ref_of
from hasys.reconciler.shared import Shared
from hasys.reconciler.unit import Unit
from hasys.resources.port import Condition, State
from hasys.v1 import objects_pb2 as pb


class Reports:
    """Of one group."""

    def __init__(self, group: str, shared: Shared) -> None:
        self._group = group
        self._shared = shared
        self._fenced = 0
        """Newest epoch that an event says was fenced."""
        self._served: tuple[int, set[str]] = 0, set()
        """The epoch at which the group has served here, and the required resources that have run in it."""
        self._is_interrupted = False

    def due(self, epoch: int, units: Mapping[str, Unit]) -> bool:
        """Has this node something to say of a group that it was not permitted to begin yet? What it said before it was
        started again is no longer true."""
        if any(unit.started or unit.stopping for unit in units.values()):
            return True
        ours = (self._shared.node, epoch)
        return any(
            (resource.status.node, resource.status.epoch) == ours
            and resource.status.state not in ("", State.STOPPED.value)
            and not (name in units and units[name].adopted)
            for name, resource in self._shared.cache.resources(self._group).items()
        )

    def held(self, epoch: int, units: Mapping[str, Unit], steps: Sequence[Step], *, run: bool) -> None:
        """This node has the group; ``run``: it is meant to run."""
        permitted = self._shared.guard.permits(self._group, epoch)
        for name, resource in self._shared.cache.resources(self._group).items():
            unit = units.get(name)
            if unit is None:
                self._resource(resource, Condition(), epoch, gone=resource.metadata.HasField("deleting"))
                continue
            condition = unit.driver.condition
            self._progress(unit, epoch)
            if unit.progress is Progress.WAITING and not unit.stopping:
                condition = Condition(message=flow.waits_for(name, steps) if run else "")
            elif condition.state is State.STARTING and not permitted:
                condition = replace(condition, message="waiting for the guard's permit")
            self._resource(resource, condition, epoch, generation=unit.resource.metadata.generation)

    def interruptions(self, epoch: int, units: Mapping[str, Unit]) -> None:
        """Record when a required resource stops running while the group stays on this node, and when all run again.

        The leader shows only the phase Degraded then. Call this once the group has come up at ``epoch``.
        """
        if self._served[0] != epoch:
            # An earlier agent may have recorded the beginning of an interruption and not its end.
            stored = self._shared.cache.groups.get(self._group)
            is_degraded = stored is not None and stored.status.phase == Phase.DEGRADED
            self._served = epoch, set()
            self._is_interrupted = is_degraded and any(unit.adopted for unit in units.values())
        required = {
            name: units[name]
            for name, resource in self._shared.cache.resources(self._group).items()
            if name in units and resource.spec.on_start_failure != pb.Continue
            and not resource.metadata.HasField("deleting")
        }  # fmt: skip
        have_run = self._served[1]
        have_run.intersection_update(required)
        have_run.update(name for name, unit in required.items() if unit.up)
        down = [name for name in sorted(have_run) if not required[name].up]
        if bool(down) == self._is_interrupted:
            return
        self._is_interrupted, group = bool(down), Ref("Group", "", self._group)
        if down:
            condition = required[down[0]].driver.condition
            state = State.STOPPING if required[down[0]].stopping else condition.state
            cause = f"{down[0]} is {state.value}" + (f": {condition.message}" if condition.message else "")
            self._shared.reporter.event("GroupInterrupted", group, epoch, cause)
        else:
            self._shared.reporter.event("GroupRestored", group, epoch, "")

    def _progress(self, unit: Unit, epoch: int) -> None:
        """Events for what matters in a history: it runs, it failed."""
        condition = unit.driver.condition
        if unit.stopping or unit.told_state is condition.state:
            return
        if condition.state is State.RUNNING and not condition.restarts:
            reason = "ResourceAdopted" if unit.adopted and unit.told_state is None else "ResourceStarted"
        elif condition.state is State.FAILED:
            reason = "ResourceFailed"
        else:
            return
        unit.told_state = condition.state
        self._shared.reporter.event(reason, ref_of(unit.resource), epoch, condition.message, unit.took)

    def fenced(self, epoch: int) -> None:
        """The guard took down what the store still assigns to us: it waits for a newer epoch."""
        cause = f"the guard gave up epoch {epoch}: its lease ended or was revoked"
        if self._fenced != epoch:
            self._fenced = epoch
            self._shared.reporter.event("Fenced", Ref("Group", "", self._group), epoch, cause)
        for resource in self._shared.cache.resources(self._group).values():
            self._resource(resource, Condition(message=cause), epoch)

    def leaving(self, epoch: int, units: Mapping[str, Unit], blocker: str = "") -> None:
        """The group stops here; ``blocker``: what keeps it from being released."""
        resources = self._shared.cache.resources(self._group)
        for name, unit in units.items():
            condition = unit.driver.condition
            if blocker:
                condition = Condition(State.STOPPING, blocker, servers=condition.servers)
            elif not unit.present:
                condition = Condition(servers=condition.servers)  # for the node that has it next
            if name in resources:
                self._resource(resources[name], condition, epoch, generation=unit.resource.metadata.generation)

    def _resource(
        self, resource: Resource, condition: Condition, epoch: int, *, generation: int = 0, gone: bool = False
    ) -> None:
        """``resource`` as it is stored; its generation is the present one unless given."""
        degraded = condition.degraded and condition.state is State.RUNNING
        status = pb.ResourceStatus(
            node=self._shared.node,
            epoch=epoch,
            state=condition.state.value,
            message=condition.message,
            observed_generation=generation or resource.metadata.generation,
            restarts=condition.restarts,
            output=condition.output,
            exited=condition.exit_code is not None,
            exit_code=condition.exit_code or 0,
            gone=gone,
            servers=condition.servers,
            degraded=degraded and self._shared.cache.level >= level.DEGRADED_RESOURCES,
            boot=boot_mark(self._shared.guard.boot) if self._shared.cache.level >= level.FARMS else 0,
        )
        self._shared.reporter.status(ref_of(resource), status, resource.status)
