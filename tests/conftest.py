"""Settings that apply to every test.

Hypothesis generates the same examples in every run until the test changes; ``HYPOTHESIS=new`` draws different ones. An
example never fails because the machine was slow.
"""

import gc
import os
from collections.abc import Callable
from pathlib import Path

import pytest
from hypothesis import HealthCheck, settings

pytest.register_assert_rewrite("tests.support")  # It must precede the first import from that package.

from hasys.linux import virtual_platform  # noqa: E402
from tests.support import blocking, loops  # noqa: E402
from tests.support.dependencies import needs_lab  # noqa: E402
from tests.support.waiting import InstantClock  # noqa: E402
from tests.support.worker_threads import retire_worker_threads  # noqa: E402

pytest_plugins = ["tests.results", "tests.sample", "tests.skips", "tests.smoke"]

settings.register_profile(
    "any-machine",
    deadline=None,
    derandomize=os.environ.get("HYPOTHESIS") != "new",
    suppress_health_check=[HealthCheck.too_slow],
)
settings.load_profile("any-machine")
# Unlike the hasys processes, tests fork while gRPC is running. With fork support, the gRPC threads would restart in the
# child and terminate it.
os.environ["GRPC_ENABLE_FORK_SUPPORT"] = "0"
virtual_platform.FIRMWARE = Path(os.devnull)  # No result may depend on whether the host is a virtual machine.
loops.install()
gc.disable()  # Collection creates thousands of tests and no garbage.


def pytest_collection_finish() -> None:
    """Freeze the collected tests, which live until the end, so that the garbage collector never scans them."""
    gc.freeze()
    gc.set_threshold(10_000, 20, 50)
    gc.enable()


def pytest_runtest_setup(item: pytest.Item) -> None:
    """Fail any test in which product code makes a blocking call on an event loop.

    The check is process-wide, and the lab's tests block on purpose. ``make deep`` therefore runs them first.
    """
    if not needs_lab(item.nodeid):
        blocking.forbid()


@pytest.fixture
def anyio_backend() -> str:
    """Use asyncio, as hasys does. Directories that run in virtual time override this fixture."""
    return "asyncio"


@pytest.fixture
def instant_waits(monkeypatch: pytest.MonkeyPatch) -> InstantClock:
    """Let the waits of ``hasys.util.waiting`` make all their attempts without pausing. Use it only against fakes."""
    monkeypatch.setattr("hasys.util.waiting.clock", clock := InstantClock())
    return clock


@pytest.fixture
def set_firmware(
    tmp_path_factory: pytest.TempPathFactory, monkeypatch: pytest.MonkeyPatch
) -> Callable[[str, str], None]:
    """Return a function that sets the vendor and the product that this process finds in the machine's firmware."""
    monkeypatch.setattr(virtual_platform, "FIRMWARE", directory := tmp_path_factory.mktemp("firmware"))

    def write(vendor: str, product: str) -> None:
        (directory / "sys_vendor").write_text(f"{vendor}\n")
        (directory / "product_name").write_text(f"{product}\n")

    return write


def pytest_runtest_logfinish() -> None:
    retire_worker_threads()
