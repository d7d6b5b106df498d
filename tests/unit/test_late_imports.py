"""Processes that outlive an upgrade import nothing later: the files of the version that they are may be replaced."""

from __future__ import annotations

import ast
import sys
from pathlib import Path

ROOT = Path(__file__).parents[2] / "hasys"
LONG_LIVED = (
    "api",
    "config",
    "disks",
    "guard",
    "lease",
    "model",
    "monitors",
    "placement",
    "reconciler",
    "resources",
    "store",
)
AT_THE_START = {
    "__main__.py": "it chooses the entry point before any process runs",
    "resources/ipvs.py": "pyroute2 is there since the agent has read its interfaces",
    "resources/links.py": "the agent reads its interfaces before anything else",
}


def _late(source: Path) -> set[str]:
    """Modules outside of the standard library that a function of the module imports when it is called."""
    tree = ast.parse(source.read_text("utf-8"))
    functions = [node for node in ast.walk(tree) if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef)]
    found = set()
    for node in (inner for function in functions for inner in ast.walk(function)):
        if isinstance(node, ast.Import):
            found |= {alias.name for alias in node.names}
        elif isinstance(node, ast.ImportFrom):
            found.add(node.module or "")
    return {name for name in found if name.partition(".")[0] not in sys.stdlib_module_names}


def test_no_store_guard_or_agent_imports_a_module_while_it_runs() -> None:
    sources = [*ROOT.glob("*.py"), *(source for folder in LONG_LIVED for source in (ROOT / folder).rglob("*.py"))]
    late = {str(source.relative_to(ROOT)): found for source in sources if (found := _late(source))}
    assert set(late) == set(AT_THE_START), late
