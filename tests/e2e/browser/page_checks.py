"""List the manager's pages, and find the faults in layout and translation that a rendered page can have."""

import os
import re
from collections.abc import Iterator, Mapping, Sequence
from itertools import product
from pathlib import Path

from playwright.sync_api import Page

from tests import ROOT

SCREENSHOT_DIR = os.environ.get("HASYS_SCREENSHOTS")
VIEWPORTS = {1440: 900, 390: 844}
_NAMESPACES = "|".join(path.stem for path in (ROOT / "web/src/i18n/en").glob("*.json"))
_RAW_KEY = re.compile(rf"^(?:{_NAMESPACES})\.\w+$|(?<![\w./-])(?:{_NAMESPACES})\.[a-z]+[A-Z_]\w*|\{{\{{\w+\}}\}}")
_COMMAND = re.compile(r"'[^']*'|`[^`]*`|‘[^’]*’|\b(?:hasys|systemctl|journalctl|apt) [ -~]*")
_THREE_WORDS = re.compile(r"(?<![\w./-])[A-Za-z]+ [a-z]+ [a-z]+(?![\w/-])")

_COLLECT_TEXTS = """() => {
  const texts = []
  // Code, manifests and the output of programs are not translated. Neither is a text that declares its language.
  const isVerbatim = (element) => element.closest('code, pre, kbd, samp, textarea, style, script, body [lang]')
  for (const element of document.body.querySelectorAll('*')) {
    if (isVerbatim(element) || !element.checkVisibility()) continue
    const own = [...element.childNodes].map((node) => (node.nodeType === Node.TEXT_NODE ? node.data : '|')).join('')
    texts.push(own, ...['title', 'aria-label', 'placeholder'].map((name) => element.getAttribute(name) ?? ''))
  }
  return [...new Set([document.title, ...texts].map((text) => text.replace(/^[|\\s]+|[|\\s]+$/g, '')))].filter(Boolean)
}"""
_MEASURE_OVERFLOW = """async () => {
  // Charts and tables adapt to a new width in the following frames.
  const overflow = () => document.documentElement.scrollWidth - document.documentElement.clientWidth
  for (let frame = 0; frame < 3 || (frame < 60 && overflow() > 0); frame++) await new Promise(requestAnimationFrame)
  return overflow()
}"""
_COUNT_REQUESTS = """{
  const { fetch } = window
  window.openRequests = 0
  window.fetch = (...parts) => { openRequests++; return fetch(...parts).finally(() => openRequests--) }
}"""
_WAIT_UNTIL_LOADED = """async (timeout) => {
  const isLoaded = () =>
    !openRequests && document.querySelector('main h1')?.checkVisibility() &&
    !document.querySelector('main .mantine-Loader-root')
  // A response often leads to another request, which starts a frame or two later.
  for (let frames = 0, end = performance.now() + timeout; performance.now() < end; ) {
    await new Promise(requestAnimationFrame)
    frames = isLoaded() ? frames + 1 : 0
    if (frames === 5) return true
  }
  return false
}"""


def count_requests(page: Page) -> None:
    """Prepare a page that has not loaded anything yet for :func:`wait_until_loaded`."""
    page.add_init_script(_COUNT_REQUESTS)


def wait_until_loaded(page: Page, timeout_ms: int) -> None:
    """Wait until the page shows its heading and no longer waits for the manager."""
    assert page.evaluate(_WAIT_UNTIL_LOADED, timeout_ms), f"{page.url} is still loading"


def page_paths(parameters: Mapping[str, Sequence[str]]) -> Iterator[str]:
    """Yield the path of every entry of ``PAGES``, once for each combination of the values of its parameters."""
    for route in re.findall(r"\bpath: '([^']+)'", (ROOT / "web/src/pages/index.ts").read_text("utf-8")):
        segments = [parameters[part[1:]] if part.startswith(":") else [part] for part in route.split("/")]
        yield from map("/".join, product(*segments))


def visible_texts(page: Page) -> list[str]:
    """Return the distinct texts that the page shows or offers as labels and tooltips."""
    return list(page.evaluate(_COLLECT_TEXTS))


def horizontal_overflow(page: Page) -> int:
    """Return the number of pixels by which the page is wider than the window."""
    return int(page.evaluate(_MEASURE_OVERFLOW))


def has_raw_key(text: str) -> bool:
    """Return whether the text contains the key of a translation or a placeholder that was not filled in."""
    return bool(_RAW_KEY.search(text))


def has_english_sentence(text: str) -> bool:
    """Return whether the text contains three English words in a row that are not part of a command."""
    return bool(_THREE_WORDS.search(_COMMAND.sub("|", text)))


def find_faults(page: Page, name: str, language: str) -> Iterator[str]:
    """Yield the faults of the page at each width. With ``HASYS_SCREENSHOTS``, also save what it shows."""
    for width, height in reversed(VIEWPORTS.items()):
        page.set_viewport_size({"width": width, "height": height})
        if (pixels := horizontal_overflow(page)) > 0:
            yield f"{name} is {pixels} px too wide at {width} px"
        for text in visible_texts(page):
            if has_raw_key(text):
                yield f"raw key: {text}"
            elif language == "ko" and has_english_sentence(text):
                yield f"English: {text}"
        if SCREENSHOT_DIR:
            page.screenshot(path=Path(SCREENSHOT_DIR, f"{name}-{language}-{width}.png"), full_page=True)
    if SCREENSHOT_DIR:
        Path(SCREENSHOT_DIR, f"{name}-{language}.txt").write_text("\n".join(visible_texts(page)) + "\n", "utf-8")
