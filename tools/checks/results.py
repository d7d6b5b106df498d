"""The results of checks: a directory for each source tree, with a file of JSON lines for each step."""

from __future__ import annotations

import json
import os
import subprocess
import time
from contextlib import suppress
from dataclasses import asdict, dataclass, field
from pathlib import Path

STEP_VARIABLE = "HASYS_STEP_RESULTS"
"""Names the file to which pytest appends its results: see tests/results.py."""


@dataclass(frozen=True, slots=True)
class Result:
    """The result of one test file, or of a whole step if ``file`` is empty."""

    passed: bool
    seconds: float
    file: str = ""
    selection: str = ""
    """Identifies the tests of the file that ran, and their settings."""
    time: float = field(default_factory=time.time)


@dataclass(frozen=True, slots=True)
class StepLog:
    """Every result of one step on one source tree, oldest first."""

    path: Path

    def append(self, result: Result) -> None:
        self.path.parent.mkdir(parents=True, exist_ok=True)
        with self.path.open("a", encoding="utf-8") as file:
            file.write("\n" + json.dumps(asdict(result)))  # The newline first, in case the last line is torn.

    def read(self) -> list[Result]:
        results = []
        for line in self.path.read_text("utf-8").splitlines() if self.path.exists() else ():
            with suppress(json.JSONDecodeError):
                results.append(Result(**json.loads(line)))
        return results

    def outcome(self) -> Result | None:
        """Return the result of the last complete run of the step."""
        return next((result for result in reversed(self.read()) if not result.file), None)

    def has_passed(self) -> bool:
        outcome = self.outcome()
        return outcome is not None and outcome.passed

    def files(self) -> dict[tuple[str, str], Result]:
        """Return the last result of each file and selection."""
        return {(result.file, result.selection): result for result in self.read() if result.file}


def results_dir(root: Path) -> Path:
    return Path(os.environ.get("HASYS_RESULTS") or root / "out/checks").absolute()


def step_log(root: Path, tree: str, step: str) -> StepLog:
    return StepLog(results_dir(root) / tree / f"{step}.jsonl")


def latest_outcome(root: Path, step: str) -> Result | None:
    """Return the newest result of a step on any source tree."""
    outcomes = (StepLog(path).outcome() for path in results_dir(root).glob(f"*/{step}.jsonl"))
    return max(filter(None, outcomes), key=lambda result: result.time, default=None)


def committed_tree(root: Path) -> str | None:
    """Return Git's hash of the committed files, or None if a file has been changed or added since the commit."""

    def git(*args: str) -> str:
        options = ("-C", str(root), "-c", f"safe.directory={root.resolve()}", "--no-optional-locks")
        return subprocess.check_output(["git", *options, *args], text=True).strip()

    return None if git("status", "--porcelain") else git("rev-parse", "HEAD^{tree}")
