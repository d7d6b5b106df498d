"""Read the command lines that releases up to 0.6.0 stored in tasks and in the records of unfinished commands.

They use names that the command line no longer accepts.
"""

import re
from collections.abc import Sequence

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
_RUN_PROGRAMS = (["node", "exec"], ["cluster", "patch"])
"""The commands whose arguments end with another program's, with or without ``--``."""


def respell_arguments(arguments: Sequence[str]) -> list[str]:
    """Return the stored words after ``hasys`` in today's spelling. Current ones are returned unchanged."""
    words = list(arguments)
    for length in (2, 1):
        if current := FORMER_COMMANDS.get(" ".join(words[:length])):
            words[:length] = current.split()
            break
    if words[:2] in _RUN_PROGRAMS:
        return ["cluster", "patch", "--cancel"] if words == ["cluster", "patch", "--abort"] else words
    end = words.index("--") if "--" in words else len(words)
    flags = (word.partition("=") for word in words[:end])
    return [*(FORMER_FLAGS.get(name, name) + equals + value for name, equals, value in flags), *words[end:]]


def respell_command_line(line: str) -> str:
    """Return a stored command line in today's spelling. It keeps its quotes, and any other text is unchanged."""
    words = re.findall(r"""(?:'[^']*'|"[^"]*"|\S)+""", line)
    return " ".join(["hasys", *respell_arguments(words[1:])]) if words[:1] == ["hasys"] else line
