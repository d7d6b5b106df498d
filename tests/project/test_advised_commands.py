"""Check that every command that a message advises can be pasted, in English and in Korean."""

import ast
import io
import re
import subprocess
from collections.abc import Iterator
from functools import cache
from unittest import mock

import click
import pytest
from rich.console import Console, Group
from rich.text import Text

from hasys.cli import lazy_group
from hasys.cli.help_format import examples_of
from hasys.cli.output.printing import make_table, render_to_text, wrap_lines
from hasys.model.advised_commands import find_commands, shell_word
from hasys.model.stored_commands import FORMER_COMMANDS, FORMER_FLAGS
from tests.support.cli.command_parsing import usage_errors
from tools.command_reference import walk_commands
from tools.messages import ROOT, message_arguments, read_catalog

_ARGUMENT = re.compile(r"\{(\w+)[^}]*\}")
_PATH_ARGUMENTS = {"path", "directory", "file", "config", "image", "folder"}
_UNKNOWN = "VALUE"
EXAMPLES: dict[str, dict[str, str]] = {
    "cli_import.other_product": {"product": "keepalived FILE"},
}
"""Values for the arguments that stand for more than a value, such as a subcommand or an option."""
VARIATIONS = {
    "cli_import.other_product", "cli_import.undetected", "import_patroni.old_data",
    "manager_api.import_undetected", "module_install.volume_missing", "pacemaker_import.not_equivalent",
    "join_server.invitations_unreadable", "store_migration.files_too_old",
}  # fmt: skip
"""The messages that say how to repeat what the user has just done, and therefore omit the other arguments."""
NOT_COMMANDS = {"menu.title", "help.command_help"}


@cache
def advised_commands() -> list[tuple[str, str]]:
    """Return the code of the message and the template of each command. Another test keeps the catalog current."""
    texts = ((entry.context, text) for entry in read_catalog() if entry.context for text in (entry.id, entry.string))
    found = {(code, text[start:end]) for code, text in texts for start, end in find_commands(text)}
    return sorted(item for item in found if item[0] not in NOT_COMMANDS)


@cache
def english() -> dict[str, str]:
    return {entry.context: entry.id for entry in read_catalog()}


def find_usage_errors(code: str, template: str) -> list[str]:
    line = _ARGUMENT.sub(lambda match: EXAMPLES.get(code, {}).get(match[1], _UNKNOWN), template)
    line = line.replace("import PRODUCT", "import keepalived")
    convert = click.ParamType.__call__

    def accept_placeholder(self, value, *arguments, **options):
        return value if re.search("[A-Z]{3}", str(value)) else convert(self, value, *arguments, **options)

    with mock.patch.object(click.ParamType, "__call__", accept_placeholder):
        errors = usage_errors(line)
    if line.startswith("hasys failover ") and "--force" not in line:  # The command checks this itself.
        errors.append("Missing option '--force'")
    # As in "choose a port with 'hasys init --port'". After "run", the command must be complete.
    is_only_a_name = re.fullmatch("[a-z -]+", template) and not re.search(
        rf"(^|[;,] |then |and )[Rr]un '{template}'", english().get(code, "")
    )
    return [
        f"{code}: {error}"
        for error in errors
        if not ((is_only_a_name or code in VARIATIONS) and re.search("Missing|requires an argument|Usage:", error))
    ]


def test_advised_hasys_commands_parse() -> None:
    assert len(advised_commands()) > 300
    assert [error for code, command in advised_commands() for error in find_usage_errors(code, command)] == []


@pytest.mark.parametrize(
    "command", ["hasys dril {group}", "hasys doctor drill {group} --to {node}", "hasys doctor drill --node {node}"]
)
def test_wrong_command_is_noticed(command: str) -> None:
    assert find_usage_errors("example", command)


_FORMER_NAME = re.compile(
    rf"(?<!not a )\bhasys ({'|'.join(FORMER_COMMANDS)})(?![a-z-])|(?<![a-z-])({'|'.join(FORMER_FLAGS)})(?![a-z-])"
)


def test_no_advice_uses_a_former_name() -> None:
    texts = [(entry.context, f"{entry.id} {entry.string}") for entry in read_catalog() if entry.context]
    for ctx in walk_commands():
        options = [getattr(parameter, "help", "") or "" for parameter in ctx.command.params]
        texts += [(ctx.command_path, text) for text in (ctx.command.help or "", *options, *examples_of(ctx))]
    for pattern in ("web/src/i18n/**/*.json", "examples/**/*.yaml", "hasys/modules/library/**/module.yaml"):
        texts += [(str(path), path.read_text("utf-8")) for path in ROOT.glob(pattern)]
    found = [(place, _FORMER_NAME.search(" ".join(text.split()))) for place, text in texts]
    assert [f"{place}: {match[0]}" for place, match in found if match] == []


def test_advice_to_read_the_log_names_the_node() -> None:
    assert [code for code, command in advised_commands() if command == "hasys node logs"] == []


def find_unquoted_paths() -> Iterator[tuple[str, ast.expr]]:
    needed = {
        (code, name) for code, text in advised_commands() for name in _ARGUMENT.findall(text) if name in _PATH_ARGUMENTS
    }
    for file in sorted((ROOT / "hasys").rglob("*.py")):
        source = file.read_text()
        for node in ast.walk(ast.parse(source)) if any(f'"{code}"' in source for code, _ in needed) else ():
            match node:
                case ast.Call(func=ast.Name("msg"), args=[ast.Constant(code), _]):
                    for name, value in message_arguments(node):
                        is_quoted = re.match(r"shell_word\(|shlex\.quote\(|_escape\(", ast.unparse(value))
                        if (code, name) in needed and not is_quoted:
                            yield str(file.relative_to(ROOT)), value


def test_paths_in_commands_are_quoted() -> None:
    assert [f"{file}:{value.lineno}: use shell_word" for file, value in find_unquoted_paths()] == []


@pytest.mark.parametrize("value", ["/srv/자료", "/srv/my files", "", "it's", 'a"b$HOME`x`', "C:\\a b\\", "a\\\\b!c"])
def test_shell_reads_a_quoted_value_unchanged(value: str) -> None:
    assert subprocess.check_output(["sh", "-c", f"printf '<%s>' {shell_word(value)}"]).decode() == f"<{value}>"


@pytest.mark.parametrize(
    "template",
    [
        "the node's user is missing; run: {}",
        "the node's user is missing; run '{}' there, and then repeat the node's check",
        "the user is missing, so create it as in:\n  {}",
        "사용자가 없습니다. 다음을 실행하십시오: {}",
        "사용자가 없습니다. '{}'을 실행하십시오",
    ],
)
@pytest.mark.parametrize(
    "command",
    [
        "useradd --uid 1500 --gid editor --home-dir /home/editor --shell /bin/bash --create-home editor",
        'hasys protect --group shop --path "/srv/공유 자료/a/long/path/that/is/wider/than/the/terminal"',
    ],
)
def test_no_printer_breaks_a_command(template: str, command: str, monkeypatch: pytest.MonkeyPatch) -> None:
    text = template.format(command)
    console = Console(file=io.StringIO(), force_terminal=True, color_system=None, width=40)
    for part in (Text(text), Group(Text(text)), make_table(("GROUP", "REASON"), [("shop", text)])):
        assert command in render_to_text(console, part)
    assert command in "\n".join(wrap_lines(text, 40))
    monkeypatch.setenv("COLUMNS", "40")
    monkeypatch.setattr("sys.stderr.isatty", lambda: True)
    assert command in lazy_group._wrap_for_terminal(text)
