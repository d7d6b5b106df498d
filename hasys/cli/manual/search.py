"""The search of the manual, which ranks sections by the words of a question (BM25).

The online help must work without a server, so tools/manual/search_worker.js ranks in the same way in the browser.
"""

import math
import re
import unicodedata
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass
from functools import cache

from hasys.cli.manual.vocabulary import ENGLISH_ENDINGS, KOREAN_ENDING, STOP_WORDS, SYNONYMS

WEIGHTS = {"heading": 0.6, "title": 0.5, "synonym": 0.85, "coverage": 0.45, "literal": 100.0}
"""The worth of a match in a heading, in a page's title and of a synonym, relative to many matches in the text. Then
the bonus for a heading that the query covers entirely, and the factor for a pasted option or file name."""
TYPICAL_LENGTH = 900
"""The characters of a typical section. A match counts less in a longer one."""
OPTION_REFERENCE = "reference/commands"
STRONG_LEAD = 1.5
"""The factor by which a section must outscore the next one to count as the answer."""

_PAGE_WEIGHTS = {"guides": 1.0, "ko": 1.0, "concepts": 0.7, "advanced": 0.7, "reference": 0.55}
_HEADING = re.compile(r"#{1,6} +(.*)")
_LINK = re.compile(r"!?\[([^\[\]]*)\]\([^()]*\)")
_WORD = re.compile(r"[A-Za-z0-9]+|[가-힣]+")
_CAMEL_PART = re.compile(r"(?<=[a-z])[A-Z][a-z]+")
_HANGUL = re.compile(r"[가-힣]")
_LITERAL = re.compile(r"--\w[\w-]*|\w+(?:[./_]\w+)+", re.ASCII)


@dataclass(frozen=True, slots=True)
class Section:
    """A heading and the text up to the next heading."""

    page: str
    page_title: str
    heading: str
    text: str
    weight: float
    """The preference for the page: task pages precede reference pages."""


@dataclass(frozen=True, slots=True)
class _Match:
    section: Section
    score: float
    share: float
    """The share of the query's terms that the section has."""
    coverage: float
    """The share of the heading's words that the query has."""


def split_pages(pages: Mapping[str, str]) -> Iterator[Section]:
    """Yield the sections of the pages for administrators. ``pages`` maps names to Markdown."""
    for page, markdown in pages.items():
        weight = _PAGE_WEIGHTS.get(page.partition("/")[0])
        if weight is None or page == "reference/rpcs" or page.endswith("/README"):
            continue
        parts: list[tuple[str, list[str]]] = []
        in_code = False
        for line in _LINK.sub(r"\1", markdown).splitlines():
            if line.lstrip().startswith("```"):
                in_code = not in_code
            elif not in_code and (heading := _HEADING.fullmatch(line)):
                parts.append((heading[1], []))
            elif parts:
                parts[-1][1].append(line)
        yield from (Section(page, parts[0][0], heading, "\n".join(lines).strip(), weight) for heading, lines in parts)


def has_hangul(text: str) -> bool:
    """Return whether ``text`` contains Korean. Hangul that is copied on macOS can be decomposed."""
    return bool(_HANGUL.search(unicodedata.normalize("NFC", text)))


@cache
def _encode_word(word: str) -> str:
    """Return a word's form for matching by substring.

    An English stem gets a space on each side, so that "RPO" does not find "purpose". Korean words get none, because
    they take particles and because writers differ in where they put spaces.
    """
    if not word.isascii():
        return word
    stem = word.lower()
    for ending, replacement in ENGLISH_ENDINGS:
        stem = re.sub(ending, replacement, stem)
    return f" {stem} "


def _encode(text: str) -> str:
    return "".join(map(_encode_word, (*_WORD.findall(text), *_CAMEL_PART.findall(text))))


