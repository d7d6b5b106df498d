"""Use the fixtures and hooks of the lab."""

import pytest

from tests.support.lab.fixtures import *  # noqa: F403


@pytest.fixture
def anyio_backend() -> str:
    """Use real time, unlike the parent directory."""
    return "asyncio"
