"""Run the tests of CI that cover the files which differ from a commit: ``make test-changed``."""

from __future__ import annotations

import argparse
import json
import os
import subprocess
import sys
from collections.abc import Collection, Mapping
from pathlib import Path

from tests import ROOT
from tests.coverage_map import MAP_PATH
from tests.support.dependencies import files_of_test, needs_lab, read_source
from tests.support.makefile import pytest_runs


def changed_files(base: str, root: Path = ROOT) -> set[str]:
    """Return the files that are new, edited or removed since the branch left ``base``, whether committed or not."""
    commands = (
        ("diff", "-z", "--name-only", "--no-renames", "--merge-base", base, "--"),
        ("ls-files", "-z", "--others", "--exclude-standard"),
    )
    outputs = (subprocess.check_output(["git", *command], cwd=root, text=True) for command in commands)
    return {name for output in outputs for name in output.split("\0") if name}


class Selector:
    """Maps a file to the test files that cover it."""

    def __init__(self, recorded: Mapping[str, Collection[str]], root: Path = ROOT) -> None:
        self._recorded, self._root = recorded, root
        tests = (root / "tests").rglob("test_*.py")
        self._files = {test.relative_to(root).as_posix(): files_of_test(test, root) for test in tests}

    def select(self, name: str) -> set[str]:
        path = self._root / name
        if name.endswith(".py") and name.startswith("tests/"):
            return {test for test, files in self._files.items() if path in files}
        if not name.endswith(".py"):
            return self._find_naming(name)
        # Coverage sees only pytest's own process, so the directory's name selects the tests that start others.
        directories = set(Path(name).parts[1:-1])
        in_lab = {test for test in self._files if needs_lab(test) and Path(test).parts[2] in directories}
        recorded = self._files.keys() & self._recorded.get(name, ())
        return in_lab | recorded | self._find_importing(path, climbs=not recorded)

    def _find_importing(self, path: Path, *, climbs: bool) -> set[str]:
        """Return the tests that import a file. If there is none, optionally try the modules that import it."""
        reached = {path}
        while True:
            tests = {test for test in self._files if read_source(self._root / test, self._root).imports & reached}
            if tests or not climbs:
                return tests
            sources = [*self._root.glob("hasys/**/*.py"), *set().union(*self._files.values())]
            importers = {source for source in sources if read_source(source, self._root).imports & reached}
            if importers <= reached:
                return set()
            reached |= importers

    def _find_naming(self, name: str) -> set[str]:
        """Return the tests that name a file or, for want of those, its nearest directory."""
        for part in reversed(Path(name).parts):
            tests = {
                test
                for test in self._files
                if any(part in text.split("/") for text in read_source(self._root / test, self._root).strings)
            }
            if tests:
                break
        if name.endswith(".md"):  # These check every page without naming it.
            tests |= {test for test in self._files if test.startswith("tests/project/") and "docs" in test}
        return tests


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.changed", description=__doc__)
    parser.add_argument("--base", default="HEAD", help="the commit or branch to compare with")
    parser.add_argument("--list", action="store_true", help="print the test files, and run nothing")
    options = parser.parse_args()
    try:
        changed = changed_files(options.base)
    except subprocess.CalledProcessError:
        parser.error(f"cannot compare with '{options.base}'; name a commit or a branch of this clone")
    if not MAP_PATH.exists():
        print("changed: selecting by imports alone; 'make coverage' records what each test runs", file=sys.stderr)
    selector = Selector(json.loads(MAP_PATH.read_bytes()) if MAP_PATH.exists() else {})
    selected = {name: selector.select(name) for name in sorted(changed)}
    for name in (name for name, tests in selected.items() if not tests):
        print(f"changed: found no test for {name}; run 'make test'", file=sys.stderr)
    tests = sorted(set().union(*selected.values()))
    if options.list or not tests:
        print(*tests or [f"changed: no test to run for the changes since {options.base}"], sep="\n")
        return 0

    runs = [*pytest_runs("test"), *(pytest_runs("ci") if os.geteuid() == 0 else pytest_runs("integration"))]
    failed = False
    for run in runs:
        if files := list(filter(run.covers, tests)):
            command = [sys.executable, "-m", "pytest", "-q", "-m", run.expression, *files]
            failed |= subprocess.call(command, cwd=ROOT) not in (0, 5)  # 5: the marks selected no test
    if others := [test for test in tests if not any(run.covers(test) for run in runs)]:
        print("changed: these need root or a suite of their own, and did not run:", *others, sep="\n  ")
    return int(failed)


if __name__ == "__main__":
    sys.exit(main())
