"""Fixtures for the browser tests: a browser, and one shared pair with the manager of ``hasys demo --manager``."""

import shutil
from collections.abc import Iterator

import pytest
from playwright.sync_api import Browser, BrowserContext, Page, expect, sync_playwright

from tests import ROOT
from tests.e2e.browser.demo_groups import PORT, VIP, start_demo_groups
from tests.e2e.browser.demo_manager import run_manager
from tests.e2e.browser.rights import log_in_as, set_ceiling
from tests.support.lab.environment import lab_or_skip
from tests.support.lab.instrumented import Cluster
from tests.support.lab.pair import start_pair

__all__ = ["log_in_as", "set_ceiling"]

INDEX_HTML = ROOT / "hasys/manager/page/index.html"
UI_TIMEOUT_MS = 20_000
"""The time within which an element must appear. It allows for a busy machine."""


@pytest.fixture(scope="session")
def browser() -> Iterator[Browser]:
    # The same engine as Chromium, without the cost of drawing windows.
    program = shutil.which("chromium-headless-shell")
    if program is None or not INDEX_HTML.exists():
        pytest.skip("needs Debian's chromium-headless-shell, and the page: make web")
    with sync_playwright() as playwright:
        browser = playwright.chromium.launch(executable_path=program)
        yield browser
        browser.close()


@pytest.fixture(scope="session")
def cluster() -> Iterator[Cluster]:
    """Yield the README's pair. A module that needs a witness imports the fixtures of ``with_witness``."""
    with lab_or_skip() as lab:
        demo = start_pair(lab)
        start_demo_groups(demo)
        yield demo


@pytest.fixture(scope="session")
def url(cluster: Cluster) -> Iterator[str]:
    """Start the manager and yield its login link."""
    with run_manager(cluster, VIP, PORT) as link:
        yield link


@pytest.fixture
def external_requests() -> list[str]:
    """Return the list that collects the URLs that pages request from other hosts."""
    return []


@pytest.fixture
def context(
    browser: Browser, url: str, external_requests: list[str], request: pytest.FixtureRequest
) -> Iterator[BrowserContext]:
    """Yield a browser context in the test's ``language`` that records requests to other hosts."""
    case = getattr(request.node, "callspec", None)
    korean = case is not None and case.params.get("language") == "ko"
    origin = url.partition("/enter")[0]
    context = browser.new_context(
        ignore_https_errors=True,
        locale="ko-KR" if korean else "en-US",
        viewport={"width": 1440, "height": 900},
        reduced_motion="reduce",  # Without a GPU, every animation frame costs CPU time.
    )
    context.set_default_timeout(UI_TIMEOUT_MS)
    context.on(
        "request",
        lambda outgoing: (
            None if outgoing.url.startswith((origin, "data:", "blob:")) else external_requests.append(outgoing.url)
        ),
    )
    yield context
    context.close()


@pytest.fixture
def page(context: BrowserContext, url: str) -> Page:
    """Return a page that is logged in and shows the live overview."""
    expect.set_options(timeout=UI_TIMEOUT_MS)
    page = context.new_page()
    page.goto(url)
    expect(page.get_by_role("table").get_by_text("web", exact=True)).to_be_visible()
    return page
