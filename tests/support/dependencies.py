"""Find out from its source what a test file depends on: helpers, modules of hasys, and files that it names."""

import ast
import re
from dataclasses import dataclass
from functools import cache
from pathlib import Path

from tests import ROOT

_PROSE = re.compile(r"\.md\b|\bdocs\b|(^|/|hasys )help\b")
"""Matches a string that names a page, or the command or route that shows the manual."""


@dataclass(frozen=True, slots=True)
class Source:
    """What one Python file refers to."""

    imports: frozenset[Path]
    """The files of the project that it imports, or whose modules it names in a string."""
    strings: frozenset[str]
    """Its string literals, without docstrings."""


@cache
def _module_file(root: Path, name: str) -> Path | None:
    path = root.joinpath(*name.split("."))
    return next((file for file in (path.with_suffix(".py"), path / "__init__.py") if file.is_file()), None)


@cache
def read_source(path: Path, root: Path = ROOT) -> Source:
    names: set[str] = set()
    strings: set[str] = set()
    docstrings: set[ast.AST] = set()
    for node in ast.walk(ast.parse(path.read_bytes(), path)):
        if isinstance(node, ast.Import):
            names.update(alias.name for alias in node.names)
        elif isinstance(node, ast.ImportFrom) and node.module:
            names.update([node.module, *(f"{node.module}.{alias.name}" for alias in node.names)])
        elif isinstance(node, ast.Expr):
            docstrings.add(node.value)
        elif isinstance(node, ast.Constant) and isinstance(node.value, str) and node not in docstrings:
            strings.add(node.value)
    names.update(text for text in strings if re.fullmatch(r"\w{1,60}(\.\w{1,60})+", text))
    return Source(frozenset(filter(None, (_module_file(root, name) for name in names))), frozenset(strings))


def files_of_test(test: Path, root: Path = ROOT) -> set[Path]:
    """Return a test file, the conftest.py of its directories below tests/, and the helpers that any of them uses."""
    tests = root / "tests"
    conftests = (directory / "conftest.py" for directory in test.parents if tests in directory.parents)
    found, pending = set(), [test, *filter(Path.is_file, conftests)]
    while pending:
        if (file := pending.pop()) not in found:
            found.add(file)
            pending += (path for path in read_source(file, root).imports if tests in path.parents)
    return found


def needs_lab(test: str) -> bool:
    """Return whether the test with this path or node id runs in the lab, or a component on the real kernel."""
    return "/kernel/" in test or test.startswith("tests/e2e/")


def may_read_prose(test: str, root: Path = ROOT) -> bool:
    """Return whether a change of the Markdown pages can change the result of a test file.

    Outside the lab, too many tests do for the distinction to be worth its risk.
    """
    return not needs_lab(test) or any(
        _PROSE.search(text) for file in files_of_test(root / test, root) for text in read_source(file, root).strings
    )
