"""Processes by name, or by a pattern of the whole command line: is each one (or any one) there?"""

from __future__ import annotations

import fnmatch
import re

from hasys.monitors.port import Check, CheckResult, bounds_violation, combine_errors
from hasys.monitors.processes import ProcessInfo, ProcessTable
from hasys.v1 import monitors_pb2 as mpb

MAX_COMM_LENGTH = 15
"""Characters that the kernel keeps of a name."""


class ProcessMatcher:
    """A name, or a pattern in which ``*`` and ``?`` stand for anything, as in a shell. Brackets may also be
    those of the command line itself: ``postgres: app shop [local] idle``."""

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
    def __init__(self, spec: mpb.ProcessMonitor, table: ProcessTable) -> None:
        self._rule = spec.need
        self._matchers = [ProcessMatcher(name=name) for name in spec.names] + [
            ProcessMatcher(pattern=text) for text in spec.patterns
        ]
        self._table = table

    async def run(self) -> CheckResult:
        processes = await self._table.read()
        errors = {
            matcher.text: "" if any(map(matcher.matches, processes)) else f"no process {matcher.text}"
            for matcher in self._matchers
        }
        return combine_errors(self._rule, errors)


class ProcessCountCheck(Check):
    """How many processes of a name or pattern there are."""

    def __init__(self, spec: mpb.ProcessCountMonitor, table: ProcessTable) -> None:
        self._matcher = ProcessMatcher(name=spec.name, pattern=spec.pattern)
        self._spec = spec
        self._table = table

    async def run(self) -> CheckResult:
        count = sum(map(self._matcher.matches, await self._table.read()))
        violation = bounds_violation(self._spec, count, "fewer")
        return CheckResult(
            f"{violation} processes {self._matcher.text}" if violation else "",
            f"{count} found",
            float(count),
            "processes",
        )
