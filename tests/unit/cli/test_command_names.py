"""Test that each command and flag has one name, and that a former name only leads to a suggestion."""

import re

import click
import pytest

from hasys.cli.lazy_group import CommandWithForms
from hasys.cli.main import COMMANDS, app
from hasys.model.stored_commands import FORMER_COMMANDS, FORMER_FLAGS
from tests.support.cli.fixtures import Run
from tests.support.messages import has_message
from tools.command_reference import walk_commands


def find(path: str) -> click.Command:
    command: click.Command | None = app
    for word in path.split():
        if isinstance(command, CommandWithForms):
            command = command.forms[word].load()
        else:
            assert isinstance(command, click.Group)
            command = command.get_command(click.Context(command), word)
    assert command is not None, path
    return command


@pytest.mark.parametrize("former", [name for name in FORMER_COMMANDS if " " not in name])
def test_former_command_is_refused_with_its_current_name(hasys: Run, former: str) -> None:
    result = hasys(former, "--help")
    assert (result.exit_code, result.stdout) == (2, "")
    assert has_message(result.stderr, "cli.did_you_mean_command", command=repr(FORMER_COMMANDS[former]))


@pytest.mark.parametrize(
    "line",
    ["module install redis", "directory status", "data volume verify r0", "init --out=x", "config get vip -n web"],
)
def test_former_subcommand_or_flag_is_a_usage_error(hasys: Run, line: str) -> None:
    assert hasys(*line.split()).exit_code == 2


def test_each_visible_flag_has_one_spelling() -> None:
    for ctx in walk_commands():
        for option in (each for each in ctx.command.params if isinstance(each, click.Option) and not each.hidden):
            (name,) = (name for name in option.opts if name.startswith("--"))
            assert name not in FORMER_FLAGS, ctx.command_path
            assert len(option.opts) <= 2, ctx.command_path
            assert (name == "--yes") == ("-y" in option.opts), ctx.command_path


def test_help_lists_everything_on_request(hasys: Run) -> None:
    listed = re.findall(r"^  (\S.*?)  ", hasys("help", "--all").stdout, re.M)
    assert {*COMMANDS, "node run"} <= set(listed)


@pytest.mark.parametrize(
    ("line", "name"),
    [
        ("--yes --module=redis", "install"),
        ("--from patroni --undo", "adopt"),
        ("--group --from", "protect"),
        ("-- --module", "protect"),
    ],
)
def test_flag_selects_a_form_unless_it_is_a_value(line: str, name: str) -> None:
    assert find("protect").make_context("protect", line.split()).command.name == name


@pytest.mark.parametrize(
    "line",
    [
        "protect --module redis --skip x",
        "protect x --from patroni",
        "protect --module",
        "events --history -f",
        "protect --module redis --address 192.0.2.1 --set address=192.0.2.2/24",
    ],
)
def test_form_refuses_what_it_would_ignore(hasys: Run, line: str) -> None:
    assert hasys(*line.split()).exit_code == 2


def test_help_of_a_subcommand_is_the_same_in_each_form(hasys: Run) -> None:
    current = hasys("node", "add", "--help").stdout
    assert hasys("node", "help", "add").stdout == hasys("help", "node", "add").stdout == current
    assert hasys("node", "help").stdout == hasys("node", "--help").stdout
