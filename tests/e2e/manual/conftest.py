"""Fixtures for the tests that follow the pages of the manual.

A test names its page with ``@pytest.mark.page("guides/backup.md")``, followed by headings if it takes only the steps
below those. It fails unless it takes all of these steps. tests/project/test_manual_coverage.py checks that every step
of the guides belongs to a test.
"""

import os
import platform
import subprocess
from collections.abc import Generator, Iterator
from pathlib import Path

import pytest

from tests import ROOT
from tests.e2e.manual.images import Images
from tests.e2e.manual.reader import Reader
from tests.e2e.manual.servers import Servers
from tests.support.lab.environment import lab_or_skip
from tools.packages.deb import ARCHITECTURES

TIMEOUT_SECONDS = 1200


def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    for item in items:
        if item.path.parent == Path(__file__).parent:
            item.add_marker(pytest.mark.timeout(TIMEOUT_SECONDS))


@pytest.hookimpl(wrapper=True)
def pytest_pyfunc_call(pyfuncitem: pytest.Function) -> Generator[None, object, object]:
    """Check that a test has finished its page, and print the state of the machines if it fails."""
    reader = pyfuncitem.funcargs.get("page") or pyfuncitem.funcargs.get("pages")
    servers = pyfuncitem.funcargs.get("servers")
    try:
        result = yield
        if isinstance(reader, Reader):
            reader.assert_finished()
    except Exception:
        if isinstance(servers, Servers):
            print(servers.diagnostics())
        raise
    return result


@pytest.fixture(scope="session")
def images(tmp_path_factory: pytest.TempPathFactory) -> Images:
    """Return images with the newest .deb in dist/. ``HASYS_CHECKOUT=1`` replaces its code with this checkout's."""
    directory = Path(os.environ.get("HASYS_PACKAGES", ROOT / "dist"))
    packages = sorted(
        directory.glob(f"hasys_*_{ARCHITECTURES[platform.machine()]}.deb"), key=lambda path: path.stat().st_mtime
    )
    if not packages:
        pytest.skip(f"no package in {directory}: make packages")
    return Images(packages[-1], tmp_path_factory.mktemp("checkout") if os.environ.get("HASYS_CHECKOUT") else None)


@pytest.fixture
def servers(images: Images) -> Iterator[Servers]:
    """Yield a lab in which no machine has been booted yet."""
    with lab_or_skip() as lab:
        yield Servers(lab, images)


@pytest.fixture
def page(request: pytest.FixtureRequest, servers: Servers) -> Reader:
    """Return a reader of the page that the test's marker names."""
    name, *headings = request.node.get_closest_marker("page").args
    return Reader(servers, name, headings)


@pytest.fixture
def pages(request: pytest.FixtureRequest, servers: Servers) -> Reader:
    """Return one reader for a task that spans several pages. It takes the test's markers from top to bottom."""
    markers = reversed(list(request.node.iter_markers("page")))
    first, *others = (Reader(servers, marker.args[0], marker.args[1:]) for marker in markers)
    first.remaining += [step for reader in others for step in reader.remaining]
    return first


@pytest.fixture
def share(tmp_path: Path) -> Iterator[str]:
    """Yield a device that stands in for the NFS share. The machines have one kernel, so all can mount it at once."""
    image = tmp_path / "share.img"
    subprocess.run(["mkfs.ext4", "-q", str(image), "500M"], check=True, capture_output=True)
    device = subprocess.check_output(["losetup", "--find", "--show", str(image)], text=True).strip()
    yield device
    subprocess.run(["losetup", "--detach", device], check=True)
