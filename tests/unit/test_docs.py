"""The documents name only what exists."""

from __future__ import annotations

import ast
import re
import tomllib
from collections.abc import Iterator
from pathlib import Path

import click
import pytest

from hasys.cli.main import app
from hasys.config.reading import load
from hasys.model.errors import ConfigRefused
from tests.proofs import PAGE, page, proofs

ROOT = Path(__file__).parents[2]
NAMED = re.compile(r"`(tests/[\w./-]+?\.(?:py|txt))(?:::(\w+))?`")
LINK = re.compile(r"\]\(([^)#\s]+)(?:#[^)]*)?\)")
ANCHORED = re.compile(r"\]\(([^)#\s]*)#([^)\s]+)\)")
SOURCE = re.compile(r"(?<![\w./-])((?:\w+/)+[\w-]+\.(?:py|proto|sh))\b")
FENCED = re.compile(r"^```\w*\n(.*?)^```", re.M | re.S)
PAGES = sorted([ROOT / "README.md", ROOT / "witness" / "README.md", *(ROOT / "docs").rglob("*.md")])
TYPED = [page for page in PAGES if page.parent.name != "decisions"]
"""Decisions also name commands that were decided against."""


def _tests_of(path: Path) -> set[str]:
    return {
        n.name
        for n in ast.walk(ast.parse(path.read_text("utf-8")))
        if isinstance(n, ast.FunctionDef | ast.AsyncFunctionDef)
    }


def test_every_guarantee_is_proven_by_a_test() -> None:
    promises = re.findall(r"^### (\w+): ", (ROOT / "docs/guarantees.md").read_text("utf-8"), re.M)
    assert promises == ["S1a", "S1b", "S2", "S3", "S4", "S5", "L1", "L2", "L3", "L4"]
    assert [promise for promise in promises if promise not in proofs()] == []


def test_the_page_of_proofs_is_what_the_marks_on_the_tests_say() -> None:
    assert PAGE.read_text("utf-8") == page(), "run: python -m tests.proofs"


@pytest.mark.parametrize("page", PAGES, ids=lambda p: str(p.relative_to(ROOT)))
def test_the_tests_a_page_names_exist(page: Path) -> None:
    missing = []
    for file, test in NAMED.findall(page.read_text("utf-8")):
        path = ROOT / file
        if not path.is_file() or (test and test not in _tests_of(path)):
            missing.append(f"{file}::{test}" if test else file)
    assert missing == []


@pytest.mark.parametrize("page", PAGES, ids=lambda p: str(p.relative_to(ROOT)))
def test_the_files_a_page_links_to_exist(page: Path) -> None:
    links = [link for link in LINK.findall(page.read_text("utf-8")) if "://" not in link]
    assert [link for link in links if not (page.parent / link).exists()] == []


def _anchors(page: Path) -> set[str]:
    """What GitHub makes of the headings of a page, and what stands there as ``<a name>``."""
    text = FENCED.sub("", page.read_text("utf-8"))
    headings = re.findall(r"^#+ (.+)$", text, re.M)
    made = {re.sub(r"[^\w\- ]", "", heading.lower()).replace(" ", "-") for heading in headings}
    return made | set(re.findall(r'<a (?:name|id)="([^"]+)"', text))


@pytest.mark.parametrize("page", PAGES, ids=lambda p: str(p.relative_to(ROOT)))
def test_the_headings_a_page_links_to_exist(page: Path) -> None:
    links = [link for link in ANCHORED.findall(page.read_text("utf-8")) if "://" not in link[0]]
    missing = [f"{file}#{name}" for file, name in links if name not in _anchors(page.parent / file if file else page)]
    assert missing == []


def _typed(page: Path) -> Iterator[str]:
    """What a page tells its reader to type: each line of a fenced block, and what stands between backticks."""
    text = page.read_text("utf-8")
    for block in FENCED.findall(text):
        yield from block.replace("\\\n", " ").splitlines()
    yield from re.findall(r"`([^`\n]+)`", FENCED.sub("", text))


