"""The result of a placement decision: changed records, and events that explain them.

All changes that concern one group, node or operation are written in one conditional transaction, so a reader never sees
half of them. A write that loses a race changes nothing, and the next pass decides again.
"""

from dataclasses import dataclass

from hasys.model.placement_records import Record


@dataclass(frozen=True, slots=True)
class RecordWrite:
    """Replaces the record of an object."""

    kind: str
    """One of Group, Node, Fencing and Operation."""
    name: str
    record: Record | None
    """The new record. None deletes a group that no node can hold any more, together with its resources."""


@dataclass(frozen=True, slots=True)
class FenceRequest:
    """Creates an operation in which the node ``executor`` powers off ``node``."""

    node: str
    executor: str
    cause: str


@dataclass(frozen=True, slots=True)
class StandbyDrop:
    """Records that the instances of a promotable resource on these nodes are no longer current."""

    group: str
    resource: str
    nodes: frozenset[str]


@dataclass(frozen=True, slots=True)
class Event:
    """Records an event that is defined in hasys/model/event_catalog.py."""

    reason: str
    message: str
    group: str = ""
    node: str = ""
    epoch: int = 0
    actor: str = "controller"
    duration: float | None = None
    """A duration in seconds. hasys/model/event_catalog.py says what it measures for each reason."""
    cause: str = ""
    is_internal: bool = False
    """Whether the event ends an operation that is only one step of a hasys command."""
    is_routine: bool = False
    """Whether the event is Normal, whatever severity its reason has."""


DecisionStep = RecordWrite | FenceRequest | StandbyDrop | Event


@dataclass(frozen=True, slots=True)
class Change:
    """The writes and events of a placement decision for one group, node or operation, which form one transaction."""

    kind: str
    """One of Group, Node and Operation."""
    name: str
    steps: tuple[DecisionStep, ...]
    """The steps in the order in which they were decided. If an object is written twice, the last record wins."""


@dataclass(frozen=True, slots=True)
class Decision:
    """The changes to write now, and when to decide again if nothing changes sooner.

    ``next_check`` is a time on the leader's monotonic clock.
    """

    changes: tuple[Change, ...]
    next_check: float | None

    @property
    def steps(self) -> list[DecisionStep]:
        return [step for change in self.changes for step in change.steps]
