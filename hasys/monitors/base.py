"""The interface that every check implements, with its context, its result and shared helpers."""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Mapping
from dataclasses import field

from hasys.model.coded_messages import join_texts, msg
from hasys.model.value_class import value_class
from hasys.monitors.agent_state_for_checks import AgentState
from hasys.monitors.command_runner import MonitorCommandRunner
from hasys.v1 import monitors_pb2 as mpb


@value_class
class CheckResult:
    """The result of running a check once."""

    error: str = ""
    """The problem, or "" if the check passed.

    The text must stay the same while the problem lasts, so it contains no current measurements.
    """
    detail: str = ""
    """Current measurements to include in the event, such as ``97 %``."""
    value: float | None = None
    """The monitored value, if the check measures one, in ``unit``."""
    unit: str = ""
    action: int | None = None
    """A ``MonitorSpec.Action`` that overrides the monitor's own action for this error."""
    inconclusive: bool = False
    """Whether the error fails to show that the target is broken, because the target could not be queried or is starting
    by itself.

    An inconclusive result causes at most an alert.
    """

    @property
    def ok(self) -> bool:
        return not self.error


class Check(ABC):
    """A health check that runs on demand. Between runs it keeps only the state needed to compute a difference."""

    @abstractmethod
    async def run(self) -> CheckResult:
        """Run the check once.

        The caller enforces the timeout and never runs a check concurrently with itself. An ``OSError`` counts as a
        failed check.
        """


SpecWithBounds = mpb.TrafficMonitor | mpb.ScriptMonitor | mpb.ProcessCountMonitor


@value_class
class CheckContext:
    """The dependencies from which a check is created."""

    group: str
    name: str
    runner: MonitorCommandRunner
    agent: AgentState
    node: str = ""
    environment: Mapping[str, str] = field(default_factory=dict)
    """The environment variables for commands and scripts."""


def describe_bounds_violation(bounds: SpecWithBounds, value: float, below_word: str = "less", unit: str = "") -> str:
    """Return a phrase such as ``more than 5`` if ``value`` is out of bounds, or "" otherwise."""
    if bounds.HasField("minimum") and value < bounds.minimum:
        return msg(
            "check.below_minimum", "{en_less} than {limit}{unit}", en_less=below_word, limit=bounds.minimum, unit=unit
        )
    return (
        msg("check.above_maximum", "more than {limit}{unit}", limit=bounds.maximum, unit=unit)
        if bounds.HasField("maximum") and value > bounds.maximum
        else ""
    )


def combine_errors(rule: int, errors: Mapping[str, str]) -> CheckResult:
    """Combine the errors of several items ("" for a healthy item) into one result according to a ``SetRule``."""
    messages = [text for text in errors.values() if text]
    passed = not messages if rule == mpb.All else len(messages) < len(errors)
    return CheckResult("" if passed else join_texts("; ", messages))
