"""Which commands exist on Windows, and the error for those that need Linux."""

import os
import select
import signal
import socket
import time

import click

from hasys.portable import IS_WINDOWS, needs_linux

WINDOWS_MODULES = dict.fromkeys(("join", "install"), "hasys.cli.commands.windows_witness")
"""The commands that have another implementation on Windows."""
LINUX_COMMANDS = frozenset(
    {
        *("demo", "init", "protect", "unprotect", "protect --from", "module", "new", "menu", "renew", "recover"),
        *("cluster patch", "cluster restore", "data volume", "data quarantine", "manager approve"),
        *("node invite", "node leave", "node uninstall", "node upgrade"),
        *("agent", "guard", "health", "telemetry", "command-files", "directory relabel"),
        *("manager alerts", "manager protect", "manager unprotect", "manager snapshot", "manager standby"),
        *("witness serve", "witness list", "witness add", "witness remove", "witness restart"),
    }
)
"""The commands that act on the node on which they run. They are not even imported on Windows."""
POSIX_MODULES = frozenset({"fcntl", "grp", "pty", "pwd", "resource", "syslog", "termios", "tty"})


def is_unavailable(command: str) -> bool:
    """Return whether a command, such as ``manager protect``, does not exist on this system."""
    return IS_WINDOWS and command in LINUX_COMMANDS


def refusing_command(name: str) -> click.Command:
    """Return a command that accepts any arguments, and reports that the real one needs Linux."""

    def refuse(arguments: object) -> None:
        raise needs_linux(f"'hasys {name}'")

    return click.Command(
        name.split()[-1],
        callback=refuse,
        params=[click.Argument(["arguments"], nargs=-1, type=click.UNPROCESSED)],
        help="This command needs Linux.",
        add_help_option=False,
        context_settings={"ignore_unknown_options": True},
    )


def is_missing_linux_feature(error: Exception) -> bool:
    """Return whether an error on Windows means that a subcommand has used something that only Linux has."""
    if not IS_WINDOWS:
        return False
    if isinstance(error, ModuleNotFoundError):
        return error.name in POSIX_MODULES
    return isinstance(error, AttributeError) and any(
        error.obj is module for module in (os, select, signal, socket, time)
    )
