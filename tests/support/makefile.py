"""Determine what the Makefile targets run, based on ``make --dry-run``."""

import os
import re
import shlex
import subprocess
import sys
from collections.abc import Collection
from dataclasses import dataclass
from fnmatch import fnmatchcase
from functools import cache
from pathlib import Path

from tests import ROOT
from tools.checks.suites import SUITES


def _run(*command: str) -> str:
    """Run a command without the settings that it would inherit from the make or pytest that runs this test."""
    inherited = ("MAKE", "MFLAGS", "PYTEST_", "HASYS_", "ARGS", "SIDES", "SUITES", "MARKS")
    environment = {name: value for name, value in os.environ.items() if not name.startswith(inherited)}
    result = subprocess.run(command, cwd=ROOT, env=environment, capture_output=True, text=True, check=False)
    assert result.returncode == 0, result.stdout + result.stderr
    return result.stdout


def documented_targets() -> list[str]:
    return [*re.findall(r"^([a-z0-9-]+):.*## ", (ROOT / "Makefile").read_text("utf-8"), re.M), *SUITES]


@cache
def dry_run(target: str, *options: str) -> str:
    """Return the commands of a target, including those of the targets that it calls."""
    return _run("make", "--dry-run", *options, target).replace("\\\n", " ")


@dataclass(frozen=True)
class PytestRun:
    """One invocation of pytest."""

    paths: tuple[str, ...]
    expression: str
    """The argument of ``-m``."""
    ignored: tuple[str, ...]
    """The arguments of ``--ignore-glob``, which match directories."""
    is_parallel: bool = False
    """Whether the invocation has several workers."""

    def covers(self, file: str) -> bool:
        if any(fnmatchcase(file, f"{pattern}/*") for pattern in self.ignored):
            return False
        return any(Path(file).is_relative_to(path) for path in self.paths)

    def selects(self, file: str, marks: Collection[str]) -> bool:
        """Return whether this invocation runs a test in ``file`` that has exactly these marks."""
        names = {word: word in marks for word in re.findall(r"\w+", self.expression)}
        return self.covers(file) and bool(eval(self.expression or "True", {}, names))

    def collect(self, files: Collection[str]) -> list[str]:
        """Return the node ids that this invocation selects from these files."""
        covered = sorted(filter(self.covers, files))
        options = ("--collect-only", "-q", "-p", "no:cacheprovider", "-m", self.expression)
        output = _run(sys.executable, "-m", "pytest", *options, *covered) if covered else ""
        return [line for line in output.splitlines() if "::" in line]


def pytest_runs(target: str) -> list[PytestRun]:
    """Return the pytest invocations of a target."""
    runs = []
    for line in dry_run(target).splitlines():
        if "bin/pytest " in line:
            argv = shlex.split(line)
            ignored = tuple(arg.partition("=")[2] for arg in argv if arg.startswith("--ignore-glob="))
            argv = [arg for arg in argv if not arg.startswith("--ignore-glob=")]
            assert not any(arg.startswith(("-k", "--ignore", "--deselect")) for arg in argv), f"unsupported: {line}"
            expression = argv[argv.index("-m") + 1] if "-m" in argv else ""
            paths = tuple(arg for arg in argv if arg.startswith("tests/"))
            runs.append(PytestRun(paths, expression, ignored, is_parallel="-n" in argv))
    return runs
