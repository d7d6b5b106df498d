"""The former names of commands and flags. They keep working without a warning, and only ``help --all`` lists them.

A command line that is stored, or sent to another node, uses the former names, because an older version may run it.
"""

import re
from collections.abc import Iterable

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
DUPLICATE_FLAGS = {"-n GROUP": "-g GROUP", "diff --json": "-o json", "events -w, --watch": "-f, --follow"}
"""The hidden spellings that apply only to some commands."""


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


def respell_command_line(line: str) -> str:
    """Return a stored command line, which begins with ``hasys``, in the spelling that users know from the help."""
    program, _, arguments = line.partition(" ")
    if program != "hasys":
        return line
    quoted_or_flag = r"""'[^']*'|"[^"]*"| -- .*|(?<= )--[a-z-]+"""
    arguments = re.sub(quoted_or_flag, lambda match: FORMER_FLAGS.get(match[0], match[0]), arguments)
    return f"hasys {current_spelling(arguments)}"
