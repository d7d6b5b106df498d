"""Check that the event catalog contains exactly the reasons that the code can record."""

import ast
from collections.abc import Collection, Iterator
from pathlib import Path

import pytest

import hasys
from hasys.model import event_catalog
from hasys.model.event_catalog import CATALOG

PACKAGE = Path(hasys.__file__).parent
REASON_ARGUMENT_INDEX = {
    "add_group_event": 1, "add_node_event": 1, "add_deleted_event": 9, "cluster_event": 0, "record_event": 0,
    "format_message": 0, "get_reason": 0,
}  # fmt: skip
"""The functions that take an event reason, each with the position of that argument."""
CLIENT_PACKAGES = ("cli", "node", "workflows")
CLIENT_PARTS = ("commands", "status", "checks", "steps", "workflow")
"""The packages, and the parts of features, in which the name of a reason is no evidence that the event is recorded."""


def parsed_sources(words: Collection[str]) -> Iterator[tuple[Path, ast.Module]]:
    """Yield the source files that contain one of the words."""
    for path in sorted(PACKAGE.rglob("*.py")):
        if "v1" not in path.relative_to(PACKAGE).parts and path.name != "event_catalog.py":
            text = path.read_text("utf-8")
            if any(word in text for word in words):
                yield path, ast.parse(text)


def is_client(path: Path) -> bool:
    package, *rest = path.relative_to(PACKAGE).with_suffix("").parts
    part = {"features": rest[1:2], "manager": rest[:1]}.get(package, [])
    return package in CLIENT_PACKAGES or any(name in CLIENT_PARTS for name in part)


def string_constants(node: ast.AST) -> set[str]:
    return {n.value for n in ast.walk(node) if isinstance(n, ast.Constant) and isinstance(n.value, str)}


def is_reason(text: str) -> bool:
    return text.isalpha() and text[:1].isupper() and not text.isupper()


def reasons_in_call(call: ast.Call, tables: dict[str, set[str]]) -> set[str]:
    """Return the reasons that ``call`` can record, as far as static analysis shows.

    The argument may be a constant, a conditional expression, or a lookup in one of ``tables``.
    """
    function = call.func
    name = function.attr if isinstance(function, ast.Attribute) else getattr(function, "id", "")
    index = REASON_ARGUMENT_INDEX.get(name)
    if index is None or len(call.args) <= index:
        return set()
    argument = call.args[index]
    if isinstance(argument, ast.Constant | ast.IfExp):
        parts = [argument] if isinstance(argument, ast.Constant) else [argument.body, argument.orelse]
        return {c for part in parts for c in string_constants(part) if is_reason(c)}
    if isinstance(argument, ast.Subscript) and isinstance(argument.value, ast.Name):
        return tables.get(argument.value.id, set())
    return set()


def test_every_recorded_reason_is_declared() -> None:
    recorded = {}
    for path, tree in parsed_sources([f"{name}(" for name in REASON_ARGUMENT_INDEX]):
        tables = {
            target.id: {c for value in node.value.values for c in string_constants(value)}
            for node in ast.walk(tree)
            if isinstance(node, ast.Assign) and isinstance(node.value, ast.Dict)
            for target in node.targets
            if isinstance(target, ast.Name)
        }
        for node in ast.walk(tree):
            if isinstance(node, ast.Call):
                recorded.update(dict.fromkeys(reasons_in_call(node, tables), f"{path.name}:{node.lineno}"))
    assert len(recorded) > 30, "the search finds the calls"
    assert {name: location for name, location in recorded.items() if name not in CATALOG} == {}


def test_every_declared_reason_is_recorded() -> None:
    sources = parsed_sources([f'"{name}"' for name in CATALOG])
    trees = [tree for path, tree in sources if not is_client(path)]
    literals = {c for tree in trees for c in string_constants(tree)}
    assert [name for name in CATALOG if name not in literals] == []


def test_undeclared_reason_raises_error_that_names_catalog_module() -> None:
    with pytest.raises(KeyError, match=r"hasys/model/event_catalog\.py"):
        event_catalog.format_message("Surprise")


def test_every_reason_has_meaning_and_action() -> None:
    assert len(CATALOG) == len(event_catalog._REASONS), "no reason twice"
    actions = {name: reason.advice or reason.no_advice for name, reason in CATALOG.items()}
    assert [name for name in CATALOG if not (CATALOG[name].meaning.endswith(".") and actions[name].endswith("."))] == []
    abnormal = [name for name, reason in CATALOG.items() if reason.severity is not event_catalog.Severity.NORMAL]
    assert {name for name in abnormal if actions[name] == "Nothing."} == {"OathEnded"}
