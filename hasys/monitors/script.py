"""Run a user's script as a check.

Exit status 0 means healthy. If the spec has bounds, the last line of output must be a number within them. A script that
times out is killed together with its descendants.
"""

import re
from collections.abc import Mapping

from hasys.model.coded_messages import concat, msg
from hasys.model.failure_reason_extraction import best_error_line, last_line
from hasys.model.service_not_ready_detection import is_temporarily_not_ready
from hasys.monitors.base import Check, CheckResult, describe_bounds_violation
from hasys.monitors.command_runner import MonitorCommandRunner
from hasys.v1 import monitors_pb2 as mpb

_NUMBER = re.compile(r"([+-]?\d{1,15}(?:\.\d{1,15})?)\s*(%?)")


class ScriptCheck(Check):
    """Runs a script and evaluates its exit status and output."""

    def __init__(
        self,
        spec: mpb.ScriptMonitor,
        runner: MonitorCommandRunner,
        environment: Mapping[str, str],
        *,
        is_strict: bool = False,
    ) -> None:
        """Create the check. With ``is_strict``, a script that reports "not ready yet" fails too."""
        self._is_strict = is_strict
        self._spec = spec
        self._runner = runner
        self._environment = {**environment, **spec.env}

    async def run(self) -> CheckResult:
        spec = self._spec
        result = await self._runner.run(
            tuple(spec.command),
            user=spec.user or "root",
            directory=spec.working_directory or "/",
            env=self._environment,
        )
        if result.exit_code == 0:
            return self._check_output_bounds(last_line(result.output))
        outcome = (
            msg("check.exit_status", "exit status {status}", status=result.exit_code)
            if result.exit_code is not None and result.exit_code >= 0
            else msg("check.killed", "killed")
        )
        is_starting = not self._is_strict and is_temporarily_not_ready(spec.command, result.exit_code, result.output)
        error = concat(
            spec.command[0],
            ": ",
            msg("check.still_starting", t"{outcome}: not ready yet (starting or recovering)")
            if is_starting
            else outcome,
        )
        return CheckResult(error, best_error_line(result.output), inconclusive=is_starting)

    def _check_output_bounds(self, line: str) -> CheckResult:
        """Compare the number in the last line of output with the bounds, if the spec has any."""
        spec = self._spec
        if not spec.HasField("minimum") and not spec.HasField("maximum"):
            return CheckResult()
        match = _NUMBER.fullmatch(line)
        if match is None:
            return CheckResult(
                msg(
                    "check.output_not_numeric",
                    "{command}: the last line of output is not a number",
                    command=spec.command[0],
                ),
                line,
            )
        value, unit = float(match[1]), "%" if match[2] else ""
        if violation := describe_bounds_violation(spec, value, unit=unit):
            return CheckResult(concat(spec.command[0], ": ", violation), line, value=value, unit=unit)
        return CheckResult(value=value, unit=unit)
