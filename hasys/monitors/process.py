"""Check for the presence or number of processes, selected by name or by a command line pattern."""

import fnmatch
import re

from hasys.model.coded_messages import msg
from hasys.monitors.base import Check, CheckResult, combine_errors, describe_bounds_violation
from hasys.monitors.process_table import ProcessInfo, ProcessTable
from hasys.v1 import monitors_pb2 as mpb

MAX_COMM_LENGTH = 15
"""The number of characters of a process name that the kernel keeps."""


class ProcessMatcher:
    """Matches processes by name, or by a shell-style pattern for the whole command line.

    Brackets in a pattern match either as a character class or literally, as in ``postgres: app shop [local] idle``.
    """

    def __init__(self, *, name: str = "", pattern: str = "") -> None:
        self.text = name or pattern
        self._name = name[:MAX_COMM_LENGTH]
        variants = (pattern, pattern.replace("[", "[[]"))
        self._pattern = re.compile("|".join(map(fnmatch.translate, variants))) if pattern else None

    def matches(self, process: ProcessInfo) -> bool:
        if self._pattern is not None:
            return self._pattern.match(process.command) is not None
        return process.name == self._name


class ProcessCheck(Check):
    """Checks that all, or any, of the given processes are running."""

    def __init__(self, spec: mpb.ProcessMonitor, table: ProcessTable) -> None:
        self._rule = spec.need
        self._matchers = [ProcessMatcher(name=name) for name in spec.names] + [
            ProcessMatcher(pattern=text) for text in spec.patterns
        ]
        self._table = table

    async def run(self) -> CheckResult:
        processes = await self._table.read()
        errors = {
            matcher.text: ""
            if any(map(matcher.matches, processes))
            else msg("check.process_missing", "no process matches {pattern}", pattern=matcher.text)
            for matcher in self._matchers
        }
        return combine_errors(self._rule, errors)


class ProcessCountCheck(Check):
    """Checks that the number of matching processes is within bounds."""

    def __init__(self, spec: mpb.ProcessCountMonitor, table: ProcessTable) -> None:
        self._matcher = ProcessMatcher(name=spec.name, pattern=spec.pattern)
        self._spec = spec
        self._table = table

    async def run(self) -> CheckResult:
        count = sum(map(self._matcher.matches, await self._table.read()))
        violation = describe_bounds_violation(self._spec, count, "fewer")
        return CheckResult(
            msg("check.process_count", "{bound} processes match {pattern}", bound=violation, pattern=self._matcher.text)
            if violation
            else "",
            msg("check.processes_found", t"{count} found"),
            float(count),
            "processes",
        )
