"""Check the rules for the layout of the tests."""

import ast
import re
from collections.abc import Iterator
from pathlib import Path

from tests import ROOT
from tests.support.makefile import pytest_runs

REUSED_SUITES = {
    ("tests/e2e/databases/test_manager_events.py", "tests.integration.manager.test_event_store"),
    ("tests/e2e/databases/test_notifications.py", "tests.integration.manager.notifications.test_dispatcher"),
}
"""The imports that share no helper. Each runs all tests of the imported module again, on PostgreSQL."""


def _imported_modules(path: Path) -> Iterator[str]:
    """Yield every dotted name that a file imports and that may be a module."""
    for node in ast.walk(ast.parse(path.read_text("utf-8"))):
        if isinstance(node, ast.Import):
            yield from (alias.name for alias in node.names)
        elif isinstance(node, ast.ImportFrom):
            yield from (f"{node.module}.{alias.name}" for alias in node.names)


def test_no_module_imports_test_module() -> None:
    """Shared code belongs in tests/support, or in a helper module beside the tests that use it."""
    imports = {
        (path.relative_to(ROOT).as_posix(), match[0])
        for directory in ("tests", "bench", "tools")
        for path in (ROOT / directory).rglob("*.py")
        if re.search(r"(?<!def )\btest_", path.read_text("utf-8"))  # Parsing the other files would only take time.
        for name in _imported_modules(path)
        if (match := re.match(r"tests(\.\w+)*?\.test_\w+", name))
    }
    assert imports == REUSED_SUITES


def test_every_cluster_directory_of_the_lab_uses_the_lab_fixtures() -> None:
    """Without them, nothing would check that a disk or program never has two holders."""
    (lab,) = pytest_runs("lab")
    conftests = [ROOT / path / "conftest.py" for path in lab.paths if path.startswith("tests/e2e/")]
    assert len(conftests) > 10
    assert [path for path in conftests if not path.exists() or "lab.fixtures import" not in path.read_text()] == []
