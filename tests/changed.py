"""Run the tests of CI that cover the files which differ from a commit: ``make test-changed``."""

import argparse
import json
import os
import subprocess
import sys
from collections.abc import Collection, Mapping
from pathlib import Path

from tests import ROOT
from tests.support.dependencies import Source, files_of_test, needs_lab, read_source
from tests.support.makefile import pytest_runs

MAP_PATH = ROOT / "out/coverage/tests.json"
"""The test files that run each source file, as tests/coverage_map.py has recorded them."""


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
        self.tests = self._files.keys()

    def select(self, name: str) -> set[str]:
        """Return the tests of a file, without the checks that read every source file or page."""
        path = self._root / name
        if name.endswith(".py") and name.startswith("tests/"):
            return {test for test, files in self._files.items() if path in files}
        # Coverage sees only pytest's own Python code, so the name of the directory selects the other tests.
        directories = set(Path(name).parts[1:-1] if name.startswith("hasys/") else ())
        beside = {test for test in self._files if Path(test).parts[2] in directories}
        if not name.endswith(".py"):
            return beside or self._find_naming(name)
        recorded = self._files.keys() & self._recorded.get(name, ())
        return {*filter(needs_lab, beside), *recorded, *self._find_importing(path, climbs=not recorded)}

    def select_checks(self, name: str) -> set[str]:
        """Return the checks of the project that read this file along with all others of its kind."""
        pattern = "*.md" if name.endswith(".md") else "*.py" if name.startswith("hasys/") else None
        return {
            test
            for test in self._files
            if pattern and test.startswith("tests/project/")
            for file in (self._root / test, *self._read(test).imports)
            if any(text.endswith(pattern) for text in self._read(file).strings)
        }

    def _read(self, file: Path | str) -> Source:
        return read_source(self._root / file, self._root)

    def _find_importing(self, path: Path, *, climbs: bool) -> set[str]:
        """Return the tests that import a file. If there is none, optionally try the modules that import it."""
        reached = {path}
        while True:
            tests = {
                test
                for test, files in self._files.items()
                # The helpers of the lab import so much that every change would select every cluster.
                if any(self._read(file).imports & reached for file in ([test] if needs_lab(test) else files))
            }
            if tests or not climbs:
                return tests
            sources = (source for top in ("hasys", "tools") for source in (self._root / top).rglob("*.py"))
            importers = {source for source in sources if self._read(source).imports & reached}
            if importers <= reached:
                return set()
            reached |= importers

    def _find_naming(self, name: str) -> set[str]:
        """Return the tests that name a file or, for want of those, its nearest directory."""
        for part in (Path(name).name, *map(str, Path(name).parents[:-1])):
            if tests := {t for t in self._files if any(f"/{part}/" in f"/{text}/" for text in self._read(t).strings)}:
                return tests
        return set()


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
    selected: set[str] = set()
    for name in sorted(changed):
        if not (found := selector.select(name)) and not name.endswith(".md"):
            print(f"changed: found no test for {name}, so all tests of 'make test' run", file=sys.stderr)
            found = {test for run in pytest_runs("test") for test in filter(run.covers, selector.tests)}
        selected |= found | selector.select_checks(name)
    if any(name.startswith("web/") for name in changed):
        print("changed: also run 'make web-check browser' for the changes in web/", file=sys.stderr)
    tests = sorted(selected)
    if options.list or not tests:
        print(*tests or [f"changed: no test to run for the changes since {options.base}"], sep="\n")
        return 0

    runs = [*pytest_runs("test"), *(pytest_runs("ci") if os.geteuid() == 0 else pytest_runs("integration"))]
    failed = False
    for run in runs:
        if files := list(filter(run.covers, tests)):
            command = [sys.executable, "-m", "pytest", "-q", "-m", run.expression, *files]
            command += ["-n", "2", "--dist", "loadfile"] if len(files) > 3 and run.is_parallel else []
            failed |= subprocess.call(command, cwd=ROOT) not in (0, 5)  # 5: the marks selected no test
    if others := [test for test in tests if not any(run.covers(test) for run in runs)]:
        print("changed: these need root or a suite of their own, and did not run:", *others, sep="\n  ")
    return int(failed)


if __name__ == "__main__":
    sys.exit(main())
