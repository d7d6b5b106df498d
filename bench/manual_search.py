"""Count the questions from public forums that the manual's search answers, beside SQLite's FTS5.

    python -m bench.manual_search

FTS5 gets the same sections, stop words, Korean endings and preference for task pages. It runs with and without the
synonyms of hasys.
"""

import re
import sqlite3
import tomllib
from collections.abc import Callable, Sequence
from contextlib import closing
from functools import partial
from pathlib import Path

from bench.failover import format_table
from hasys.cli.commands.docs import read_sections
from hasys.cli.manual.search import Index, Section, has_hangul
from hasys.cli.manual.vocabulary import KOREAN_ENDING, STOP_WORDS, SYNONYMS

_SYNONYM_GROUPS = [{term.strip() for term in line.split(",")} for line in SYNONYMS.strip().splitlines()]


def search_with_fts5(sections: Sequence[Section], query: str, *, uses_synonyms: bool) -> list[Section]:
    own = [each for each in sections if not each.page.startswith("guides/" if has_hangul(query) else "ko/")]
    words = set(re.findall(r"[a-z0-9]+|[가-힣]+", query.lower())).difference(STOP_WORDS.split())
    terms = {re.sub(KOREAN_ENDING, "", word) for word in words}
    if uses_synonyms:
        terms = terms.union(*(group for group in _SYNONYM_GROUPS if group & terms))
    # A Korean word in the text can have a particle at its end.
    expression = " OR ".join(f'"{term}"' + ("" if term.isascii() else "*") for term in sorted(terms))
    with closing(sqlite3.connect(":memory:")) as database:
        database.execute("CREATE VIRTUAL TABLE manual USING fts5(title, heading, text, tokenize='porter unicode61')")
        rows = ((number, each.page_title, each.heading, each.text) for number, each in enumerate(own))
        database.executemany("INSERT INTO manual(rowid, title, heading, text) VALUES (?, ?, ?, ?)", rows)
        found = database.execute("SELECT rowid, bm25(manual, 3, 8, 1) FROM manual WHERE manual MATCH ?", (expression,))
        return [own[number] for number, _ in sorted(found, key=lambda row: row[1] * own[row[0]].weight)]


def main() -> None:
    sections = read_sections()
    indexes = {korean: Index(sections, korean=korean) for korean in (False, True)}
    searches: dict[str, Callable[[str], list[Section]]] = {
        "hasys": lambda query: indexes[has_hangul(query)].search(query),
        "FTS5": partial(search_with_fts5, sections, uses_synonyms=False),
        "FTS5 with synonyms": partial(search_with_fts5, sections, uses_synonyms=True),
    }
    headings, rows = {f"{each.page}#{each.heading}" for each in sections}, []
    for half, questions in tomllib.loads(Path(__file__).with_suffix(".toml").read_text("utf-8")).items():
        if unknown := {answer for question in questions for answer in question["answers"]} - headings:
            raise SystemExit(f"the manual no longer has these sections: {', '.join(sorted(unknown))}")
        for name, search in searches.items():
            hits = [
                [f"{each.page}#{each.heading}" in question["answers"] for each in search(question["query"])[:3]]
                for question in questions
            ]
            counts = len(hits), sum(any(row[:1]) for row in hits), sum(map(any, hits))
            rows.append([half, name, *map(str, counts)])
    print(format_table(["half", "search", "questions", "first result", "first three"], rows))


if __name__ == "__main__":
    main()
