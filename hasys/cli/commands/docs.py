"""Prints and searches the installed manual, for ``hasys help`` and under the former name ``docs``."""

import os
import sys
from dataclasses import replace
from pathlib import Path
from shutil import get_terminal_size

import click

from hasys.cli.manual.former_names import FORMER_PAGE_NAMES
from hasys.cli.manual.search import Index, Section, has_hangul, split_pages
from hasys.cli.output.markdown import reflow_markdown
from hasys.cli.output_translation import is_korean_selected, translate
from hasys.model.coded_messages import msg
from hasys.model.errors import NotFound

PACKAGE_DIR = Path(__file__).parents[2]
_DIRECTORIES = {"": PACKAGE_DIR / "pages", "examples/": PACKAGE_DIR / "examples"}
_SUFFIXES = (".md", ".yaml", ".json")
_SEARCH_PATH = ("guides", "advanced", "concepts", "reference")
_HEADINGS_PER_PAGE = 4
_PAGES_PER_HINT = 3
_PAGES_PER_SEARCH = 8
_BEST_SECTIONS = 3
"""A search lists this many sections wherever they are, and then the best one of each further page."""


def list_pages() -> list[str]:
    """Return the names of all pages and examples, such as ``guides/two-servers`` or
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
    for candidate in (*(f"{directory}/{name}" for directory in ("tutorial", *_SEARCH_PATH)), name, f"{name}/README"):
        if candidate in FORMER_PAGE_NAMES:
            return FORMER_PAGE_NAMES[candidate]
    matches = {page for known, page in (pages | FORMER_PAGE_NAMES).items() if known.endswith(f"/{name}")}
    return matches.pop() if len(matches) == 1 else None


def _page_path(name: str) -> Path:
    prefix = "examples/" if name.startswith("examples/") else ""
    path = _DIRECTORIES[prefix] / name.removeprefix(prefix)
    return path if path.suffix in _SUFFIXES[1:] else path.with_name(f"{path.name}.md")


def read_sections() -> list[Section]:
    """Return the sections that the search covers."""
    paths = {name: _page_path(name) for name in list_pages()}
    return list(split_pages({name: path.read_text("utf-8") for name, path in paths.items() if path.suffix == ".md"}))


def _open_index(query: str) -> Index:
    """Return the index for a query. It is empty if ``query`` has the form of a page's path.

    A mistyped path must fail, because scripts redirect pages and examples into files.
    """
    directories = ("docs/", *{name.partition("/")[0] + "/" for name in list_pages() if "/" in name})
    is_path = query.startswith(directories) or query.endswith(".md")
    korean = has_hangul(query) or is_korean_selected(sys.stdout, os.environ)
    return Index(() if is_path else read_sections(), korean=korean)


def _describe_matches(query: str) -> str:
    """Return the list of the best sections, or "" if there is none. Only a strong match is printed in full."""
    index, headings = _open_index(query), dict[str, list[str]]()
    for rank, section in enumerate(index.search(query)):
        if rank < _BEST_SECTIONS or (section.page not in headings and len(headings) < _PAGES_PER_SEARCH):
            headings.setdefault(section.page, []).append(section.heading)
    if not headings:
        return ""
    answer = index.find_answer(query)
    lines = [_fit_terminal(f"# {answer.heading} ({answer.page})\n\n{answer.text}\n")] if answer else []
    introduction = msg(
        "cli_docs.search_results",
        "These pages match {term!r} best. Print one with 'hasys help PAGE'.",
        term=query,
    )
    lines += [translate(introduction), ""]
    for page, names in headings.items():
        lines += [page, *(f"    {name}" for name in names)]
    return "\n".join(lines) + "\n"


def _fit_terminal(markdown: str) -> str:
    return reflow_markdown(markdown, get_terminal_size().columns) if sys.stdout.isatty() else markdown


def _select_translation(requested: str, page: str) -> str:
    """Return the Korean version of a page if the user reads Korean and has not named the page's directory."""
    korean = f"ko/{page.removeprefix('guides/')}"
    is_wanted = "/" not in requested and is_korean_selected(sys.stdout, os.environ)
    return korean if is_wanted and _page_path(korean).exists() else page


def _find_headings(words: str, page: str) -> list[str]:
    """Return the headings of a page that match ``words`` best, in the order of the page."""
    sections = list(split_pages({page: _page_path(page).read_text("utf-8")}))[1:]
    headings = [replace(section, page_title="", text="") for section in sections]
    found = Index(headings, korean=page.startswith("ko/")).search(words)[:_HEADINGS_PER_PAGE]
    return [section.heading for section in headings if section in found]


def _former_name_hint(requested: str, page: str) -> str:
    """Return the lines that point to the subject if a word led to ``page`` only as its former name, or else ""."""
    if "/" in requested or requested in page.split("/"):
        return ""
    lines = [msg("cli_docs.former_name", "{term!r} is a former name of the page {page}", term=requested, page=page)]
    if headings := _find_headings(requested, _select_translation(requested, page)):
        lines.append(msg("cli_docs.see_sections", "see its sections: {headings}", headings="; ".join(headings)))
    if requested == "health":
        lines.append(
            msg(
                "cli_docs.health_hint",
                "for the cluster's health, run 'hasys status'; for health checks, run 'hasys help own-program'",
            )
        )
    else:
        pages = dict.fromkeys(section.page for section in _open_index(requested).search(requested))
        if others := [other for other in pages if other != page][:_PAGES_PER_HINT]:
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
        path = _page_path(_select_translation(requested, name))
        text = path.read_text("utf-8")
        if path.suffix == ".md":
            text = _fit_terminal(text)
    elif not (text := _describe_matches(page)):
        raise NotFound(
            msg(
                "cli_docs.page_not_found", "page {page!r} not found; list the pages with 'hasys help --list'", page=page
            )
        )
    if sys.stdout.isatty():
        click.echo_via_pager(f"{hint}\n{text}" if hint else text)  # The pager would hide standard error.
    else:
        click.echo(hint, nl=False, err=True)
        click.echo(text, nl=False)
