"""Map claims to the tests that prove them. A test is marked with ``@proves("S1a", "A14")``.

Usage::

    python -m tests.proofs               list the tests of each id
    python -m tests.proofs S1a row-4     run the tests for these ids; pytest options follow "--"

An id is a guarantee in docs/concepts/guarantees.md (S1a), or a feature (A14) or a row of the failover matrix (row-4,
arbiter-3) in tests/claims.toml. A scenario lists its ids in a comment: ``# Proves: A14, row-4``.
"""

import ast
import re
import sys
from collections.abc import Iterable, Iterator
from functools import cache
from pathlib import Path
from typing import NamedTuple

import pytest

TESTS_DIR = Path(__file__).parent
SCENARIOS_DIR = TESTS_DIR / "scenarios" / "data"
_PROVES = re.compile(r"^# Proves: (.+)$", re.M)
_ID = re.compile(r"(\D+?)(\d+)?(\w?)")


def proves(*ids: str) -> pytest.MarkDecorator:
    """Mark a test as failing if any of these claims does not hold.

    As ``pytestmark``, it marks every test in the file.
    """
    return pytest.mark.proves(*ids)


class Proof(NamedTuple):
    """A test that proves a claim. An empty ``test`` stands for the entire file."""

    file: str
    """The path relative to the repository root."""
    test: str = ""

    def node_id(self) -> str:
        """Return the pytest node id that selects this test."""
        if self.file.endswith(".txt"):
            return f"tests/scenarios/test_scenarios.py::test_scenario_matches_recorded_output[{Path(self.file).stem}]"
        return f"{self.file}::{self.test}" if self.test else self.file


@cache
def proofs() -> dict[str, list[Proof]]:
    """Return the proofs of every claim, keyed and sorted by claim id."""
    by_id: dict[str, list[Proof]] = {}
    for id, proof in sorted((id, proof) for proof, ids in _marked_tests() for id in ids):
        by_id.setdefault(id, []).append(proof)
    return dict(sorted(by_id.items(), key=lambda item: _sort_key(item[0])))


def _sort_key(id: str) -> tuple[str, int, str]:
    name, number, letter = _ID.fullmatch(id).groups()  # type: ignore[union-attr]
    return name, int(number or 0), letter


def _marked_tests() -> Iterator[tuple[Proof, Iterable[str]]]:
    for path in sorted(SCENARIOS_DIR.glob("*.txt")):
        for ids in _PROVES.findall(path.read_text("utf-8")):
            yield Proof(_relative_path(path)), ids.split(", ")
    for path in sorted(TESTS_DIR.rglob("test_*.py")):
        text = path.read_text("utf-8")
        for node in ast.parse(text).body if "proves(" in text else ():
            if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef):
                for mark in node.decorator_list:
                    yield Proof(_relative_path(path), node.name), _ids(mark)
            elif isinstance(node, ast.Assign) and ast.unparse(node.targets[0]) == "pytestmark":
                yield Proof(_relative_path(path)), _ids(node.value)


def _ids(marks: ast.expr) -> list[str]:
    return [
        ast.literal_eval(argument)
        for call in ast.walk(marks)
        if isinstance(call, ast.Call) and isinstance(call.func, ast.Name) and call.func.id == "proves"
        for argument in call.args
    ]


def _relative_path(path: Path) -> str:
    return path.relative_to(TESTS_DIR.parent).as_posix()


def main(arguments: list[str]) -> int:
    """List all tests, or run those for the given ids."""
    if not arguments:
        sys.stdout.writelines(f"{id} {proof.node_id()}\n" for id, tests in proofs().items() for proof in tests)
        return 0
    ids, options = arguments, []
    if "--" in arguments:
        separator = arguments.index("--")
        ids, options = arguments[:separator], arguments[separator + 1 :]
    by_id = proofs()
    if unknown := [id for id in ids if id not in by_id]:
        sys.stderr.write(f"nothing is marked with {', '.join(unknown)}; omit the ids to list them all\n")
        return 2
    node_ids = dict.fromkeys(proof.node_id() for id in ids for proof in by_id[id])
    return pytest.main(["-q", *options, *node_ids])


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
