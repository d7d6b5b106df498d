"""Fixtures that share three PostgreSQL servers among the tests of this package.

Each test starts with a primary, its synchronous standby and a third, asynchronous standby.
"""

from collections.abc import AsyncIterator

import pytest

from tests.integration.postgresql.kernel.environment import SKIP_REASON, Environment, create_environment


@pytest.fixture(scope="package")
def anyio_backend() -> str:
    return "asyncio"


@pytest.fixture(scope="package")
async def shared_env(anyio_backend: str) -> AsyncIterator[Environment]:
    if SKIP_REASON:
        pytest.skip(SKIP_REASON)
    async with create_environment() as created:
        yield created


@pytest.fixture
async def env(shared_env: Environment) -> Environment:
    """Return the shared environment, reset to a primary with two standbys and an empty table."""
    await shared_env.settle()
    return shared_env
