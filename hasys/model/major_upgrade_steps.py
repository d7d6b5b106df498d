"""The requests and reports that ``hasys postgresql upgrade`` exchanges with the agents."""

from dataclasses import dataclass
from enum import StrEnum

WAIT_SECONDS = 1800.0
"""The time after which the agent answers that a step is still running. An operation may last one hour at most."""


class Step(StrEnum):
    """One node's part of an upgrade. The values are sent to the agents."""

    CHECK = "check"
    """Check that the node can run the database in the new version."""
    REHEARSE = "rehearse"
    """Upgrade a temporary copy of the database."""
    PREPARE = "prepare"
    """Create the empty instance of the new version."""
    DISCARD = "discard"
    """Remove an instance that was prepared but never used."""
    SWITCH = "switch"
    """Stop the primary, run ``pg_upgrade``, and start the new version."""
    ANALYZE = "analyze"
    """Wait until the planner statistics of the new version are complete."""
    CHECK_ROLLBACK = "check-rollback"
    ROLLBACK = "rollback"
    """Make this node's instance of the previous version the authoritative one. The group must be stopped."""
    DELETE_PREVIOUS = "delete-previous"
    FINISH = "finish"
    """Record that no rollback is possible any more."""


@dataclass(frozen=True, slots=True)
class StepRequest:
    """A request to carry out a step on the node that receives it."""

    step: Step
    version: int = 0
    """The new major version."""
    data_directory: str = ""
    """The data directory of the new instance, or "" to derive it from the old one."""
    copy: bool = False
    """Whether ``pg_upgrade`` copies the data files instead of creating hard links."""
    accept_slot_loss: bool = False


@dataclass(frozen=True, slots=True)
class StepReport:
    """The result of a step. It travels as JSON, so its field names must not change."""

    is_finished: bool = True
    """False if the step is still running. The same request then continues to wait for it."""
    seconds: float = 0.0
    """For a rehearsal, the duration of ``pg_upgrade``. For a switch, the time without a primary."""
    notes: tuple[str, ...] = ()
    """What the administrator must know or do."""
    omitted_notes: int = 0
    """The number of further notes that only the log of the agent has."""
