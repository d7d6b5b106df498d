"""Extract user-facing messages from the hasys source. An interpolated value appears as its name in braces."""

from __future__ import annotations

import ast
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import NamedTuple

import hasys
from hasys.model import compat

ROOT = Path(hasys.__file__).parent
ERROR_CALLABLES = frozenset({
    "Refused", "ConfigRefused", "NotFound", "Conflict", "Unavailable", "NoMajority", "Unreached", "Unknown", "TimedOut",
    "UsageError", "BadParameter", "ClickException", "Invalid", "InvalidTiming", "ResolutionError", "fail",
})  # fmt: skip
"""The exceptions and functions that end a command with a line on stderr."""


class SourceMessage(NamedTuple):
    """A message and its location in the source."""

    location: str
    text: str


def find_messages(*paths: str, exclude: Sequence[str] = ()) -> Iterator[SourceMessage]:
    """Yield every multi-word string in the functions under ``paths``, except strings meant for developers."""
    for file in _source_files(paths, exclude):
        tree = ast.parse(file.read_text())
        developer_nodes = {id(part) for node in ast.walk(tree) if _is_for_developers(node) for part in ast.walk(node)}
        functions = [node for node in ast.walk(tree) if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef)]
        for node in {id(node): node for function in functions for node in _outermost_strings(function)}.values():
            if id(node) not in developer_nodes and " " in (text := _render(node)).strip():
                yield SourceMessage(f"{file.relative_to(ROOT)}:{node.lineno}", text)


def find_error_messages(*paths: str, exclude: Sequence[str] = ()) -> Iterator[SourceMessage]:
    """Yield the messages of the errors that are raised under ``paths``."""
    for file in _source_files(paths, exclude):
        for node in ast.walk(ast.parse(file.read_text())):
            if isinstance(node, ast.Call) and _last_name(node.func) in ERROR_CALLABLES and node.args:
                for text in _variants(node.args[0]):
                    yield SourceMessage(f"{file.relative_to(ROOT)}:{node.lineno}", text)


def _source_files(paths: Sequence[str], exclude: Sequence[str]) -> Iterator[Path]:
    """Yield the Python files under ``paths``. Skip those under ``exclude``, unless ``paths`` names the file itself."""
    for path in paths:
        if not (ROOT / path).is_dir():
            yield ROOT / path
            continue
        for file in sorted((ROOT / path).rglob("*.py")):
            if not any(file.is_relative_to(ROOT / excluded) for excluded in exclude):
                yield file


def _outermost_strings(tree: ast.AST) -> Iterator[ast.expr]:
    """Yield the string literals that are not part of an f-string, and the f-strings themselves."""
    for node in ast.iter_child_nodes(tree):
        is_text = isinstance(node, ast.Constant) and isinstance(node.value, str)
        if is_text or isinstance(node, ast.JoinedStr) or _is_compat_format(node):
            assert isinstance(node, ast.expr)
            yield node
        else:
            yield from _outermost_strings(node)


def _is_compat_format(node: ast.AST) -> bool:
    return isinstance(node, ast.Call) and ast.unparse(node.func).startswith("compat.format_")


def _is_for_developers(node: ast.AST) -> bool:
    """Return whether the node is a docstring, an assertion, a log call, option help or a programming error."""
    if isinstance(node, ast.Expr):
        return isinstance(node.value, ast.Constant) or (
            isinstance(node.value, ast.Call)
            and _last_name(node.value.func) in ("info", "warning", "error", "exception", "debug")
        )
    if isinstance(node, ast.keyword):
        return node.arg in ("help", "short_help")
    return isinstance(node, ast.Assert) or (
        isinstance(node, ast.Raise)
        and isinstance(node.exc, ast.Call)
        and _last_name(node.exc.func) not in ERROR_CALLABLES
    )


def _variants(node: ast.expr) -> list[str]:
    if isinstance(node, ast.IfExp):
        return [*_variants(node.body), *_variants(node.orelse)]
    text = _render(node)
    return [text] if " " in text else []


def _render(node: ast.expr) -> str:
    if isinstance(node, ast.Constant):
        return node.value if isinstance(node.value, str) else ""
    if isinstance(node, ast.JoinedStr):
        return "".join(map(_render, node.values))
    if isinstance(node, ast.Call) and _is_compat_format(node):
        return str(getattr(compat, _last_name(node))(*(_render(arg) or f"{{{_last_name(arg)}}}" for arg in node.args)))
    if isinstance(node, ast.FormattedValue):
        name = _last_name(node.value)
        return getattr(compat, name) if ast.unparse(node.value) == f"compat.{name}" else f"{{{name}}}"
    if isinstance(node, ast.BinOp):
        return _render(node.left) + _render(node.right)
    return ""


def _last_name(node: ast.expr) -> str:
    """Return the last identifier of an expression."""
    if isinstance(node, ast.Attribute):
        return node.attr
    if isinstance(node, ast.Call):
        return _last_name(node.func)
    if isinstance(node, ast.Subscript):
        return _last_name(node.value)
    return node.id if isinstance(node, ast.Name) else "it"
