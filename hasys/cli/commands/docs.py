"""Prints and searches the installed manual for ``hasys help``."""

import os
import sys
from pathlib import Path
from shutil import get_terminal_size

import click

from hasys.cli.manual.search import Index, Section, has_hangul, split_pages
from hasys.cli.output.markdown import reflow_markdown
from hasys.cli.output_translation import is_korean_selected, translate
from hasys.model.coded_messages import msg
from hasys.model.errors import NotFound

PACKAGE_DIR = Path(__file__).parents[2]
_DIRECTORIES = {"": PACKAGE_DIR / "pages", "examples/": PACKAGE_DIR / "examples"}
_SUFFIXES = (".md", ".yaml", ".json")
_SEARCH_PATH = ("guides", "advanced", "concepts", "reference")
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
    with that name in one of the administrators' directories, and the only page whose name ends with ``name``.
    """
    pages = list_pages()
    for candidate in (name, f"{name}/README", *(f"{directory}/{name}" for directory in _SEARCH_PATH)):
        if candidate in pages:
            return candidate
    matches = [page for page in pages if page.endswith(f"/{name}")]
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


def print_page(page: str) -> None:
    """Print a page or an example. If none has that name, list the sections that match it, or raise ``NotFound``."""
    requested = page.removeprefix("docs/").removesuffix(".md").strip("/")
    name = resolve_page(requested)
    if name is not None:
        path = _page_path(_select_translation(requested, name))
        text = path.read_text("utf-8")
        if path.suffix == ".md":
            text = _fit_terminal(text)
    elif not (text := _describe_matches(page)):
        raise NotFound(
            msg("cli_docs.page_not_found", t"page {page!r} not found; list the pages with 'hasys help --list'")
        )
    if sys.stdout.isatty():
        click.echo_via_pager(text)
    else:
        click.echo(text, nl=False)
