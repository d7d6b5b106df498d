"""Fail any test in which product code makes a blocking call on an event loop.

The check is process-wide, so it also covers other test directories that run in the same process as the unit tests.
"""

from __future__ import annotations

from tests.support import blocking


def pytest_configure() -> None:
    blocking.forbid()
