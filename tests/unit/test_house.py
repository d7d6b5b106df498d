"""The source has no deep class hierarchies."""

from __future__ import annotations

import ast
from pathlib import Path

ROOT = Path(__file__).parents[2]
SOURCES = {
    str(file.relative_to(ROOT)): file.read_text("utf-8")
    for top in ("hasys", "witness")
    for file in (ROOT / top).rglob("*.py")
    if "_pb2" not in file.name
}


def test_no_class_but_an_error_inherits_more_than_one_level_of_ours() -> None:
    bases = {name: found for file, text in SOURCES.items() for name, found in _bases(file, text).items()}

    def ancestors(name: str) -> list[str]:
        return max(([base, *ancestors(base)] for base in bases.get(name, ()) if base in bases), key=len, default=[])

    towers = {name: above for name in bases if len(above := ancestors(name)) > 1}
    assert {name: above for name, above in towers.items() if above[-1] != "hasys.model.errors.HasysError"} == {}


def _bases(file: str, text: str) -> dict[str, list[str]]:
    """Of each class of a module, by whole names."""
    module, body = file.removesuffix(".py").removesuffix("/__init__").replace("/", "."), ast.parse(text).body
    imports = (node for node in body if isinstance(node, ast.ImportFrom))
    whole = {one.asname or one.name: f"{node.module}.{one.name}" for node in imports for one in node.names}

    def named(base: ast.expr) -> str:
        first, dot, rest = ast.unparse(base).partition("[")[0].partition(".")
        return whole.get(first, f"{module}.{first}") + dot + rest

    return {f"{module}.{node.name}": [*map(named, node.bases)] for node in body if isinstance(node, ast.ClassDef)}
