"""Settings of every test: random examples are the same in every run until the test changes (``HYPOTHESIS=new`` draws
others), and judged by what they show, never by how long the machine took."""

from __future__ import annotations

import gc
import os

import pytest
from hypothesis import HealthCheck, settings

from tests import loops

pytest_plugins = ["tests.skips", "tests.smoke"]

settings.register_profile(
    "any-machine",
    deadline=None,
    derandomize=os.environ.get("HYPOTHESIS") != "new",
    suppress_health_check=[HealthCheck.too_slow],
)
settings.load_profile("any-machine")
# Tests fork beside gRPC, as no process of hasys does. Its threads would start again in the child, and end that.
os.environ["GRPC_ENABLE_FORK_SUPPORT"] = "0"
loops.install()
gc.disable()  # until everything is collected: thousands of tests, and no garbage among them


def pytest_collection_finish() -> None:
    """They stay until the end, so that no search for garbage needs to look at them."""
    gc.freeze()
    gc.set_threshold(10_000, 20, 50)
    gc.enable()


@pytest.fixture
def anyio_backend() -> str:
    """As hasys runs. Folders whose time is virtual say otherwise."""
    return "asyncio"
