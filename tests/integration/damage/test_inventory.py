"""Find every function that writes a file, so that a new kind of file cannot escape the table."""

import ast
import re
import tomllib
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests import ROOT
from tests.integration.damage.table import list_files

PACKAGE = ROOT / "hasys"
_HELPERS = (
    "replace_file", "replacing", "replace_files", "staging_files", "create_and_sync_file", "replace_atomically",
    "start_file_writer", "write_file",
)  # fmt: skip
"""The shared functions that write whatever file their caller names."""
_METHODS = ("write_text", "write_bytes", "touch")
_QUALIFIED = ("records.write", "files.replace_file", "os.O_CREAT", "sqlite3.connect", "atomic_file_io.write_record")
_HINT = re.compile("|".join((*_HELPERS, *_METHODS, *_QUALIFIED, r"open\(", "write_record")))
_WRITE_MODE = re.compile(r"[wax]b?\+?b?")


def _writes(node: ast.AST, imported: set[str]) -> bool:
    """Return whether the node names a way to write a file. A reference counts, because it may be run in a thread."""
    if isinstance(node, ast.Name):
        return node.id in imported
    if isinstance(node, ast.Attribute):
        is_of_module = isinstance(node.value, ast.Name) and node.value.id != "self"
        is_helper = is_of_module and (node.attr in _HELPERS or f"{node.value.id}.{node.attr}" in _QUALIFIED)
        return is_helper or node.attr in _METHODS
    if isinstance(node, ast.Call) and ast.unparse(node.func).endswith("open"):
        arguments = (*node.args, *(keyword.value for keyword in node.keywords))
        return any(isinstance(mode, ast.Constant) and _WRITE_MODE.fullmatch(str(mode.value)) for mode in arguments)
    return False


def find_writers(source: str) -> Iterator[str]:
    """Yield the functions and methods of a module that write a file."""
    tree, names = ast.parse(source), set(_HELPERS)
    if re.search(r"atomic_file_io import \(?[\w\s,]*\bwrite_record\b", source):  # Other modules use the name too.
        names.add("write_record")
    for top in tree.body:
        for node in top.body if isinstance(top, ast.ClassDef) else [top]:
            is_function = isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef)
            if is_function and any(_writes(child, names) for child in ast.walk(node)):
                yield node.name


def find_all_writers() -> set[str]:
    sources = {path.relative_to(PACKAGE).as_posix(): path.read_text("utf-8") for path in PACKAGE.rglob("*.py")}
    return {
        f"{module}:{function}"
        for module, source in sources.items()
        if not module.startswith("lab/") and _HINT.search(source)
        for function in find_writers(source)
    }


def test_every_function_that_writes_a_file_is_listed() -> None:
    kinds = tomllib.loads(Path(__file__).with_name("other_files.toml").read_text("utf-8"))
    others = {f"{module}:{name}" for kind in kinds.values() for module, names in kind.items() for name in names}
    found, in_table = find_all_writers(), {writer for file in list_files() for writer in file.writers}
    assert sorted(found - in_table - others) == [], "Add a row to the table, or say in other_files.toml why not."
    assert sorted(others - found) == [], "Remove these from other_files.toml."


@pytest.mark.parametrize(
    ("statement", "is_writer"),
    [
        ("replace_file(path, b'')", True),
        ("await to_thread.run_sync(records.write, path, b'')", True),
        ("path.write_text('')", True),
        ("path.open('ab')", True),
        ("open(path, mode='w')", True),
        ("os.open(path, os.O_CREAT)", True),
        ("path.open('rb')", False),
        ("self.records.write(group)", False),
    ],
)
def test_search_recognizes_writers(statement: str, is_writer: bool) -> None:
    assert list(find_writers(f"async def save():\n    {statement}")) == ["save"] * is_writer
