"""Check that the tests, files, headings, commands and settings that the documentation mentions exist."""

import ast
import re
import tomllib
from collections.abc import Iterator
from functools import cache
from pathlib import Path

import click
import pytest

from hasys.cli.lazy_group import CommandWithForms
from hasys.cli.main import app
from hasys.config.node_yaml_parser import load
from hasys.model.errors import ConfigRefused
from tests import ROOT
from tests.proofs import proofs
from tests.support.cli.command_parsing import usage_errors
from tools.checks.suites import SUITES

TEST_REFERENCE = re.compile(r"`(tests/[\w./-]+?\.(?:py|txt))(?:::(\w+))?`")
LINK = re.compile(r"\]\(([^)#\s]+)(?:#[^)]*)?\)")
ANCHOR_LINK = re.compile(r"\]\(([^)#\s]*)#([^)\s]+)\)")
SOURCE_PATH = re.compile(r"(?<![\w./-])((?:\w+/)+[\w-]+\.(?:py|proto|sh))\b")
CODE_BLOCK = re.compile(r"^```[^\n]*\n(.*?)^```", re.M | re.S)
PAGES = sorted([ROOT / "README.md", ROOT / "witness" / "README.md", *(ROOT / "docs").rglob("*.md")])
WALKTHROUGHS = [
    "apply.md",
    "power-loss.md",
    "replicated-write.md",
    "postgresql-rewind.md",
]
ARGUMENTS = ["holding.md", "writes.md"]
"""The pages that say why the safety promises hold."""


def _function_names(path: Path) -> set[str]:
    return {
        n.name
        for n in ast.walk(ast.parse(path.read_text("utf-8")))
        if isinstance(n, ast.FunctionDef | ast.AsyncFunctionDef)
    }


@pytest.mark.parametrize("directory", ["guides", "concepts", "advanced", "reference", "ko"])
def test_table_of_contents_lists_every_page(directory: str) -> None:
    pages = ROOT / "docs" / directory
    contents = pages / "README.md" if (pages / "README.md").exists() else ROOT / "docs/README.md"
    listed = {contents.parent / link for link in LINK.findall(contents.read_text("utf-8"))}
    assert set(pages.glob("*.md")) - listed - {contents} == set()


def test_every_guarantee_has_test() -> None:
    guarantees = re.findall(r"^### (\w+): ", (ROOT / "docs/concepts/guarantees.md").read_text("utf-8"), re.M)
    assert guarantees == ["S1a", "S1b", "S2", "S3", "S4", "S5", "L1", "L2", "L3", "L4"]
    assert [guarantee for guarantee in guarantees if guarantee not in proofs()] == []


def test_every_threat_and_the_limits_of_the_store_have_tests() -> None:
    threats = re.findall(r"\bT\d+\b", (ROOT / "docs/development/threats.md").read_text("utf-8"))
    assert len(threats) > 70
    assert [claim for claim in (*threats, "bounds") if claim not in proofs()] == []


@pytest.mark.parametrize("page", PAGES, ids=lambda p: str(p.relative_to(ROOT)))
def test_referenced_tests_exist(page: Path) -> None:
    missing = []
    for file, test in TEST_REFERENCE.findall(page.read_text("utf-8")):
        path = ROOT / file
        if not path.is_file() or (test and test not in _function_names(path)):
            missing.append(f"{file}::{test}" if test else file)
    assert missing == []


@pytest.mark.parametrize("page", PAGES, ids=lambda p: str(p.relative_to(ROOT)))
def test_linked_files_exist(page: Path) -> None:
    links = [link for link in LINK.findall(page.read_text("utf-8")) if "://" not in link]
    assert [link for link in links if not (page.parent / link).exists()] == []


@cache
def _anchors(page: Path) -> set[str]:
    """Return the anchors that GitHub generates for the headings of a page, and the explicit ``<a name>`` anchors."""
    text = CODE_BLOCK.sub("", page.read_text("utf-8"))
    headings = re.findall(r"^#+ (.+)$", text, re.M)
    generated = {re.sub(r"[^\w\- ]", "", heading.lower()).replace(" ", "-") for heading in headings}
    return generated | set(re.findall(r'<a (?:name|id)="([^"]+)"', text))


@pytest.mark.parametrize("page", PAGES, ids=lambda p: str(p.relative_to(ROOT)))
def test_linked_headings_exist(page: Path) -> None:
    links = [link for link in ANCHOR_LINK.findall(page.read_text("utf-8")) if "://" not in link[0]]
    missing = [f"{file}#{name}" for file, name in links if name not in _anchors(page.parent / file if file else page)]
    assert missing == []


