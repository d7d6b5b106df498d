"""Test that former commands and flags reach the same code as their current spelling, and that the help hides them."""

import re
from collections.abc import Iterator

import click
import pytest

from hasys.cli.commands import approve
from hasys.cli.lazy_group import CommandWithForms
from hasys.cli.main import COMMANDS, app
from hasys.cli.renamed_options import RenamedOption
from hasys.model.former_names import FORMER_COMMANDS, FORMER_FLAGS, current_spelling, respell_command_line
from hasys.v1 import api_pb2 as api
from tests.support.cli.fixtures import Run
from tests.support.cli.samples import WEB_MANIFEST
from tests.support.cli.simulated_cluster import SimulatedCluster
from tests.support.messages import has_message
from tools.command_reference import walk_commands

MERGED = ("maintenance ", "data status", "data verify", "help ")
"""The commands that call several former ones, and are therefore tested by their effect."""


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


def leaves(path: str) -> Iterator[str]:
    if isinstance(group := find(path), click.Group):
        for name in group.list_commands(click.Context(group)):
            yield from leaves(f"{path} {name}")
    else:
        yield path


def test_former_command_is_the_same_object_as_the_current_one() -> None:
    for path in (leaf for former in FORMER_COMMANDS for leaf in leaves(former)):
        if not (current := current_spelling(path)).startswith(MERGED):
            assert find(path) is find(current), path


@pytest.mark.parametrize(
    "line", ["drain n1 --job-wait 3s", "drain n1", "undrain n1", "pause web --for 2h", "resume web"]
)
def test_maintenance_requests_the_same_operation(hasys: Run, simulated: SimulatedCluster, line: str) -> None:
    simulated.apply(WEB_MANIFEST)
    for spelling in (line, current_spelling(line)):
        assert hasys(*spelling.split(), "--reason", "test", "--timeout", "10s").exit_code == 0
    former, current = (request.spec for request in simulated.sent(api.CreateOperationRequest))
    if line.startswith(("drain", "pause")):  # The reason marks what a plain 'maintenance off' may end.
        former.reason = f"hasys maintenance on: {former.reason}"
    assert former == current


@pytest.mark.parametrize("line", ["docs", "docs install", "docs --list"])
def test_help_prints_the_same_pages(hasys: Run, line: str) -> None:
    assert hasys(*current_spelling(line).split()).stdout == hasys(*line.split()).stdout != ""


def test_former_flag_sets_the_same_parameter() -> None:
    seen = set()
    for ctx in walk_commands():
        for option in (each for each in ctx.command.params if isinstance(each, RenamedOption)):
            current, value = option.opts[-1], [] if option.is_flag else ["x"]
            for former in option.former:
                old, new = (ctx.command.make_parser(ctx).parse_args([flag, *value]) for flag in (former, current))
                assert old == new
                seen.add((former, current))
    assert seen == {*FORMER_FLAGS.items(), ("-n", "--group"), ("-w", "--follow"), ("--watch", "--follow")}


def test_each_visible_flag_has_one_spelling() -> None:
    for ctx in walk_commands():
        for option in (each for each in ctx.command.params if isinstance(each, click.Option) and not each.hidden):
            (name,) = (name for name in option.opts if name.startswith("--"))
            assert name not in FORMER_FLAGS, ctx.command_path
            assert len(option.opts) <= 2, ctx.command_path
            assert (name == "--yes") == ("-y" in option.opts), ctx.command_path


@pytest.mark.parametrize("flag", ["--alone=GoOn", "--without-standby=continue", "--without-standby=Continue"])
def test_former_value_is_accepted(flag: str) -> None:
    assert find("new postgresql").make_context("", [flag]).params["alone"] == "GoOn"


def test_help_lists_everything_on_request(hasys: Run) -> None:
    listed = re.findall(r"^  (\S.*?)  ", hasys("help", "--all").stdout, re.M)
    assert {*COMMANDS, *FORMER_COMMANDS, *FORMER_FLAGS, "node run"} <= set(listed)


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


@pytest.mark.parametrize("line", ["run n1 -- id", "member add n3", "data backup db --off", "data restore db --out=/x"])
def test_approval_warns_about_both_spellings(line: str) -> None:
    current = respell_command_line(f"hasys {line}").split()[1:]
    assert current != line.split()
    old, new = (
        [text for text in approve.describe(api.Task(spec={"arguments": words})) if text.startswith("WARNING")]
        for words in (line.split(), current)
    )
    assert old == new != []


def test_respelling_leaves_values_alone() -> None:
    assert (
        respell_command_line("hasys drill db --reason 'a --on b' --on=n2 -- x --out")
        == "hasys doctor drill db --reason 'a --on b' --node=n2 -- x --out"
    )


def test_help_of_a_former_name_gives_the_current_one(hasys: Run) -> None:
    assert has_message(hasys("member", "add", "--help").stdout, "help.former_name", command="hasys node add")
    assert not has_message(current := hasys("node", "add", "--help").stdout, "help.former_name")
    assert hasys("node", "help", "add").stdout == hasys("help", "node", "add").stdout == current
    assert hasys("node", "help").stdout == hasys("node", "--help").stdout
