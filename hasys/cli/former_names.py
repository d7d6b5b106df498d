"""The former names of commands and flags. They keep working without a warning, and only ``help --all`` lists them.

A command line that is stored, or sent to another node, uses the former names, because an older version may run it.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from typing import Any, TypeVar

import click

_Function = TypeVar("_Function", bound=Callable[..., Any])

FORMER_COMMANDS = {
    "adopt": "protect --from",
    "approve": "manager approve",
    "backup": "cluster backup",
    "cert": "cluster cert",
    "delete": "config delete",
    "diff": "doctor diff",
    "directory compare": "data verify",
    "directory status": "data status",
    "docs": "help --manual",
    "drain": "maintenance on --evacuate",
    "drill": "doctor drill",
    "edit": "config edit",
    "get": "config get",
    "history": "events --history",
    "import": "config import",
    "invite": "node invite",
    "leave": "node leave",
    "logs": "node logs",
    "member": "node",
    "module install": "protect --module",
    "networks": "doctor networks",
    "pause": "maintenance on --failover-only",
    "policy": "cluster policy",
    "quarantine": "data quarantine",
    "replica": "data",
    "restore": "cluster restore",
    "resume": "maintenance off --failover-only",
    "rolling": "cluster patch",
    "run": "node exec",
    "site": "cluster site",
    "support": "doctor support",
    "try": "doctor monitor",
    "undrain": "maintenance off --evacuate",
    "uninstall": "node uninstall",
    "upgrade": "node upgrade",
    "volume": "data volume",
    "volume status": "data status",
    "volume verify": "data verify",
    "what-if": "doctor what-if",
}
"""The words that replace each former command. Subcommands, arguments and flags follow them unchanged."""

FORMER_FLAGS = {
    "--abort": "--cancel",
    "--accept-mixture": "--accept-inconsistent",
    "--alone": "--without-standby",
    "--aside": "--save-to",
    "--door-port": "--join-port",
    "--home": "--base-dir",
    "--namespace": "--group",
    "--off": "--disable",
    "--on": "--node",
    "--out": "--save-to",
    "--person": "--user",
    "--revert": "--undo",
    "--rollback": "--undo",
}


def current_spelling(command: str) -> str:
    """Return a command such as ``member add n3`` under its current name."""
    words = command.split(" ")
    for length in (2, 1):
        if current := FORMER_COMMANDS.get(" ".join(words[:length])):
            return " ".join([current, *words[length:]])
    return command


def with_former_words(arguments: Iterable[str]) -> set[str]:
    """Return the words of a command line without ``=VALUE``, and every former name that they may stand for."""
    words = {argument.partition("=")[0] for argument in arguments}
    names = FORMER_COMMANDS | FORMER_FLAGS
    return words.union(*(former.split() for former, current in names.items() if words.issuperset(current.split())))


class RenamedOption(click.Option):
    """An option with further spellings that only the parser knows, so that help and completion show a single one."""

    def __init__(self, *args: Any, former: str, **kwargs: Any) -> None:
        super().__init__(*args, **kwargs)
        self.former = former.split()

    def add_to_parser(self, parser: Any, ctx: click.Context) -> None:
        visible = self.opts
        self.opts = [*visible, *self.former]
        try:
            super().add_to_parser(parser, ctx)
        finally:
            self.opts = visible


class RenamedChoice(click.Choice[str]):
    """A choice that also accepts the former name of each value, and passes that name to the command."""

    def __init__(self, former: Mapping[str, str]) -> None:
        super().__init__(former, case_sensitive=False)
        self.former = former

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> str:
        return str(value) if value in self.former.values() else self.former[super().convert(value, param, ctx)]


def renamed_option(*declarations: str, former: str, **attributes: Any) -> Callable[[_Function], _Function]:
    """Like ``click.option``, but also accept the hidden spellings in ``former``, which are separated by spaces."""
    return click.option(*declarations, cls=RenamedOption, former=former, **attributes)


def accepted_spellings(parameter: click.Parameter) -> list[str]:
    """Return all spellings of a parameter, including the hidden ones."""
    former = parameter.former if isinstance(parameter, RenamedOption) else []
    return [*parameter.opts, *parameter.secondary_opts, *former]
