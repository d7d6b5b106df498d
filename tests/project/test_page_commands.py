"""Check the command lines in the source of the web manager's page against the command-line interface."""

import re
from collections.abc import Iterator

import click
import pytest

from hasys.cli.lazy_group import CommandWithForms
from hasys.cli.main import COMMANDS
from tests import ROOT

SOURCE = ROOT / "web/src"
INSTALLERS = ("protect", "protect --module")
SHARED_OPTIONS = {
    "components/KeptSandbox.tsx": ("doctor drill",),
    "form/NameFields.tsx": (*INSTALLERS, "new postgresql"),
    "pages/backups/RestorePoint.tsx": ("data backups", "data restore", "doctor drill"),
    "pages/backups/TestDialog.tsx": ("doctor drill",),
    "pages/new/ModuleQuestions.tsx": ("protect", "module upgrade"),
    "pages/new/ModuleUpload.tsx": ("protect --module", "module upgrade"),
    "pages/new/ProofFields.tsx": ("protect",),
    "pages/new/ProposalSteps.tsx": (*INSTALLERS, "module upgrade"),
    "pages/new/SiteAddressFields.tsx": INSTALLERS,
    "pages/servers/JoinProgress.tsx": ("node add",),
    "state/servers.ts": ("node add",),
}
"""The files with options for the command lines of other files. Each of these commands must accept all of them."""
STYLE_FILES = {"Chart.tsx", "AnnotationTrack.tsx", "BackupTable.tsx", "GroupPicture.tsx", "Wallboard.tsx"}
"""The files in which two dashes begin a CSS variable."""
VARIABLE = "${}"

_COMMENT = re.compile(r"^\s*(//|/\*|\*).*", re.MULTILINE)
_ARRAY = re.compile(
    r"(?:(?:[aA]rguments|command)(?:: | = |=\{| \?\? )|\[Type\.\w+\]: |runTask\(.*, |Command = \(.*\) => )"
    r"(?=\[\s*(?:\.\.\.\[)?'[a-z])"
)
_DISPLAYED = re.compile(r"""['"`]hasys ([a-z](?:\$\{.*?\}|[^'"`])*)""")
_TOKEN = re.compile(r"'[^']*'|`[^`]*`|.", re.DOTALL)
_OPTION = re.compile(r"['`](--[a-z][a-z-]*|-(?!c)[a-z](?='))")  # The page uses -c only for the shell.


def _read_array(text: str) -> tuple[list[str], int]:
    """Return the elements of the array at the start of ``text``, and its length in characters."""
    elements, depth = [""], 0
    for token in _TOKEN.finditer(text, 1):
        depth += (token[0] in "([{") - (token[0] in ")]}")
        if depth < 0:
            break
        if token[0] == "," and not depth:
            elements.append("")
        else:
            elements[-1] += token[0]
    nested = (_read_array(each[3:])[0] if each.startswith("...[") else [each] for each in map(str.strip, elements))
    return [each for part in nested for each in part if each], token.end()


def _resolve(words: list[str]) -> tuple[click.Command, list[str]]:
    if words[:2] == ["hasys", "drill"]:  # The node step has the options of the command.
        words = ["doctor", *words[1:]]
    assert words[0] in set(COMMANDS), f"no command {words[0]}"
    command, words = COMMANDS[words[0]].load(), words[1:]
    while isinstance(command, click.Group) and words and not words[0].startswith("-"):
        subcommand = command.get_command(click.Context(command), words[0])
        assert subcommand, f"no command {command.name} {words[0]}"
        command, words = subcommand, words[1:]
    if isinstance(command, CommandWithForms):
        flag, words = command.select_form(words)
        command = command.forms[flag].load() if flag else command
    return command, words


def _options_of(command: click.Command) -> set[str]:
    return {name for parameter in command.params for name in (*parameter.opts, *parameter.secondary_opts)}


def _parse(words: list[str], *, is_complete: bool) -> click.Command:
    """Parse a command line without converting its values, most of which are unknown."""
    command, words = _resolve(words)
    values, extra, _ = command.make_parser(click.Context(command)).parse_args(words)
    assert not extra, f"{command.name} has too many arguments"
    for parameter in command.params:
        value = values.get(parameter.name or "")
        if parameter.required and is_complete:
            assert isinstance(value, str | list | tuple | bool), f"{command.name} needs {parameter.name}"
        if isinstance(parameter.type, click.Choice) and isinstance(value, str) and VARIABLE not in value:
            parameter.type.convert(value, parameter, None)
    return command


def _to_words(elements: list[str]) -> Iterator[str]:
    for element in elements:
        if not element.startswith("..."):
            yield re.sub(r"\$\{.*\}", VARIABLE, element[1:-1]) if element[0] in "'`" else VARIABLE


def check_source(text: str, shared_with: tuple[str, ...] = ()) -> None:
    """Check each array that is a command line, and that every option outside of them belongs to one of the commands."""
    text, known = _COMMENT.sub("", text), set[str]()
    while match := _ARRAY.search(text):
        elements, length = _read_array(text[match.end() :])
        spread = " ".join(element for element in elements if element.startswith("..."))
        options = _options_of(_parse(list(_to_words(elements)), is_complete=not spread))
        assert set(_OPTION.findall(spread)) <= options
        known |= options
        text = text[: match.end()] + text[match.end() + length :]
    for options in [_options_of(_resolve(name.split())[0]) for name in shared_with] or [known]:
        assert set(_OPTION.findall(text)) <= options


def test_command_lines_of_page_are_valid() -> None:
    errors, count = {}, 0
    for path in SOURCE.rglob("*.ts*"):
        if "generated" not in path.parts and path.name not in STYLE_FILES:
            name, text = str(path.relative_to(SOURCE)), _COMMENT.sub("", path.read_text("utf-8"))
            count += len(_ARRAY.findall(text))
            try:
                check_source(text, SHARED_OPTIONS.get(name, ()))
                for line in _DISPLAYED.findall(text):
                    _parse(re.sub(r"\$\{.*?\}", VARIABLE, line).split(), is_complete=False)
            except (AssertionError, click.UsageError) as error:
                errors[name] = str(error)
    assert not errors
    assert count >= 50, "the page builds its command lines in a way that this test does not recognize"


@pytest.mark.parametrize(
    "source",
    [
        "arguments: ['node', 'invte', name]",
        "command={['cluster', 'site', 'mve', site]}",
        "command={['cluster', 'site', 'move']}",
        "command={['cluster', 'site', 'move', site, other]}",
        "arguments: ['cluster', 'site', 'move', site, '--accept-loss']",
        "arguments: ['data', 'quarantine', 'list', '-o', 'xml']",
        "arguments: [...['cluster', 'site', 'move', site], ...(sure ? ['--sure'] : [])]",
        "const command = ['cluster', 'site', 'recover']; command.push(`--sure=${sure}`)",
    ],
)
def test_wrong_command_line_is_detected(source: str) -> None:
    with pytest.raises((AssertionError, click.UsageError)):
        check_source(source)
