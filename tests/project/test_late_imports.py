"""Check that long-running processes have no import in a function, because an upgrade may replace their files.

tests/integration/node/test_process_imports.py covers the kinds that the agent loads from its snapshot of the source.
"""

import ast
import re
import sys
from pathlib import Path

from tests import ROOT

PACKAGE = ROOT / "hasys"
LONG_RUNNING_PACKAGES = (
    "api",
    "config",
    "conversion",
    "guard",
    "lease",
    "linux",
    "model",
    "monitors",
    "placement",
    "portable",
    "reconciler",
    "resources",
    "store",
    "util",
)
STARTUP_IMPORTERS = {
    "__main__.py": "it chooses the entry point before any process runs",
}


def _lazy_imports(source: Path) -> set[str]:
    """Return the modules outside the standard library that are imported inside the functions of ``source``."""
    text = source.read_text("utf-8")
    if not re.search(r"^ +(import|from \S+ import) ", text, re.M):
        return set()
    tree = ast.parse(text)
    functions = [node for node in ast.walk(tree) if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef)]
    modules = set()
    for node in (inner for function in functions for inner in ast.walk(function)):
        if isinstance(node, ast.Import):
            modules |= {alias.name for alias in node.names}
        elif isinstance(node, ast.ImportFrom):
            modules.add(node.module or "")
    return {name for name in modules if name.partition(".")[0] not in sys.stdlib_module_names}


def test_store_guard_and_agent_have_no_lazy_imports() -> None:
    assert all((PACKAGE / package).is_dir() for package in LONG_RUNNING_PACKAGES)
    sources = [
        *PACKAGE.glob("*.py"),
        *PACKAGE.glob("features/*/agent.py"),
        *PACKAGE.glob("features/*/agent/**/*.py"),
        *(source for package in LONG_RUNNING_PACKAGES for source in (PACKAGE / package).rglob("*.py")),
    ]
    lazy_imports = {
        str(source.relative_to(PACKAGE)): modules for source in sources if (modules := _lazy_imports(source))
    }
    assert set(lazy_imports) == set(STARTUP_IMPORTERS), lazy_imports