def _unknown(words: list[str]) -> str:
    """The first of these words after ``hasys`` that is no command or option; empty: all are."""
    command: click.Command = app
    while isinstance(command, click.Group) and words and words[0][0].islower():
        found = [command.get_command(click.Context(command), name) for name in words[0].replace("\\", "").split("|")]
        if found[0] is None or None in found:
            return words[0]
        command, words = found[0], words[1:]
    known = {name for parameter in command.params for name in (*parameter.opts, *parameter.secondary_opts)}
    own = words[: words.index("--")] if "--" in words else words
    options = [match[0] for word in own if (match := re.match(r"--?[a-z][a-z-]*", word.lstrip("[")))]
    return next((name for name in options if name not in known | {"--help", "--context"}), "")


def test_hasys_says_the_words_that_the_page_of_troubles_explains() -> None:
    page = (ROOT / "docs/troubleshooting.md").read_text("utf-8")
    reasons = [quoted for row in re.findall(r"^\| (`.+?) \|", page, re.M) for quoted in re.findall(r"`([^`]+)`", row)]
    source = "\n".join(path.read_text("utf-8") for path in (ROOT / "hasys").rglob("*.py"))
    assert len(reasons) > 20
    varying = r"\b(?:n1|n2|w|eth0|replica|\d+m?)\b|\.\.\."
    fixed = {r: re.split(varying, r) for r in reasons}
    said = [r for r in reasons if any(len(part) > 5 and part.strip() in source for part in fixed[r])]
    assert [r for r in reasons if r not in said] == []


def test_the_layers_on_the_page_are_those_that_are_checked() -> None:
    checked = tomllib.loads((ROOT / "pyproject.toml").read_text("utf-8"))["tool"]["importlinter"]["contracts"][0][
        "layers"
    ]
    drawn = FENCED.findall((ROOT / "docs/architecture/README.md").read_text("utf-8"))
    assert "\n".join(checked).replace("hasys.", "") + "\n" in drawn


def test_the_page_of_settings_has_every_field_of_node_yaml(tmp_path: Path) -> None:
    (tmp_path / "node.yaml").write_text("[]")
    with pytest.raises(ConfigRefused, match="with the fields ") as refused:
        load(tmp_path)
    page = (ROOT / "docs/reference/settings.md").read_text("utf-8")
    fields = set(re.findall(r"`(\w+)[`.\[]", page[: page.index("## client.yaml")]))
    known = set(re.findall(r"\w+", str(refused.value).split("with the fields ")[1]))
    assert known - fields == set()


@pytest.mark.parametrize("page", PAGES, ids=lambda p: str(p.relative_to(ROOT)))
def test_the_source_files_a_page_names_exist(page: Path) -> None:
    named = set(SOURCE.findall(page.read_text("utf-8")))
    assert [n for n in sorted(named) if not ((ROOT / n).exists() or (ROOT / "hasys" / n).exists())] == []


def test_the_functions_on_the_path_of_an_apply_exist() -> None:
    rows = re.findall(r"^\| \d+ \| \[`(\S+)`\]\(\S+\) \| `(\S+)` \|", (ROOT / "docs/path.md").read_text("utf-8"), re.M)
    assert rows
    missing = [name for file, name in rows if name not in _functions(ast.parse((ROOT / file).read_text("utf-8")))]
    assert missing == []


def _functions(scope: ast.AST, within: str = "") -> Iterator[str]:
    """``decide``, ``Machine.apply``."""
    for node in ast.iter_child_nodes(scope):
        if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef | ast.ClassDef):
            yield within + node.name
            yield from _functions(node, f"{within}{node.name}.")


@pytest.mark.parametrize("page", TYPED, ids=lambda p: str(p.relative_to(ROOT)))
def test_the_commands_and_options_a_page_names_exist(page: Path) -> None:
    commands = [m[1] for line in _typed(page) if (m := re.match(r"(?:sudo )?hasys ([a-z-].*)", line))]
    assert [c for c in commands if _unknown(c.split("  #")[0].split())] == []


@pytest.mark.parametrize("page", TYPED, ids=lambda p: str(p.relative_to(ROOT)))
def test_the_make_targets_a_page_names_exist(page: Path) -> None:
    targets = set(re.findall(r"^([a-z-]+):", (ROOT / "Makefile").read_text("utf-8"), re.M))
    named = {m[1] for line in _typed(page) if (m := re.match(r"make ([a-z-]+)", line))}
    assert named <= targets