class Index:
    """The sections in one language. Pages without a translation belong to both languages."""

    def __init__(self, sections: Iterable[Section], *, korean: bool) -> None:
        self._sections = [each for each in sections if not each.page.startswith("guides/" if korean else "ko/")]
        self._fields = [
            (_encode(each.page_title), _encode(each.heading), _encode(each.text)) for each in self._sections
        ]
        self._content = "\n".join(f"{heading}\n{text}" for _, heading, text in self._fields)
        self._stop_words = set(map(_encode, STOP_WORDS.split()))
        groups = [list(map(_encode, line.split(","))) for line in SYNONYMS.strip().splitlines()]
        self._synonyms = {term: group for group in groups for term in group}

    def search(self, query: str) -> list[Section]:
        """Return the sections that have a term of the query, best first, or none if most terms occur nowhere."""
        return [match.section for match in self._rank(query)]

    def find_answer(self, query: str) -> Section | None:
        """Return the best section if the query names it, or if no other one comes close."""
        if not (matches := self._rank(query)):
            return None
        best, *others = matches
        is_ahead = best.share > 0.5 and all(best.score >= STRONG_LEAD * other.score for other in others)
        return best.section if is_ahead or best.share == best.coverage == 1 else None

    def _rank(self, query: str) -> list[_Match]:
        query = unicodedata.normalize("NFC", query).lower()
        terms = dict.fromkeys(self._parse(query))
        columns = [self._score_term(term) for term in terms]
        if 2 * sum(map(any, columns)) < len(columns):
            return []
        forms = [form for term in terms for form in self._synonyms.get(term, [term])]
        literals = _LITERAL.findall(query)
        ranked = []
        for section, scores in zip(self._sections, zip(*columns, strict=True), strict=False):
            # A question has many incidental words. Requiring a share of them would favor long sections over answers.
            if share := sum(score > 0 for score in scores) / len(scores):
                score = sum(scores) * section.weight * _score_literals(section, literals)
                # The words in parentheses are a second name for the subject.
                coverage = max(self._coverage(name, forms) for name in section.heading.split("("))
                ranked.append(_Match(section, score * (1 + WEIGHTS["coverage"] * coverage), share, coverage))
        return sorted(ranked, key=lambda match: -match.score)

    def _coverage(self, heading: str, forms: list[str]) -> float:
        """Return the share of a heading's words that the query has. Each further word narrows the subject."""
        words = list(map(_encode_word, _WORD.findall(heading)))
        present = [form for form in forms if form in "".join(words)]
        words = [word for word in words if word not in self._stop_words]
        found = [any(form in word or word in form for form in present) for word in words]
        return sum(found) / max(len(found), 1)

    def _parse(self, query: str) -> Iterator[str]:
        """Yield the encoded terms of a query. Several words form one term if they have synonyms as a phrase."""
        words = _WORD.findall(re.sub(r"\w+n['\u2019]t\b", "not", query))
        while words:
            for count in (3, 2, 1):
                term = "".join(map(_encode_word, words[:count]))
                if term not in self._synonyms and term not in self._stop_words:
                    term = re.sub(KOREAN_ENDING, "", term)
                if term in self._synonyms:
                    break
            del words[:count]
            if term not in self._stop_words:
                yield from (part for part in self._resolve(term) if part not in self._stop_words)

    def _resolve(self, term: str) -> list[str]:
        """Return the term if it is known, or else a prefix for English and the known parts of a word for Korean."""
        if term in self._synonyms:
            return [term]
        if term.isascii():
            return [term if term in self._content else term.rstrip()]
        for length in range(len(term), 0, -1):
            start = term[:length]
            if start in self._synonyms or (length > 1 and start in self._content):
                return [start, *self._resolve(term[length:])] if len(term) - length > 1 else [start]
        return []

    def _score_term(self, term: str) -> list[float]:
        """Return the score of each section for one term. A rare term is worth more than a common one."""
        forms = dict.fromkeys(self._synonyms.get(term, ()), WEIGHTS["synonym"]) | {term: 1.0}
        scores = []
        for title, heading, text in self._fields:
            count = sum(weight * text.count(form) for form, weight in forms.items())
            score = count / (count + 0.5 + 0.7 * len(text) / TYPICAL_LENGTH)
            for name, field in (("heading", heading), ("title", title)):
                score += WEIGHTS[name] * max(weight * (form in field) for form, weight in forms.items())
            scores.append(score)
        rarity = math.log(1 + len(scores) / (1 + sum(score > 0 for score in scores)))
        return [rarity * score for score in scores]


def _score_literals(section: Section, literals: list[str]) -> float:
    found = [literal for literal in literals if literal in f"{section.heading} {section.text}".lower()]
    # Many pages mention an option or a file, but one page defines it.
    defines_option = section.page == OPTION_REFERENCE and any(literal.startswith("--") for literal in found)
    return WEIGHTS["literal"] ** (bool(found) + (defines_option or section.heading.lower() in found))