def _code_snippets(page: Path) -> Iterator[str]:
    """Yield each line of the fenced code blocks of a page, and each inline code span."""
    text = page.read_text("utf-8")
    for block in CODE_BLOCK.findall(text):
        yield from block.replace("\\\n", " ").splitlines()
    yield from re.findall(r"`([^`\n]+)`", CODE_BLOCK.sub("", text))


def _first_unknown_argument(args: list[str]) -> str:
    """Return the first argument after ``hasys`` that is not a valid command or option, or ``""`` if all are valid."""
    command: click.Command = app
    while isinstance(command, click.Group) and args and args[0][0].islower():
        subcommands = [
            command.get_command(click.Context(command), name) for name in args[0].replace("\\", "").split("|")
        ]
        if command.name == "doctor" and subcommands == [None]:  # The word is the name of a group.
            break
        if subcommands[0] is None or None in subcommands:
            return args[0]
        command, args = subcommands[0], args[1:]
    if isinstance(command, CommandWithForms):
        flag, args = command.select_form(args)
        command = command.forms[flag].load() if flag else command
    valid_options = {name for parameter in command.params for name in (*parameter.opts, *parameter.secondary_opts)}
    own_args = args[: args.index("--")] if "--" in args else args
    options = [match[0] for arg in own_args if (match := re.match(r"--?[a-z][a-z-]*", arg.lstrip("[")))]
    return next((name for name in options if name not in valid_options | {"--help", "--context"}), "")


def test_messages_in_troubleshooting_guide_appear_in_source() -> None:
    names = ("service-down", "not-redundant", "networks")
    page = "".join((ROOT / f"docs/guides/{name}.md").read_text("utf-8") for name in names)
    page = re.sub(r"(?m)^\| (Option|Setting) \|.*(\n\|.*)+", "", page)  # These tables quote no messages.
    reasons = [quoted for row in re.findall(r"^\| (`.+?) \|", page, re.M) for quoted in re.findall(r"`([^`]+)`", row)]
    source = "\n".join(path.read_text("utf-8") for path in (ROOT / "hasys").rglob("*.py"))
    assert len(reasons) > 20
    variable_parts = r"\b(?:n1|n2|w|eth0|replica|\d+m?)\b|\.\.\."
    fixed_parts = {r: re.split(variable_parts, r) for r in reasons}
    in_source = [r for r in reasons if any(len(part) > 5 and part.strip() in source for part in fixed_parts[r])]
    assert [r for r in reasons if r not in in_source] == []


def test_documented_layers_match_import_linter_contract() -> None:
    checked = tomllib.loads((ROOT / "pyproject.toml").read_text("utf-8"))["tool"]["importlinter"]["contracts"][0][
        "layers"
    ]
    code_blocks = CODE_BLOCK.findall((ROOT / "docs/development/architecture/README.md").read_text("utf-8"))
    assert "\n".join(checked).replace("hasys.", "") + "\n" in code_blocks


def test_settings_reference_covers_every_node_yaml_field(tmp_path: Path) -> None:
    (tmp_path / "node.yaml").write_text("[]")
    with pytest.raises(ConfigRefused, match="with the fields ") as refused:
        load(tmp_path)
    page = (ROOT / "docs/reference/settings.md").read_text("utf-8")
    fields = set(re.findall(r"`(\w+)[`.\[]", page[: page.index("## client.yaml")]))
    supported = set(re.findall(r"\w+", str(refused.value).split("with the fields ")[1]))
    assert supported - fields == set()


@pytest.mark.parametrize("page", PAGES, ids=lambda p: str(p.relative_to(ROOT)))
def test_referenced_source_files_exist(page: Path) -> None:
    referenced = set(SOURCE_PATH.findall(page.read_text("utf-8")))
    assert [n for n in sorted(referenced) if not ((ROOT / n).exists() or (ROOT / "hasys" / n).exists())] == []


@pytest.mark.parametrize("page", WALKTHROUGHS)
def test_functions_in_walkthrough_exist(page: str) -> None:
    text = (ROOT / "docs/development/architecture" / page).read_text("utf-8")
    steps = re.findall(r"^\| (\d+) \| \[`(\S+)`\]\((?:\.\./)+\2\) \| `(\S+)` \|", text, re.M)
    assert steps
    assert [number for number, _, _ in steps] == re.findall(r"^\| (\d+) \|", text, re.M), "a step is malformed"
    assert [f"{file}: {name}" for _, file, name in steps if name not in _defined_names(ROOT / file)] == []


