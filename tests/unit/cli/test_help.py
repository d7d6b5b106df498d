"""Tests for the overview in ``hasys --help`` and for the examples of the commands."""

import re
import shlex

import click
import pytest

from hasys.cli import witness
from hasys.cli.examples import EXAMPLES
from hasys.cli.help_format import paragraphs_of, summaries_of, wrap_example
from hasys.util.i18n import korean_catalog
from tests.support.cli.command_parsing import usage_errors
from tests.support.cli.fixtures import Run
from tools.command_reference import walk_commands


def test_every_command_shows_an_example_of_itself(hasys: Run) -> None:
    contexts = list(walk_commands())
    leaves = {ctx.command_path for ctx in contexts if not isinstance(ctx.command, click.Group)}
    assert leaves | {"hasys doctor"} == {f"hasys {name}" for name in EXAMPLES}
    for ctx in contexts:
        examples = hasys(*ctx.command_path.split()[1:], "--help").stdout.partition("\nExamples:\n")[2]
        assert examples.startswith(f"  {ctx.command_path}"), ctx.command_path


def test_every_example_parses_and_fits_a_terminal() -> None:
    for example in (line for lines in EXAMPLES.values() for line in lines):
        assert usage_errors(example) == []
        assert max(map(len, wrap_example(example))) <= 78
        assert shlex.split("\n".join(wrap_example(example)).replace("\\\n", "")) == shlex.split(example)


@pytest.mark.parametrize(
    "line",
    [
        "hasys nonsense", "hasys node", "hasys node remove", "hasys maintenance on --evacuate n1 n2",
        "hasys status --colour | cat",
        "hasys maintenance on --failover-only web --for soon", "hasys check --bogus",
        "true && sudo hasys node exec n2 -- hasys data quarantine lst",
    ],
)  # fmt: skip
def test_parser_of_examples_rejects_invalid_commands(line: str) -> None:
    assert usage_errors(line)


def test_witness_program_shows_example(monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]) -> None:
    monkeypatch.setattr("sys.argv", ["hasys-witness", "--help"])
    assert witness.main() == 0
    assert "Examples:\n  hasys-witness --config /" in capsys.readouterr().out


@pytest.mark.parametrize("language", ["en", "ko"])
def test_overview_begins_with_first_steps_and_ends_with_manual(
    hasys: Run, monkeypatch: pytest.MonkeyPatch, language: str
) -> None:
    monkeypatch.setenv("HASYS_LANG", language)
    text = hasys("--help").stdout
    names = re.findall(r"^  ([a-z][a-z-]*)  ", text, re.M)
    assert " ".join(names) == (
        "demo init join protect unprotect status events doctor start stop restart switchover maintenance recover "
        "config apply node cluster data postgresql manager help"
    )
    assert "'hasys help" in text.split("\n\n")[-1]
    assert max(len(line.encode("euc_kr")) for line in text.splitlines()) <= 80  # EUC-KR has one byte per column.
    assert all(re.search("[가-힣]", part) for part in text.split("\n\n")[1:]) == (language == "ko")


@pytest.mark.parametrize(
    "command", ["new", "new postgresql", "new mariadb", "new directory", "apply", "config import", "data volume create"]
)
def test_other_ways_to_protect_a_service_point_to_the_recommended_one(hasys: Run, command: str) -> None:
    assert "'hasys protect'" in " ".join(hasys(*command.split(), "--help").stdout.split())


EVERYDAY_COMMANDS = (
    "init, join, protect, unprotect, status, start, stop, restart, switchover, recover, maintenance, maintenance on, "
    "maintenance off, config show, config set, config unset, cluster patch, cluster policy set, node add, "
    "node replace, node leave, node uninstall, data backup, data restore, "
    "manager, manager alerts, manager install, help"
)


@pytest.mark.parametrize("command", EVERYDAY_COMMANDS.split(", "))
def test_help_of_everyday_command_is_in_korean(hasys: Run, monkeypatch: pytest.MonkeyPatch, command: str) -> None:
    ctx = next(ctx for ctx in walk_commands() if ctx.command_path == f"hasys {command}")
    options = [each for each in ctx.command.params if isinstance(each, click.Option) and not each.hidden]
    texts = [*paragraphs_of(ctx.command), *summaries_of(ctx).values(), *(each.help for each in options if each.help)]
    korean = korean_catalog().translate_label
    assert [text for text in texts if korean(text) == text] == [], "add or correct these labels in ko.po"
    monkeypatch.setenv("HASYS_LANG", "ko")
    shown = "".join(hasys(*command.split(), "--help").stdout.split())
    assert [text for text in texts if "".join(korean(text).split()) not in shown] == []
