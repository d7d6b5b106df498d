from pathlib import Path

import pytest

from tests.e2e.manual.conftest import images

__all__ = ["images"]

TIMEOUT_SECONDS = 3600
"""The first run of a test also installs its application."""


def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    for item in items:
        if item.path.parent == Path(__file__).parent:
            item.add_marker(pytest.mark.timeout(TIMEOUT_SECONDS))
