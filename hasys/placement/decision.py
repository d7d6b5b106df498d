"""What a decision is made of: changed records, and events that say why.

What concerns one group, one node or one operation alone is written as one conditional transaction, so a reader never
sees half of it; a write that lost a race changes nothing, and the next look decides again.
"""

from __future__ import annotations

from dataclasses import dataclass

from hasys.model.records import Record


@dataclass(frozen=True, slots=True)
class RecordWrite:
    """An object has this record from now on."""

    kind: str
    """Group | Node | Fencing | Operation."""
    name: str
    record: Record | None
    """None: a group that nobody can hold any more goes, with its resources."""


@dataclass(frozen=True, slots=True)
class FenceRequest:
    """A new operation: ``executor`` switches ``node`` off."""

    node: str
    executor: str
    cause: str


@dataclass(frozen=True, slots=True)
class Event:
    """An event of the catalogue (hasys/model/events.py)."""

    reason: str
    message: str
    group: str = ""
    node: str = ""
    epoch: int = 0
    actor: str = "controller"
    duration: float | None = None
    """Seconds; docs/reference/events.md says of what."""
    cause: str = ""


DecisionStep = RecordWrite | FenceRequest | Event


@dataclass(frozen=True, slots=True)
class Change:
    """What belongs into one transaction."""

    kind: str
    """Group | Node | Operation."""
    name: str
    steps: tuple[DecisionStep, ...]
    """As they were decided, one after the other: of an object's records the last one counts."""


@dataclass(frozen=True, slots=True)
class Decision:
    """What to write now, and when to look again if nothing changes before (leader's monotonic clock)."""

    changes: tuple[Change, ...]
    next_check: float | None

    @property
    def steps(self) -> list[DecisionStep]:
        return [step for change in self.changes for step in change.steps]
