"""The ``hasys docs`` command, which prints the manual that is installed with this version."""

from __future__ import annotations

import sys
from pathlib import Path
from shutil import get_terminal_size

import click

from hasys.cli.commands.docs_former_names import FORMER_PAGE_NAMES
from hasys.cli.output.markdown import reflow_markdown
from hasys.model.coded_messages import msg
from hasys.model.errors import NotFound

PACKAGE_DIR = Path(__file__).parents[2]
_DIRECTORIES = {"": PACKAGE_DIR / "pages", "examples/": PACKAGE_DIR / "examples"}
_SUFFIXES = (".md", ".yaml", ".json")
_SEARCH_PATH = ("guides", "tutorial", "concepts", "reference")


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


def _complete_page(ctx: click.Context, parameter: click.Parameter, incomplete: str) -> list[str]:
    return [name for name in list_pages() if name.startswith(incomplete)]


@click.command()
@click.argument("page", default="README", shell_complete=_complete_page)
@click.option("--list", "listed", is_flag=True, help="List the names of all pages and examples.")
def docs(page: str, listed: bool) -> None:
    """Print a page of the manual or an example.

    Without PAGE, prints the table of contents.
    """
    if listed:
        click.echo("\n".join(list_pages()))
        return
    name = resolve_page(page.removeprefix("docs/").removesuffix(".md").strip("/"))
    if name is None:
        raise NotFound(
            msg(
                "cli_docs.page_not_found", "page {page!r} not found; list the pages with 'hasys docs --list'", page=page
            )
        )
    prefix = "examples/" if name.startswith("examples/") else ""
    path = _DIRECTORIES[prefix] / name.removeprefix(prefix)
    text = (path if path.suffix in _SUFFIXES[1:] else path.with_name(f"{path.name}.md")).read_text("utf-8")
    if sys.stdout.isatty():
        click.echo_via_pager(
            reflow_markdown(text, get_terminal_size().columns) if path.suffix not in _SUFFIXES[1:] else text
        )
    else:
        click.echo(text, nl=False)
