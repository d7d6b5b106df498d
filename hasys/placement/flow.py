"""The order of a group's resources: a directed graph of ``after``. Pure.

A resource starts when everything that it names has come up; independent branches start side by side. Stopping is the
reverse: a resource stops when nothing that needs it is left.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from enum import Enum, auto


class Progress(Enum):
    """How far a step is, as far as its neighbours care."""

    WAITING = auto()
    """Not begun, nothing of it is there."""
    BUSY = auto()
    """Starting or stopping."""
    UP = auto()
    """Running; for a delay: elapsed."""
    FAILED = auto()
    """Did not come up, or went down for good. Something of it may be there."""


@dataclass(frozen=True, slots=True)
class Step:
    """One resource of the flow."""

    name: str
    progress: Progress = Progress.WAITING
    after: frozenset[str] = frozenset()
    """Names that are no step (deleted meanwhile) hold nobody up."""
    tolerated: bool = False
    """``onStartFailure: Continue``: those after it start though it failed."""


def startable(steps: Iterable[Step]) -> tuple[str, ...]:
    """The steps to start now, by name."""
    by_name = _by_name(steps)
    return tuple(
        name
        for name, step in by_name.items()
        if step.progress is Progress.WAITING
        and not any(_is_blocking(dependency) for dependency in _dependencies(step, by_name))
    )


def stoppable(steps: Iterable[Step]) -> tuple[str, ...]:
    """The steps that may stop now, by name: those that nothing present comes after."""
    by_name = _by_name(steps)
    needed = {name for step in by_name.values() if step.progress is not Progress.WAITING for name in step.after}
    return tuple(name for name, step in by_name.items() if step.progress is not Progress.WAITING and name not in needed)


def explain_wait(name: str, steps: Iterable[Step]) -> str:
    """Why a waiting step does not start: "waiting for a, b" or "not started: a failed"; empty when nothing holds it."""
    by_name = _by_name(steps)
    blocking = [dependency for dependency in _dependencies(by_name[name], by_name) if _is_blocking(dependency)]
    failed = [dependency.name for dependency in blocking if dependency.progress is Progress.FAILED]
    if failed:
        return f"not started: {', '.join(failed)} failed"
    return f"waiting for {', '.join(dependency.name for dependency in blocking)}" if blocking else ""


def topological_layers(steps: Iterable[Step]) -> tuple[tuple[str, ...], ...]:
    """Topological layers: each one needs only earlier ones. Raises ValueError naming the members of a cycle."""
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


def _is_blocking(step: Step) -> bool:
    return not (step.progress is Progress.UP or (step.progress is Progress.FAILED and step.tolerated))
