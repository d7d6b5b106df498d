"""Full-text search of the manual, which ``hasys docs`` uses when no page has the requested name."""

from __future__ import annotations

import re
import unicodedata
from collections import Counter
from collections.abc import Iterator, Mapping
from dataclasses import dataclass

HEADING_WEIGHT = 10
"""The number of occurrences in the text that one occurrence in a heading is worth."""

_HEADING = re.compile(r"#{1,6} +(.*)")
_LINK = re.compile(r"\[([^\[\]]*)\]\([^()]*\)")
_WORD_START = r"(?:(?<![A-Za-z0-9])|(?-i:(?<=[a-z])(?=[A-Z])))"
"""Matches at the start of a word, or of a part of a camelCase name."""


@dataclass(frozen=True, slots=True)
class PageMatch:
    """A page that contains the search term."""

    page: str
    headings: list[str]
    """The headings of the sections that contain the term, best first."""
    score: int


def search_pages(pages: Mapping[str, str], term: str) -> list[PageMatch]:
    """Return the pages that contain ``term`` in any case, best first. ``pages`` maps names to Markdown.

    The pages for developers follow all others.
    """
    words = unicodedata.normalize("NFC", term).split()
    if not words:
        return []
    # "RPO" must not find "purpose". Korean joins words into compounds, so a Korean term may begin anywhere.
    start = _WORD_START if words[0][0].isascii() and words[0][0].isalnum() else ""
    pattern = re.compile(start + r"\s+".join(map(re.escape, words)), re.IGNORECASE)
    matches = []
    for page, text in pages.items():
        scores = Counter[str]()
        for heading, body in _split_sections(_LINK.sub(r"\1", text)):
            if score := HEADING_WEIGHT * len(pattern.findall(heading)) + len(pattern.findall(body)):
                scores[heading] += score
        if scores:
            matches.append(PageMatch(page, [heading for heading, _ in scores.most_common() if heading], scores.total()))
    return sorted(matches, key=lambda match: (match.page.startswith("development/"), -match.score, match.page))


def _split_sections(text: str) -> Iterator[tuple[str, str]]:
    """Yield each heading with the text up to the next one. A comment in a code block is not a heading."""
    heading, body, in_code = "", list[str](), False
    for line in text.splitlines():
        in_code ^= line.lstrip().startswith("```")
        if not in_code and (match := _HEADING.fullmatch(line)):
            yield heading, "\n".join(body)
            heading, body = match[1], []
        else:
            body.append(line)
    yield heading, "\n".join(body)
