"""Run tests of code that needs asyncio in virtual time. They must do no real I/O."""

from typing import Any

import pytest

from tests.support.cli.virtual_time import VirtualLoop

__all__ = ["anyio_backend"]


@pytest.fixture
def anyio_backend() -> tuple[str, dict[str, Any]]:
    return "asyncio", {"loop_factory": VirtualLoop}
