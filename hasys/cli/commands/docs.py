"""The ``hasys docs`` command, which prints and searches the manual that is installed with this version."""

from __future__ import annotations

import re
import sys
import unicodedata
from collections import Counter
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from pathlib import Path
from shutil import get_terminal_size

import click

from hasys.cli.commands.docs_former_names import FORMER_PAGE_NAMES
from hasys.cli.output.markdown import reflow_markdown
from hasys.cli.output_translation import translate
from hasys.model.coded_messages import msg
from hasys.model.errors import NotFound

PACKAGE_DIR = Path(__file__).parents[2]
_DIRECTORIES = {"": PACKAGE_DIR / "pages", "examples/": PACKAGE_DIR / "examples"}
_SUFFIXES = (".md", ".yaml", ".json")
_SEARCH_PATH = ("guides", "tutorial", "concepts", "reference")
_HEADINGS_PER_PAGE = 3
_PAGES_PER_HINT = 3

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


def list_pages() -> list[str]:
    """Return the names of all pages and examples, such as ``guides/two-nodes`` or
    ``examples/web.yaml``.
    """
    return [
        prefix + path.relative_to(directory).as_posix().removesuffix(".md")
        for prefix, directory in _DIRECTORIES.items()
        for path in sorted(directory.rglob("*"))
        if path.suffix in _SUFFIXES
    ]


def resolve_page(name: str) -> str | None:
    """Return the page that ``name`` refers to, or None.

    The candidates are, in order: the page of that name, the table of contents of the directory of that name, the page
    with that name in one of the administrators' directories, the page that formerly had that name, and the only page
    whose current or former name ends with ``name``.
    """
    pages = {page: page for page in list_pages()}
    for candidate in (name, f"{name}/README", *(f"{directory}/{name}" for directory in _SEARCH_PATH)):
        if candidate in pages:
            return candidate
    if former := FORMER_PAGE_NAMES.get(name) or FORMER_PAGE_NAMES.get(f"{name}/README"):
        return former
    matches = {page for known, page in (pages | FORMER_PAGE_NAMES).items() if known.endswith(f"/{name}")}
    return matches.pop() if len(matches) == 1 else None


def _page_path(name: str) -> Path:
    prefix = "examples/" if name.startswith("examples/") else ""
    path = _DIRECTORIES[prefix] / name.removeprefix(prefix)
    return path if path.suffix in _SUFFIXES[1:] else path.with_name(f"{path.name}.md")


def _search_manual(term: str) -> list[PageMatch]:
    """Return the pages that contain ``term``, or none if it has the form of a page's path.

    A mistyped path must fail, because scripts redirect pages and examples into files.
    """
    paths = {name: _page_path(name) for name in list_pages()}
    directories = ("docs/", *{name.partition("/")[0] + "/" for name in paths if "/" in name})
    if term.startswith(directories) or term.endswith(".md"):
        return []
    return search_pages({name: path.read_text("utf-8") for name, path in paths.items() if path.suffix == ".md"}, term)


def _format_matches(term: str, matches: list[PageMatch]) -> str:
    introduction = msg(
        "cli_docs.search_results",
        "no page is named {term!r}, but these pages mention it; print one with 'hasys docs PAGE'",
        term=term,
    )
    lines = [translate(introduction), ""]
    for match in matches:
        lines += [match.page, *(f"    {heading}" for heading in match.headings[:_HEADINGS_PER_PAGE])]
    return "\n".join(lines) + "\n"


def _former_name_hint(requested: str, page: str) -> str:
    """Return the lines that point to other pages if a word led to ``page`` only as its former name, or else ""."""
    if "/" in requested or requested in page.split("/"):
        return ""
    lines = [msg("cli_docs.former_name", "{term!r} is a former name of the page {page}", term=requested, page=page)]
    if requested == "health":
        lines.append(
            msg(
                "cli_docs.health_hint",
                "for the cluster's health, run 'hasys status'; for health checks, run 'hasys docs guides/monitors'",
            )
        )
    elif others := [match.page for match in _search_manual(requested) if match.page != page][:_PAGES_PER_HINT]:
        lines.append(msg("cli_docs.see_also", "see also: {pages}", pages=", ".join(others)))
    return "".join(f"{translate(line, err=True)}\n" for line in lines)


def _complete_page(ctx: click.Context, parameter: click.Parameter, incomplete: str) -> list[str]:
    return [name for name in list_pages() if name.startswith(incomplete)]


@click.command()
@click.argument("page", default="README", shell_complete=_complete_page)
@click.option("--list", "listed", is_flag=True, help="List the names of all pages and examples.")
def docs(page: str, listed: bool) -> None:
    """Print a page of the manual or an example.

    Without PAGE, prints the table of contents. If no page is named PAGE, lists the pages and sections that contain
    that word, best match first.
    """
    if listed:
        click.echo("\n".join(list_pages()))
        return
    requested = page.removeprefix("docs/").removesuffix(".md").strip("/")
    name = resolve_page(requested)
    hint = "" if name is None else _former_name_hint(requested, name)
    if name is not None:
        path = _page_path(name)
        text = path.read_text("utf-8")
        if sys.stdout.isatty() and path.suffix == ".md":
            text = reflow_markdown(text, get_terminal_size().columns)
    elif matches := _search_manual(page):
        text = _format_matches(page, matches)
    else:
        raise NotFound(
            msg(
                "cli_docs.page_not_found", "page {page!r} not found; list the pages with 'hasys docs --list'", page=page
            )
        )
    if sys.stdout.isatty():
        click.echo_via_pager(f"{hint}\n{text}" if hint else text)  # The pager would hide standard error.
    else:
        click.echo(hint, nl=False, err=True)
        click.echo(text, nl=False)
