"""Tests for the full-text search of the manual."""

from __future__ import annotations

import unicodedata

import pytest

from hasys.cli.commands.docs import search_pages


@pytest.mark.parametrize(
    ("term", "text", "is_found"),
    [
        ("rpo", "The RPO is zero.", True),
        ("RPO", "RPO는 0입니다.", True),
        ("RPO", "For this purpose.", False),
        ("timeout", "Set `stopTimeout`.", True),
        ("절체", "자동절체를", True),
        (unicodedata.normalize("NFD", "절체"), "절체", True),
        ("split brain", "A split\nbrain.", True),
        ("a.*", "abc", False),
        ("fencing", "See [this](fencing.md).", False),
    ],
)
def test_term_matches_words_of_the_visible_text(term: str, text: str, is_found: bool) -> None:
    assert bool(search_pages({"page": text}, term)) == is_found


def test_headings_outrank_text_and_developer_pages_come_last() -> None:
    pages = {
        "development/a": "# Lease\n## Lease again",
        "guides/b": "# B\nlease lease\n```\n# a comment\nlease\n```",
        "guides/c": "# C\nlease\n## Other\n## Leases",
    }
    assert [(match.page, match.headings) for match in search_pages(pages, "lease")] == [
        ("guides/c", ["Leases", "C"]),
        ("guides/b", ["B"]),
        ("development/a", ["Lease", "Lease again"]),
    ]
