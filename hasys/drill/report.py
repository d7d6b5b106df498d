"""What the processes of a drill tell the agent: one JSON object a line."""

from __future__ import annotations

from dataclasses import dataclass
from enum import StrEnum
from typing import TypeAlias


class Outcome(StrEnum):
    """Of one step."""

    OK = "Ok"
    FAILED = "Failed"
    LEFT_OUT = "LeftOut"
    """Drills do not do it."""
    NOT_REACHED = "NotReached"
    """What it comes after did not come up."""


@dataclass(frozen=True, slots=True)
class Step:
    """One resource or monitor."""

    group: str
    kind: str
    name: str
    outcome: str
    """An :class:`Outcome`."""
    seconds: float = 0.0
    message: str = ""


@dataclass(frozen=True, slots=True)
class Cloned:
    """A pass over the directories is done."""

    files: int


@dataclass(frozen=True, slots=True)
class Trouble:
    """It ends here: one line for people."""

    text: str


@dataclass(frozen=True, slots=True)
class Over:
    """Every step was told."""

    took: float
    """Seconds from the first step to the last monitor's word."""


DrillMessage: TypeAlias = Step | Cloned | Trouble | Over
