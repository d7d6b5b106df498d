"""The exit codes of an agent, the recovery that each one calls for, and the reason that the agent prints."""

import re
from enum import Enum, IntEnum, auto

from hasys.model.coded_messages import msg
from hasys.model.log_format import escape_to_one_line
from hasys.model.secret_patterns import redact_lines

EXIT_REASON_PREFIX = "ocf-exit-reason:"
_MAX_REASON_CHARS = 300
_LOGGED_ERROR = re.compile(r"\b(?:ERROR|CRIT): +(.*)")
_LOGGED_NOTE = re.compile(r"\b(?:INFO|DEBUG): ")


class ExitCode(IntEnum):
    """The exit codes that the specification defines."""

    SUCCESS = 0
    ERROR = 1
    INVALID_PARAMETER = 2
    UNIMPLEMENTED = 3
    INSUFFICIENT_PRIVILEGE = 4
    NOT_INSTALLED = 5
    NOT_CONFIGURED = 6
    NOT_RUNNING = 7
    RUNNING_PROMOTED = 8
    FAILED_PROMOTED = 9
    DEGRADED = 190
    DEGRADED_PROMOTED = 191


class Severity(Enum):
    """The extent of a failure, which decides where the resource can be recovered."""

    SOFT = auto()
    """A restart on the same node may help."""
    HARD = auto()
    """The resource cannot run on this node."""
    FATAL = auto()
    """The parameters are invalid, so the resource cannot run on any node."""


ACTIVE_CODES = frozenset((ExitCode.SUCCESS, ExitCode.RUNNING_PROMOTED, ExitCode.DEGRADED, ExitCode.DEGRADED_PROMOTED))
"""The results of ``monitor`` that mean that the service works."""
DEGRADED_CODES = frozenset((ExitCode.DEGRADED, ExitCode.DEGRADED_PROMOTED))

_MEANINGS: dict[int, str] = {
    ExitCode.SUCCESS: msg("ocf_exit.success", "success"),
    ExitCode.ERROR: msg("ocf_exit.error", "unspecified error"),
    ExitCode.INVALID_PARAMETER: msg("ocf_exit.invalid_parameter", "invalid parameter"),
    ExitCode.UNIMPLEMENTED: msg("ocf_exit.unimplemented", "action not implemented"),
    ExitCode.INSUFFICIENT_PRIVILEGE: msg("ocf_exit.insufficient_privilege", "insufficient privilege"),
    ExitCode.NOT_INSTALLED: msg("ocf_exit.not_installed", "required software not installed"),
    ExitCode.NOT_CONFIGURED: msg("ocf_exit.not_configured", "invalid configuration"),
    ExitCode.NOT_RUNNING: msg("ocf_exit.not_running", "service not running"),
    ExitCode.RUNNING_PROMOTED: msg("ocf_exit.running_promoted", "running in the promoted role"),
    ExitCode.FAILED_PROMOTED: msg("ocf_exit.failed_promoted", "failed in the promoted role"),
    ExitCode.DEGRADED: msg("ocf_exit.degraded", "running but degraded"),
    ExitCode.DEGRADED_PROMOTED: msg("ocf_exit.degraded_promoted", "promoted but degraded"),
}


def severity_of(code: int | None) -> Severity:
    """Return the severity of a failed action. ``code`` is None after a timeout."""
    if code == ExitCode.NOT_CONFIGURED:
        return Severity.FATAL
    is_hard = code is not None and ExitCode.INVALID_PARAMETER <= code <= ExitCode.NOT_INSTALLED
    return Severity.HARD if is_hard else Severity.SOFT


def describe_exit_code(code: int) -> str:
    """Return a description such as ``exit status 7, service not running``. A negative code is a signal."""
    if code < 0:
        return msg("ocf_exit.signal", "killed by signal {signal}", signal=-code)
    meaning = _MEANINGS.get(code, _MEANINGS[ExitCode.ERROR])
    return msg("ocf_exit.status", "exit status {status}, {cause}", status=code, cause=meaning)


def exit_reason(output: str) -> str:
    """Return the line of an agent's output that explains a failure best, or "". Mask known secrets first.

    That is the last exit reason, or else the last logged error, or else the last line that is not just information.
    """
    lines = [line.strip() for line in redact_lines(output).splitlines() if line.strip()]
    candidates = (
        [line.partition(EXIT_REASON_PREFIX)[2] for line in lines if EXIT_REASON_PREFIX in line]
        or [match[1] for line in lines if (match := _LOGGED_ERROR.search(line))]
        or [line for line in lines if not _LOGGED_NOTE.search(line)]
    )
    return escape_to_one_line(candidates[-1].strip()[:_MAX_REASON_CHARS]) if candidates else ""