@pytest.mark.parametrize("page", ARGUMENTS)
def test_files_and_code_in_argument_exist(page: str) -> None:
    text = (ROOT / "docs/development/architecture" / page).read_text("utf-8")
    assert len(re.findall(r"`\w+\.\w+`", text)) > 3
    assert _list_missing_code(text) == []


def test_missing_code_in_an_argument_is_found() -> None:
    text = """`CopySet.can_serve`, `CopySet.kept` and `Moved` in `hasys/model/in_sync_set.py`, `CopySet.gone`,
    `ReplicaMetadata` in `hasys/model/timing.py`, `tests/models/gone.pml`"""
    assert _list_missing_code(text) == ["tests/models/gone.pml", "Moved", "ReplicaMetadata", "CopySet.gone"]


def _list_missing_code(text: str) -> list[str]:
    """Return the files that do not exist, and the names that a reader would not find in the files of the text."""
    files = re.findall(r"`((?:hasys|tests)/[^`:]*)", text)
    defined = {file: _defined_names(ROOT / file) for file in files if _is_source(ROOT / file)}
    located = re.findall(r"`([\w.]+)`\s+in\s+`((?:hasys|tests)/[\w/]+\.(?:py|c))`", text)
    return [
        *(file for file in files if not (ROOT / file).exists()),
        *(name for name, file in located if name not in defined.get(file, ())),
        *(name for name in re.findall(r"`(_?[A-Z][a-z]\w*\.\w+)`", text) if name not in set().union(*defined.values())),
    ]


def _is_source(path: Path) -> bool:
    return path.suffix in (".py", ".c") and path.exists()


@cache
def _defined_names(path: Path) -> set[str]:
    """Return the functions that a C file defines, or the qualified names that a Python file defines."""
    source = path.read_text("utf-8")
    if path.suffix == ".c":
        return set(re.findall(r"^\w[\w *]*?(\w+)\([^;{]*\)\n\{", source, re.M))
    tree = ast.parse(source)
    names = set(_qualified_names(tree))
    for node in tree.body:  # A class also has the members of its bases in the same file.
        for base in map(ast.unparse, node.bases) if isinstance(node, ast.ClassDef) else ():
            names |= {node.name + name.removeprefix(base) for name in names if name.startswith(f"{base}.")}
    return names


def _qualified_names(scope: ast.AST, prefix: str = "") -> Iterator[str]:
    """Yield the qualified name of each definition in ``scope``, such as ``decide`` or ``Class.method``."""
    for node in ast.iter_child_nodes(scope):
        if isinstance(node, ast.Assign | ast.AnnAssign) and isinstance(scope, ast.Module | ast.ClassDef):
            targets = node.targets if isinstance(node, ast.Assign) else [node.target]
            yield from (prefix + target.id for target in targets if isinstance(target, ast.Name))
        if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef | ast.ClassDef):
            yield prefix + node.name
            yield from _qualified_names(node, f"{prefix}{node.name}.")


@pytest.mark.parametrize("page", PAGES, ids=lambda p: str(p.relative_to(ROOT)))
def test_referenced_commands_and_options_exist(page: Path) -> None:
    commands = [m[1] for line in _code_snippets(page) if (m := re.match(r"(?:sudo )?hasys ([a-z-].*)", line))]
    assert [c for c in commands if _first_unknown_argument(c.split("  #")[0].split())] == []


@pytest.mark.parametrize("page", PAGES, ids=lambda p: str(p.relative_to(ROOT)))
def test_commands_after_a_prompt_parse(page: Path) -> None:
    blocks = re.findall(r"^ *```console[^\n]*\n(.*?)^ *```", page.read_text("utf-8"), re.M | re.S)
    lines = [line for block in blocks for line in re.findall(r"^ *[\w-]+[#$] (.*)", block.replace("\\\n", " "), re.M)]
    assert [error for line in lines for error in usage_errors(line)] == []


@pytest.mark.parametrize("page", PAGES, ids=lambda p: str(p.relative_to(ROOT)))
def test_referenced_make_targets_exist(page: Path) -> None:
    targets = {*re.findall(r"^([a-z0-9-]+):", (ROOT / "Makefile").read_text("utf-8"), re.M), *SUITES}
    referenced = {m[1] for line in _code_snippets(page) if (m := re.match(r"make ([a-z0-9-]+)", line))}
    assert referenced <= targets
