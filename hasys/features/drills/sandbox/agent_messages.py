"""The messages that drill processes send to the agent, as one JSON object per line.

The field names and each class's ``WIRE_NAME``, or else its own name, are part of that format.
"""

import sys
from enum import StrEnum

from hasys.model.value_class import value_class
from hasys.util import dataclass_json


class ClonePass(StrEnum):
    """The lines with which the agent requests a pass from the clone process."""

    ALL = ""
    BUSY = "busy"
    """Skip the directories in which no change has been seen."""
    VERIFY = "verify"
    """Copy nothing, and count the skipped directories that have changed."""


class Outcome(StrEnum):
    """The outcome of one step."""

    OK = "Ok"
    FAILED = "Failed"
    LEFT_OUT = "LeftOut"
    """Drills skip this kind of step."""
    NOT_REACHED = "NotReached"
    """A step that it depends on did not come up."""


@value_class
class Step:
    """The result of one resource or monitor."""

    group: str
    kind: str
    name: str
    outcome: str
    """A value of :class:`Outcome`."""
    seconds: float = 0.0
    message: str = ""


@value_class
class Cloned:
    """A clone pass has finished."""

    files: int


@value_class
class Failure:
    """The process has failed. ``text`` is a one-line error message for the user."""

    WIRE_NAME = "Trouble"

    text: str


@value_class
class Finished:
    """The drill has finished, and all steps have been reported."""

    WIRE_NAME = "Over"

    took: float
    """The seconds from the first step until the result of the last monitor."""


type DrillMessage = Step | Cloned | Failure | Finished


def send(message: DrillMessage) -> None:
    """Send a message to the agent."""
    sys.stdout.buffer.write(dataclass_json.encode(message) + b"\n")
    sys.stdout.buffer.flush()
