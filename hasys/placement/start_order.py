"""The start order of a group's resources, which is the directed graph of their ``after`` fields.

A resource starts when all resources that it names are up, so independent branches start concurrently. Stopping is the
reverse: a resource stops when no resource that depends on it is left. The functions here are pure.
"""

from collections.abc import Iterable, Mapping
from enum import Enum, auto

from hasys.model.coded_messages import msg
from hasys.model.value_class import value_class


class StepState(Enum):
    """The state of one resource in a group's start order, as far as it matters to the other resources."""

    WAITING = auto()
    """The step has not begun, and nothing of it exists."""
    BUSY = auto()
    """The step is starting or stopping."""
    UP = auto()
    """The step is running or, for a delay, has elapsed."""
    FAILED = auto()
    """The step did not come up or has failed permanently. Parts of it may still exist."""


@value_class
class Step:
    """One resource in the start order."""

    name: str
    progress: StepState = StepState.WAITING
    after: frozenset[str] = frozenset()
    """The steps that must come first. Unknown names, such as those of deleted resources, are ignored."""
    tolerated: bool = False
    """Whether later steps start even if this one has failed (``onStartFailure: Continue``)."""


def startable(steps: Iterable[Step]) -> tuple[str, ...]:
    """Return the names of the waiting resources that may start now, because no dependency blocks them."""
    by_name = _by_name(steps)
    return tuple(
        name
        for name, step in by_name.items()
        if step.progress is StepState.WAITING
        and not any(_blocks_dependents(dependency) for dependency in _dependencies(step, by_name))
    )


def stoppable_steps(steps: Iterable[Step]) -> tuple[str, ...]:
    """Return the names of the steps that may stop now, because no step that is present comes after them."""
    by_name = _by_name(steps)
    needed = {name for step in by_name.values() if step.progress is not StepState.WAITING for name in step.after}
    return tuple(
        name for name, step in by_name.items() if step.progress is not StepState.WAITING and name not in needed
    )


def explain_wait(name: str, steps: Iterable[Step]) -> str:
    """Return why a waiting step does not start, as in "waiting for a, b" or "not started: a failed", or ""."""
    by_name = _by_name(steps)
    blocking = [dependency for dependency in _dependencies(by_name[name], by_name) if _blocks_dependents(dependency)]
    failed = [dependency.name for dependency in blocking if dependency.progress is StepState.FAILED]
    if failed:
        return msg("placement.step_dependency_failed", "not started: {names} failed", names=", ".join(failed))
    return (
        msg(
            "placement.step_waiting",
            "waiting for {names}",
            names=", ".join(dependency.name for dependency in blocking),
        )
        if blocking
        else ""
    )


def topological_layers(steps: Iterable[Step]) -> tuple[tuple[str, ...], ...]:
    """Group the steps into layers that depend only on earlier layers.

    Raises ``ValueError`` with the names of the steps involved if there is a cycle.
    """
    remaining = _by_name(steps)
    layers: list[tuple[str, ...]] = []
    while remaining:
        layer = tuple(
            name
            for name, step in remaining.items()
            if not (step.after - {name}) & remaining.keys() and name not in step.after
        )
        if not layer:
            raise ValueError(f"cycle among {', '.join(remaining)}")
        layers.append(layer)
        for name in layer:
            del remaining[name]
    return tuple(layers)


def _by_name(steps: Iterable[Step]) -> dict[str, Step]:
    return {step.name: step for step in sorted(steps, key=lambda step: step.name)}


def _dependencies(step: Step, by_name: Mapping[str, Step]) -> list[Step]:
    return [by_name[name] for name in sorted(step.after) if name in by_name]


def _blocks_dependents(step: Step) -> bool:
    return not (step.progress is StepState.UP or (step.progress is StepState.FAILED and step.tolerated))
