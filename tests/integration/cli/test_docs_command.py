"""Tests for ``hasys help --manual``. Every page that a message refers to must be available in an installation."""

import ast
import re
from functools import cache

import pytest
import yaml

from hasys.cli.commands.docs import resolve_page
from hasys.cli.help_format import paragraphs_of
from tests import ROOT
from tests.support.cli.fixtures import Run
from tests.support.messages import english
from tools.command_reference import walk_commands

PAGE_REFERENCE = re.compile(r"'hasys help (?:--manual )?([a-z][\w/.-]*)")


@cache
def source_strings() -> list[str]:
    """Return all string literals of the package except docstrings. These include the messages to users."""
    strings = []
    for source in sorted((ROOT / "hasys").rglob("*.py")):
        nodes = list(ast.walk(ast.parse(source.read_text("utf-8"))))
        docstrings = {id(node.value) for node in nodes if isinstance(node, ast.Expr)}
        strings += [
            n.value
            for n in nodes
            if isinstance(n, ast.Constant) and isinstance(n.value, str) and id(n) not in docstrings
        ]
    return strings


def test_page_and_example_are_printed(hasys: Run) -> None:
    assert hasys("help", "--manual", "two-servers").stdout == (ROOT / "docs/guides/two-servers.md").read_text("utf-8")
    assert yaml.safe_load_all(hasys("help", "--manual", "examples/web.yaml").stdout)
    assert hasys("help", "--manual").stdout == (ROOT / "docs/README.md").read_text("utf-8")


def test_every_listed_page_can_be_printed(hasys: Run) -> None:
    listed = hasys("help", "--manual", "--list").stdout.split()
    assert {"guides/two-servers", "reference/manifests", "examples/grafana/hasys.json"} <= set(listed)
    assert [name for name in listed if hasys("help", "--manual", name).exit_code] == []


@pytest.mark.parametrize(
    ("short", "page"), [("service-down", "guides/service-down.md"), ("reference", "reference/README.md")]
)
def test_page_is_found_by_base_name_and_directory_shows_its_readme(hasys: Run, short: str, page: str) -> None:
    assert hasys("help", "--manual", short).stdout == (ROOT / "docs" / page).read_text("utf-8")


def test_unknown_page_is_refused_with_hint_to_list_pages(hasys: Run) -> None:
    result = hasys("help", "--manual", "../CONTRIBUTING")
    assert (result.exit_code, result.stderr) == (
        1,
        f"hasys: {english('cli_docs.page_not_found', page=repr('../CONTRIBUTING'))}\n",
    )


def test_every_page_referenced_by_a_message_exists() -> None:
    named = {name for text in source_strings() for name in PAGE_REFERENCE.findall(text)}
    named |= {name for ctx in walk_commands() for name in PAGE_REFERENCE.findall(" ".join(paragraphs_of(ctx.command)))}
    assert named >= {"two-servers", "maintenance", "load-balancing"}
    assert {name for name in named if resolve_page(name) is None} == set()


@pytest.mark.parametrize("directory", ["docs/", "examples/"])
def test_no_message_refers_to_a_repository_path(directory: str) -> None:
    assert [
        text
        for text in source_strings()
        if re.search(rf"(?<![\w/]){directory}[a-z]", text) and "hasys help" not in text
    ] == []


@pytest.mark.parametrize(
    ("word", "page"),
    [
        ("RPO", "concepts/glossary"),
        ("stonith", "concepts/glossary"),
        ("rollback", "advanced/upgrade-and-rollback"),
        ("과반수", "ko/service-down"),
    ],
)
def test_word_that_names_no_page_lists_the_pages_that_contain_it(hasys: Run, word: str, page: str) -> None:
    result = hasys("help", "--manual", word)
    assert result.exit_code == 0
    assert page in result.stdout.splitlines()


def test_section_is_printed_only_for_a_strong_match(hasys: Run) -> None:
    assert hasys("help", "change the virtual IP").stdout.startswith("# Change the virtual IP (guides/change-settings)")
    unsure = hasys("help", "what about the server and the service").stdout.splitlines()
    assert unsure[0].startswith("These pages match")
    assert 8 <= sum(line.startswith("    ") for line in unsure) <= 10


@pytest.mark.parametrize("name", ["xyzzyq", "", " ", "examples/web", "guides/upgr", "ode.md"])
def test_absent_word_or_mistyped_page_is_refused_without_output(hasys: Run, name: str) -> None:
    result = hasys("help", "--manual", name)
    assert (result.exit_code, result.stdout) == (1, "")
