"""Test the online help in a browser. The manager runs on loopback, without a cluster."""

import gzip
import json
import os
import re
import shutil
import subprocess
import sys
import unicodedata
from collections.abc import Iterator
from pathlib import Path
from urllib.parse import unquote, urlsplit

import pytest
from playwright.sync_api import Browser, BrowserContext, Page, Route, expect

from hasys.cli.commands.docs import read_sections
from hasys.cli.manual.search import Index
from tests import ROOT
from tests.e2e.browser.conftest import UI_TIMEOUT_MS
from tests.support.manual_questions import QUESTIONS
from tests.support.ports import free_port

HELP_DIR = ROOT / "hasys/manager/help"


@pytest.fixture(scope="module")
def url(tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    """Start a manager and yield the link that creates its first administrator."""
    address, data = f"127.0.0.1:{free_port()}", tmp_path_factory.mktemp("help") / "data"
    command = [sys.executable, "-m", "hasys", "manager", "run", "--listen", address, "--data", str(data)]
    environment = {**os.environ, "PYTHONUNBUFFERED": "1"}
    with subprocess.Popen(command, cwd=ROOT, env=environment, stdout=subprocess.PIPE, text=True) as manager:
        try:
            assert manager.stdout is not None
            path = next(match[0] for line in manager.stdout if (match := re.search(r"/enter#\S+", line)))
            yield f"https://{address}{path}"
        finally:
            manager.terminate()


@pytest.fixture
def help_url(url: str) -> str:
    return f"{url.partition('/enter')[0]}/help"


@pytest.fixture
def page(context: BrowserContext, external_requests: list[str]) -> Iterator[Page]:
    """Yield a blank page. The test fails if the help breaks the policy, misses a file or contacts another host."""
    expect.set_options(timeout=UI_TIMEOUT_MS)
    errors: list[str] = []
    context.on("weberror", lambda error: errors.append(str(error.error)))
    context.on("console", lambda line: errors.append(line.text) if "Content Security Policy" in line.text else None)
    context.on("response", lambda reply: errors.append(reply.url) if reply.status == 404 else None)
    yield context.new_page()
    assert (errors, external_requests) == ([], [])


def read_page(name: str) -> str:
    return gzip.decompress((HELP_DIR / f"{name}.gz").read_bytes()).decode()


def test_search_finds_english_and_korean_words(page: Page, help_url: str) -> None:
    page.goto(help_url)
    search = page.get_by_role("textbox", name="Search")
    for words, expected in {
        "RPO": "concepts/guarantees",
        "uninstall": "guides/install",
        "재해 복구": "ko/disaster-recovery",
        "수동 절체": "ko/daily-operation",
    }.items():
        search.clear()
        search.press_sequentially(words)
        search.press("End")  # The theme searches on a key event, and Playwright sends none for Hangul.
        among_first_five = f".md-search-result__item:nth-child(-n+5) > a[href*='/help/{expected}.html']"
        expect(page.locator(among_first_five).first).to_be_visible()


def enter_query(page: Page, words: str) -> None:
    search = page.get_by_role("textbox", name="Search")
    search.clear()
    search.press("End")
    expect(page.locator(".md-search-result__item")).to_have_count(0)
    search.fill(words)
    search.press("End")


def assert_found(page: Page, words: str, expected: str) -> None:
    """Search for ``words``, and check that one of the first three results is the page ``expected``."""
    enter_query(page, words)
    among_first_three = f".md-search-result__item:nth-child(-n+3) > a[href*='/{expected}.html']"
    expect(page.locator(among_first_three).first, words).to_be_visible()


def test_search_finds_pasted_text_and_prefers_pages_for_administrators(page: Page, help_url: str) -> None:
    page.goto(help_url)
    for words, expected in {
        "--accept-loss": "reference/commands",
        "node.yaml": "reference/settings",
        "split-brain": "guides/split-brain",
        "asynchronous": "advanced/postgresql-replication",
        "STONITH": "guides/platforms",
        "과반수": "ko/service-down",  # The heading has a particle after the word.
        unicodedata.normalize("NFD", "수동 절체"): "ko/daily-operation",
    }.items():
        assert_found(page, words, expected)


@pytest.mark.parametrize("korean", [False, True])
def test_browser_and_terminal_give_the_same_first_result(page: Page, help_url: str, korean: bool) -> None:
    index = Index(read_sections(), korean=korean)
    page.goto(help_url)
    for query in (question.korean if korean else question.english for question in QUESTIONS):
        best = index.search(query)[0]
        enter_query(page, query)
        # The theme shows a page's title, followed by the sections that rank higher than the page's introduction.
        link = page.locator(".md-search-result__item:first-child > a").nth(int(best.heading != best.page_title))
        expect(link.locator("h1, h2"), query).to_have_text(best.heading)
        assert unquote(urlsplit(link.get_attribute("href") or "").path) == f"/help/{best.page}.html"
        if best.heading == best.page_title:
            expect(page.locator(".md-search-result__item:first-child > a"), query).to_have_count(1)


def test_search_works_below_the_prefix_of_a_reverse_proxy(page: Page, help_url: str) -> None:
    def forward(route: Route) -> None:
        assert "/ops/" in route.request.url
        upstream = route.request.url.replace("/ops/", "/", 1)
        route.fulfill(response=route.fetch(url=upstream, headers={"X-Forwarded-Prefix": "/ops"}))

    page.context.route("**/*", forward)
    page.goto(help_url.replace("/help", "/ops/help/guides/platforms.html"))
    assert_found(page, "uninstall", "ops/help/guides/install")


def test_search_works_in_a_copy_of_the_site_without_a_web_server(browser: Browser, tmp_path: Path) -> None:
    site = shutil.copytree(ROOT / "out/site", tmp_path / "hasys 안내서")
    expect.set_options(timeout=UI_TIMEOUT_MS)
    with browser.new_context(offline=True, viewport={"width": 1440, "height": 900}) as context:
        page = context.new_page()
        page.goto((site / "guides/platforms.html").as_uri())
        assert_found(page, "--accept-loss", "reference/commands")


def test_copy_button_copies_commands_without_prompt(page: Page, help_url: str) -> None:
    page.context.grant_permissions(["clipboard-read"])
    page.goto(f"{help_url}/guides/web-manager.html")
    page.locator(".highlight", has_text="n1# hasys manager list").get_by_title("Copy to clipboard").click()
    assert page.evaluate("navigator.clipboard.readText()") == "hasys manager list"


def test_dark_mode_follows_the_browser_and_the_choice_is_remembered(page: Page, help_url: str) -> None:
    page.emulate_media(color_scheme="dark")
    page.goto(help_url)
    expect(page.locator("body")).to_have_attribute("data-md-color-scheme", "slate")
    page.get_by_title("Switch to light mode").click()
    page.goto(f"{help_url}/guides/how-it-works.html")
    expect(page.locator("body")).to_have_attribute("data-md-color-scheme", "default")


def test_help_links_of_the_manager_follow_its_page_and_language(page: Page, url: str, help_url: str) -> None:
    page.goto(url)
    page.get_by_label("Username").fill("kim")
    for password in (page.get_by_label(re.compile("^Password")), page.get_by_label("Confirm password")):
        password.fill("correct horse battery staple")
    page.get_by_role("button", name="Set password").click()
    expect(page.get_by_role("link", name="Help", exact=True)).to_have_attribute("href", "/help/index.html")
    page.get_by_role("link", name="Users").click()
    link = page.get_by_role("link", name="Help for this page")
    expect(link).to_have_attribute("href", "/help/guides/users.html#grant-change-or-revoke-a-role")

    page.get_by_role("button", name="한국어").click()
    expect(page.get_by_role("link", name="도움말", exact=True)).to_have_attribute("href", "/help/ko/index.html")
    with page.context.expect_page() as opened:
        page.get_by_role("link", name="이 화면의 도움말").click()
    manual = opened.value
    manual.wait_for_load_state()
    expect(manual.locator("html")).to_have_attribute("lang", "ko")
    expect(manual.locator("h2:target")).to_contain_text("역할 부여, 변경, 회수하기")
    manual.goto(manual.url.replace("users.html", "web-manager.html"))
    widths = manual.locator("article img").evaluate_all("images => images.map(image => image.naturalWidth)")
    assert widths
    assert all(widths)


def test_every_help_topic_of_the_manager_exists() -> None:
    topics = json.loads((ROOT / "web/src/state/helpTopics.json").read_text("utf-8"))
    links = [link.partition("#") for topic in topics.values() for link in topic.values()]
    assert [name + anchor for name, _, anchor in links if f'id="{anchor}' not in read_page(name)] == []


def test_no_page_has_an_inline_script_or_loads_from_another_host() -> None:
    """The browser tests open only a few pages. A link that the reader must click may lead to another host."""
    names = [str(path.relative_to(HELP_DIR).with_suffix("")) for path in HELP_DIR.rglob("*.html.gz")]
    assert len(names) > 100
    forbidden = re.compile(r'<script>|<(?!a )\w+ [^>]*\b(?:src|href)="(?:\w+:)?//')
    assert [name for name in names if forbidden.search(read_page(name))] == []
