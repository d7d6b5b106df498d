"""Tests for the full-text search of the manual."""

import unicodedata
from collections import Counter

import pytest

from hasys.cli.manual.search import Index, split_pages
from hasys.cli.manual.vocabulary import SYNONYMS


def search(pages, query, *, korean=False):
    return [(section.page, section.heading) for section in Index(split_pages(pages), korean=korean).search(query)]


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
        ("service down", "The service is down.", True),
        ("stopped policies", "Stop the policy.", True),
        ("vip", "The virtual IP.", True),
        ("port", "A portable port.", True),
        ("certif", "Certificates", True),
        ("인증서를 갱신하려면", "인증서는 스스로 갱신됩니다.", True),
        ("인증서갱신", "인증서를 갱신합니다.", True),
        ("서버가 죽었어요", "노드 장애", True),
        ("스플릿브레인이란", "A split brain.", True),
        ("되돌리기", "Roll back.", True),
        ("무엇인가", "무엇", False),
        ("reinit", "Rebuild it.", True),
        ("how do I", "How do I", False),
        ("lease of apples and pears", "A lease.", False),
        ("a.*", "abc", False),
        ("fencing", "See [this](fencing.md).", False),
    ],
)
def test_term_matches_words_of_the_visible_text(term: str, text: str, is_found: bool) -> None:
    assert bool(search({"concepts/page": f"# Title\n{text}"}, term)) == is_found


def test_headings_outrank_text_and_developer_pages_are_left_out() -> None:
    pages = {
        "development/a": "# Lease\n## Lease again",
        "guides/b": "# B\nlease lease\n```\n# a comment\nlease\n```",
        "guides/c": "# C\nlease\n## Other\n## Leases",
    }
    assert search(pages, "lease") == [("guides/c", "Leases"), ("guides/b", "B"), ("guides/c", "C")]


def test_all_words_outrank_many_repeats_of_one() -> None:
    pages = {"guides/a": "# A\n" + "lease " * 20, "guides/b": "# B\nThe lease has expired."}
    assert search(pages, "expired lease")[0] == ("guides/b", "B")


def test_incidental_words_of_a_question_do_not_hide_the_section_about_its_subject() -> None:
    pages = {"guides/a": "# A\nAn old, big server.", "guides/b": "# Watchdog", "guides/c": "# C\nA big, old disk."}
    assert search(pages, "big old watchdog")[0] == ("guides/b", "Watchdog")


def test_no_term_has_two_lines_of_synonyms() -> None:
    """The later line would silently replace the earlier one."""
    terms = [term.strip() for line in SYNONYMS.strip().splitlines() for term in line.split(",")]
    assert [term for term, count in Counter(terms).items() if count > 1] == []


@pytest.mark.parametrize(("korean", "first"), [(False, "guides/a"), (True, "ko/a")])
def test_task_page_in_one_language_precedes_the_reference(korean: bool, first: str) -> None:
    pages = dict.fromkeys(("reference/a", "guides/a", "ko/a"), "# DRBD")
    assert [page for page, _ in search(pages, "drbd", korean=korean)] == [first, "reference/a"]


@pytest.mark.parametrize("heading", ["Renew a lease", "Keep the right to serve (lease renewing)"])
def test_heading_that_the_query_covers_precedes_a_narrower_one(heading: str) -> None:
    pages = {"guides/a": f"# A\n## Renew a lease in the browser\n## {heading}"}
    assert search(pages, "renew lease")[0] == ("guides/a", heading)


def test_section_named_like_a_pasted_file_precedes_those_that_mention_it() -> None:
    pages = {"guides/a": "# Edit node.yaml\nOpen node.yaml.", "reference/b": "# B\n## node.yaml"}
    assert search(pages, "node.yaml")[0] == ("reference/b", "node.yaml")


@pytest.mark.parametrize(
    ("query", "answer"),
    [
        ("renew a lease", "Renew a lease"),  # The query is the heading.
        ("lease of the guard", "Clocks"),  # No other section comes close.
        ("lease", None),
        ("guard of apples", None),  # Half of the question is about something else.
        ("apples", None),
    ],
)
def test_only_a_strong_match_is_an_answer(query: str, answer: str | None) -> None:
    page = "# T\n## Renew a lease\nText.\n## Renew a lost lease\nText.\n## Clocks\nThe guard counts a lease."
    found = Index(split_pages({"guides/a": page}), korean=False).find_answer(query)
    assert (found and found.heading) == answer
