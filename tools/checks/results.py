"""The results of checks: a directory for each version of the code, with a file of JSON lines for each step."""

import hashlib
import json
import os
import subprocess
import time
from contextlib import suppress
from dataclasses import asdict, dataclass, field
from pathlib import Path

STEP_VARIABLE = "HASYS_STEP_RESULTS"
"""Names the file to which pytest appends its results: see tests/results.py."""
PROSE_VARIABLE = "HASYS_STEP_PROSE"
"""Passes :attr:`Sources.prose` to pytest."""


@dataclass(frozen=True, slots=True)
class Sources:
    """The hashes of the committed files. The Markdown pages have their own, because few tests read them."""

    code: str
    prose: str


@dataclass(frozen=True, slots=True)
class Result:
    """The result of one test file, or of a whole step if ``file`` is empty."""

    passed: bool
    seconds: float
    file: str = ""
    selection: str = ""
    """Identifies the tests of the file that ran and their settings, or the prose with which the step ran."""
    time: float = field(default_factory=time.time)


@dataclass(frozen=True, slots=True)
class StepLog:
    """Every result of one step on one version of the code, oldest first."""

    path: Path
    prose: str | None = None
    """The prose with which the step must have run to count, or None if any will do."""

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
        runs = (result for result in reversed(self.read()) if not result.file)
        return next((run for run in runs if self.prose in (None, run.selection)), None)

    def has_passed(self) -> bool:
        outcome = self.outcome()
        return outcome is not None and outcome.passed

    def files(self) -> dict[tuple[str, str], Result]:
        """Return the last result of each file and selection."""
        return {(result.file, result.selection): result for result in self.read() if result.file}


def results_dir(root: Path) -> Path:
    return Path(os.environ.get("HASYS_RESULTS") or root / "out/checks").absolute()


def latest_outcome(root: Path, step: str) -> Result | None:
    """Return the newest result of a step on any sources."""
    outcomes = (StepLog(path).outcome() for path in results_dir(root).glob(f"*/{step}.jsonl"))
    return max(filter(None, outcomes), key=lambda result: result.time, default=None)


def _git(root: Path, *args: str) -> bytes:
    options = ("-C", str(root), "-c", f"safe.directory={root.resolve()}", "--no-optional-locks")
    return subprocess.check_output(["git", *options, *args])


def list_changes(root: Path) -> str:
    """Return a line for each file that has been changed or added since the commit."""
    return _git(root, "status", "--porcelain").decode(errors="replace").rstrip()


def committed_sources(root: Path) -> Sources | None:
    """Return the hashes of the committed files, or None if there are uncommitted changes."""
    if list_changes(root):
        return None
    code, prose = hashlib.sha256(), hashlib.sha256()
    for entry in _git(root, "ls-tree", "-r", "-z", "HEAD").split(b"\0"):
        name = entry.partition(b"\t")[2]
        is_prose = name.endswith(b".md") and (name.startswith(b"docs/") or b"/" not in name)
        (prose if is_prose else code).update(entry + b"\0")
    return Sources(code.hexdigest()[:40], prose.hexdigest()[:16])
