"""Run steps, record their results, and skip what has passed on the same sources."""

import os
import shlex
import subprocess
import threading
import time
from collections.abc import Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from pathlib import Path
from typing import IO

from tools.checks.results import (
    PROSE_VARIABLE,
    STEP_VARIABLE,
    Result,
    Sources,
    StepLog,
    committed_sources,
    latest_outcome,
    list_changes,
)
from tools.checks.steps import BUILD, CI, RUN_ALONE, SIZES, USE_PACKAGES, step_log

_INHERITED_SETTINGS = ("MAKE", "MFLAGS", "PYTEST_", "HASYS_", "ARGS", "MARKS", "MINUTES", "SEED", "SUITES", "STEPS")
"""The prefixes of the variables that could change which tests a step runs."""
_HOST_SETTINGS = ("HASYS_VM_", "HASYS_ROOTS")
_CONCURRENT_STEPS = 3


@dataclass(frozen=True, slots=True)
class Runner:
    """The steps of CI, of the release check or of the rotation, on one commit."""

    root: Path
    sources: Sources
    kind: str
    """``ci``, ``release`` or ``rotation``."""
    steps: Mapping[str, str]
    make: str = "make"
    _stopping: threading.Event = field(default_factory=threading.Event)

    def log(self, name: str) -> StepLog:
        return step_log(self.root, self.sources, self.kind, name)

    def pending(self, names: Sequence[str]) -> list[str]:
        """Return the steps that have not passed on these sources, in the order in which they should run.

        The rotation begins with the oldest result. The others begin with what failed last time, because
        another fix would void every other result.
        """

        def rank(name: str) -> float:
            latest = latest_outcome(self.root, f"{self.kind}.{name}")
            if self.kind != "rotation":
                return -1 if name == BUILD else latest is None or latest.passed
            return latest.time if latest else 0

        return sorted((name for name in names if not self.log(name).has_passed()), key=rank)

    def call_make(self, name: str, *options: str, output: IO[str] | None = None) -> bool:
        """Run the command of a step, and return whether it succeeded."""
        environment = {
            key: value
            for key, value in os.environ.items()
            if key.startswith(_HOST_SETTINGS) or not key.startswith(_INHERITED_SETTINGS)
        }
        environment |= {"HASYS_STRICT_SKIPS": "1", STEP_VARIABLE: str(self.log(name).path)}
        environment |= {PROSE_VARIABLE: self.sources.prose} | ({} if name in ("test", *CI) else SIZES)
        arguments = self.steps[name].format(seed=int(self.sources.code[:6], 16))
        print(f"==== make {arguments}" + (f" >{output.name}" if output else ""), flush=True)
        command = [self.make, "--no-print-directory", *options, *shlex.split(arguments)]
        return subprocess.call(command, cwd=self.root, env=environment, stdout=output, stderr=output) == 0

    def run_all(self, names: Sequence[str], deadline: float) -> bool:
        """Run the steps that can start before the deadline, and return whether they passed."""
        concurrent = [name for name in names if self.kind == "release" and name not in RUN_ALONE]
        outcomes = []
        for name in names:
            if name not in concurrent or len(concurrent) == 1:
                outcomes += self._run_in_order([name], deadline)
            elif name == concurrent[0]:
                outcomes += self._run_concurrently(concurrent, deadline)
        return all(outcomes)

    def _run_concurrently(self, names: Sequence[str], deadline: float) -> list[bool]:
        sequences = [[name for name in names if name in USE_PACKAGES]]
        sequences += [[name] for name in names if name not in USE_PACKAGES]
        with ThreadPoolExecutor(_CONCURRENT_STEPS) as pool:
            try:
                futures = [pool.submit(self._run_in_order, steps, deadline, buffers=True) for steps in sequences]
                return [passed for future in futures for passed in future.result()]
            except BaseException:
                self._stopping.set()  # Ctrl-C reaches the running steps, but not the threads that start the next ones.
                raise

    def _run_in_order(self, names: Sequence[str], deadline: float, *, buffers: bool = False) -> list[bool]:
        run = self._run_buffered if buffers else self._run
        return [run(name) for name in names if time.monotonic() < deadline and not self._stopping.is_set()]

    def _run_buffered(self, name: str) -> bool:
        """Run a step beside others, and print its output in one piece."""
        path = self.log(name).path.with_suffix(".log")
        path.parent.mkdir(parents=True, exist_ok=True)
        with path.open("w", encoding="utf-8") as output:
            passed = self._run(name, output)
        print(f"==== output of {name}\n{path.read_text('utf-8', 'replace')}", flush=True)
        return passed

    def _run(self, name: str, output: IO[str] | None = None) -> bool:
        """Run a step, record its result, and return whether it passed."""
        began = time.monotonic()
        try:
            passed = self.call_make(name, output=output)
        finally:
            if committed_sources(self.root) != self.sources:
                self._stopping.set()
                self.log(name).path.unlink(missing_ok=True)
                changes = list_changes(self.root)
                raise SystemExit(f"checks: files changed during '{name}', so its results are void:\n{changes}")
        self.log(name).append(Result(passed, time.monotonic() - began, selection=self.sources.prose))
        return passed

    def summary(self, *, lists_files: bool = False) -> Iterator[str]:
        """Yield a line for each step, and for each test file that has ever failed on these sources."""
        for name in self.steps:
            log = self.log(name)
            if outcome := log.outcome():
                yield _format(outcome, name)
            elif earlier := latest_outcome(self.root, f"{self.kind}.{name}"):
                day = time.strftime("%F", time.gmtime(earlier.time))
                yield f"{'to do':<17}{name} ({'passed' if earlier.passed else 'FAILED'} on other sources, {day})"
            else:
                yield f"{'to do':<17}{name}"
            failed = {(result.file, result.selection) for result in log.read() if not result.passed}
            for key, result in sorted(log.files().items()):
                if lists_files or key in failed:
                    remark = " (FLAKY: it failed on the same sources)" if result.passed and key in failed else ""
                    yield _format(result, f"  {result.file}{remark}")


def _format(result: Result, name: str) -> str:
    return f"{'passed' if result.passed else 'FAILED'} {result.seconds:6.0f} s  {name}"
