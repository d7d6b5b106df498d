"""What a monitor is given, and what it finds."""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field

from hasys.monitors.commands import MonitorCommandRunner
from hasys.monitors.machine import AgentState
from hasys.v1 import monitors_pb2 as mpb


@dataclass(frozen=True, slots=True)
class CheckResult:
    """What one look saw."""

    error: str = ""
    """What is wrong, in words that stay the same as long as it does: no running figures. Empty: nothing."""
    detail: str = ""
    """Figures of the moment, for the event: ``97 %``."""
    value: float | None = None
    """The figure that is watched, if it is one; ``unit`` belongs to it."""
    unit: str = ""
    action: int | None = None
    """An action of ``MonitorSpec.Action`` in place of the monitor's own, for this trouble."""
    inconclusive: bool = False
    """The trouble is not that what is watched is broken: it could not be asked, or comes up by itself. An alert at
    most."""

    @property
    def ok(self) -> bool:
        return not self.error


class Check(ABC):
    """Looks when asked. Remembers between two looks only what a difference needs."""

    @abstractmethod
    async def run(self) -> CheckResult:
        """Look once. The caller limits the time and never asks twice at once. May raise ``OSError``, which counts as
        trouble."""


SpecWithBounds = mpb.TrafficMonitor | mpb.ScriptMonitor | mpb.ProcessCountMonitor


@dataclass(frozen=True, slots=True)
class CheckContext:
    """What checks are made with."""

    group: str
    name: str
    runner: MonitorCommandRunner
    agent: AgentState
    node: str = ""
    environment: Mapping[str, str] = field(default_factory=dict)
    """For commands and scripts."""


def bounds_violation(bounds: SpecWithBounds, value: float, below_word: str = "less") -> str:
    """``more than 5``; empty: the value is within its bounds."""
    if bounds.HasField("minimum") and value < bounds.minimum:
        return f"{below_word} than {bounds.minimum}"
    return f"more than {bounds.maximum}" if bounds.HasField("maximum") and value > bounds.maximum else ""


def combine_errors(rule: int, errors: Mapping[str, str]) -> CheckResult:
    """Item -> what is wrong with it, or empty; one verdict by ``SetRule``."""
    messages = [text for text in errors.values() if text]
    passed = not messages if rule == mpb.All else len(messages) < len(errors)
    return CheckResult("" if passed else "; ".join(messages))


def format_short_list(items: Iterable[str]) -> str:
    """``a, b and 3 more``: a message stays short however long the list is."""
    names = list(items)
    return ", ".join(names[:5]) + (f" and {len(names) - 5} more" if len(names) > 5 else "")
