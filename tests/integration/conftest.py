"""Fail any test in which product code makes a blocking call on an event loop, as tests/unit does.

The check is process-wide. The ``kernel`` directories do not enable it, because they share a process with the lab.
"""

from __future__ import annotations

import pytest

from tests.support import blocking


def pytest_runtest_setup(item: pytest.Item) -> None:
    # Not during the collection: 'make deep' collects both kinds of test, and runs the kernel tests first.
    if "/kernel/" not in item.nodeid:
        blocking.forbid()
