"""The interface that every check implements, with its context, its result and shared helpers."""

from abc import ABC, abstractmethod
from collections.abc import Mapping, Sequence
from dataclasses import field

from hasys.model.coded_messages import join_texts, msg
from hasys.model.value_class import value_class
from hasys.monitors.agent_state_for_checks import AgentState
from hasys.monitors.command_runner import MonitorCommandRunner
from hasys.util import name_service
from hasys.util.commands import CommandTimeout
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


class ResolutionError(Exception):
    """The host name cannot be resolved at present. The message gives the reason."""

    @property
    def result(self) -> CheckResult:
        """The inconclusive result of a check that this error prevented."""
        return CheckResult(
            msg("check.resolution_advice", "{error}; use an IP address to avoid depending on DNS", error=str(self)),
            inconclusive=True,
        )


class HostResolver:
    """Resolves a host apart from checking it, because a DNS outage says nothing about the host."""

    def __init__(self, host: str, timeout: float) -> None:
        """Create a resolver that waits at most ``timeout`` seconds for the name service."""
        self.host = host
        self._timeout = timeout

    async def resolve(self) -> Sequence[str]:
        """Return at least one address, in the order in which to try them. Raises :class:`ResolutionError`."""
        cause: object = msg("check.name_unknown", "the name is unknown, or no DNS server answers")
        try:
            if addresses := await name_service.resolve_host(self.host, self._timeout):
                return addresses
        except CommandTimeout:
            raise ResolutionError(
                msg(
                    "check.resolution_timeout",
                    "resolving {host} timed out after {seconds:g} s",
                    host=self.host,
                    seconds=self._timeout,
                )
            ) from None
        except (OSError, ValueError) as e:
            cause = e
        raise ResolutionError(
            msg("check.resolution_failed", "cannot resolve {host} ({error})", host=self.host, error=str(cause))
        )
