"""Check that the source has no deep class hierarchies."""

import ast

from tests import ROOT

SOURCES = {
    str(file.relative_to(ROOT)): file.read_text("utf-8")
    for top in ("hasys", "witness")
    for file in (ROOT / top).rglob("*.py")
    if "_pb2" not in file.name
}


def test_only_errors_inherit_more_than_one_level_of_project_classes() -> None:
    bases = {name: direct_bases for file, text in SOURCES.items() for name, direct_bases in _bases(file, text).items()}

    def ancestors(name: str) -> list[str]:
        return max(([base, *ancestors(base)] for base in bases.get(name, ()) if base in bases), key=len, default=[])

    deep_classes = {name: chain for name in bases if len(chain := ancestors(name)) > 1}
    assert {name: chain for name, chain in deep_classes.items() if chain[-1] != "hasys.model.errors.HasysError"} == {}


def _bases(file: str, text: str) -> dict[str, list[str]]:
    """Return the base classes of each class in a module. All names are fully qualified."""
    module, body = file.removesuffix(".py").removesuffix("/__init__").replace("/", "."), ast.parse(text).body
    imports = (node for node in body if isinstance(node, ast.ImportFrom))
    imported = {alias.asname or alias.name: f"{node.module}.{alias.name}" for node in imports for alias in node.names}

    def qualified_name(base: ast.expr) -> str:
        first, dot, rest = ast.unparse(base).partition("[")[0].partition(".")
        return imported.get(first, f"{module}.{first}") + dot + rest

    return {
        f"{module}.{node.name}": [*map(qualified_name, node.bases)] for node in body if isinstance(node, ast.ClassDef)
    }
