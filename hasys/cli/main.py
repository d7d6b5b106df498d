"""The entry point of ``hasys``, and the table that maps each command to its module."""

from __future__ import annotations

import os
import sys

import click

from hasys import __version__
from hasys.cli.command_suggestions import COMMAND_SUGGESTIONS
from hasys.cli.context import remember_context
from hasys.cli.language import prompt_input
from hasys.cli.lazy_group import LazyCommand, LazyGroup
from hasys.cli.terminal_encoding import configure_stream

_SET_UP, _USE, _ACT, _RUN, _MORE = (
    "Set up",
    "Describe and see",
    "Act",
    "Run (on the servers)",
    "More",
)

COMMANDS = {
    "init": LazyCommand("hasys.cli.commands.init", "init", "Create a cluster, on its first machine.", _SET_UP),
    "join": LazyCommand(
        "hasys.cli.commands.join", "join", "Make this machine a member: the line that init printed.", _SET_UP
    ),
    "invite": LazyCommand(
        "hasys.cli.commands.invite", "invite", "Another token for a member that has not joined.", _SET_UP
    ),
    "leave": LazyCommand("hasys.cli.commands.leave", "leave", "Take this machine out of its cluster.", _SET_UP),
    "install": LazyCommand(
        "hasys.cli.commands.install", "install", "systemd units for a node (dry run prints them).", _SET_UP
    ),
    "renew": LazyCommand(
        "hasys.cli.commands.renew", "renew", "After an upgrade: replace hasys's processes here, in place.", _SET_UP
    ),
    "doctor": LazyCommand(
        "hasys.cli.commands.doctor", "doctor", "Check this machine, say how to mend what is found.", _SET_UP
    ),
    "cert": LazyCommand("hasys.cli.commands.cert", "cert", "Show, renew and issue certificates.", _SET_UP),
    "demo": LazyCommand(
        "hasys.cli.commands.misc", "demo", "A whole cluster on this machine, with a failover to watch.", _SET_UP
    ),
    "import": LazyCommand(
        "hasys.cli.commands.import_config", "import_", "Manifests from keepalived or HA_SYS settings.", _SET_UP
    ),
    "new": LazyCommand("hasys.cli.commands.new", "new", "Prepare a service that survives its server.", _USE),
    "module": LazyCommand(
        "hasys.cli.commands.module.commands", "module", "Protect a service with a few answers.", _USE
    ),
    "volume": LazyCommand(
        "hasys.cli.commands.volume.commands", "volume", "Replicated volumes: create, grow, repair, remove.", _USE
    ),
    "directory": LazyCommand(
        "hasys.cli.commands.directory", "directory", "Replicated directories: state, comparison.", _USE
    ),
    "apply": LazyCommand("hasys.cli.commands.apply", "apply", "Create or change objects from manifests.", _USE),
    "get": LazyCommand("hasys.cli.commands.get", "get", "List objects, or print one.", _USE),
    "describe": LazyCommand("hasys.cli.commands.get", "describe", "One object, its state and its latest events.", _USE),
    "delete": LazyCommand("hasys.cli.commands.apply", "delete", "Delete objects.", _USE),
    "status": LazyCommand(
        "hasys.cli.commands.status", "status", "The cluster, its nodes and groups now (-w: live).", _USE
    ),
    "top": LazyCommand("hasys.cli.top.command", "top", "The same on a whole screen, with actions.", _USE),
    "what-if": LazyCommand("hasys.cli.commands.what_if", "what_if", "What the loss of a node would do now.", _USE),
    "networks": LazyCommand(
        "hasys.cli.commands.networks", "networks", "Which network carries heartbeats between whom.", _USE
    ),
    "try": LazyCommand("hasys.cli.commands.try_monitor", "try_", "What a monitor sees now, or would see.", _USE),
    "events": LazyCommand("hasys.cli.commands.events", "events", "What happened and why.", _USE),
    "history": LazyCommand("hasys.cli.commands.events", "history", "Who asked for what, and how it ended.", _USE),
    "logs": LazyCommand("hasys.cli.commands.logs", "logs", "The log of hasys's processes on a node.", _USE),
    "check": LazyCommand(
        "hasys.cli.commands.check", "check", "One line and a status for Nagios, Icinga, Zabbix.", _USE
    ),
    "support": LazyCommand("hasys.cli.commands.support", "support", "One file for somebody who helps from afar.", _USE),
    "switchover": LazyCommand(
        "hasys.cli.commands.operations", "switchover", "Move a group in order; waits for the result.", _ACT
    ),
    "failover": LazyCommand(
        "hasys.cli.commands.operations", "failover", "Move a group by force: conditions are skipped.", _ACT
    ),
    "resolve": LazyCommand(
        "hasys.cli.commands.operations", "resolve", "Say which node is Active after a partition.", _ACT
    ),
    "fence-confirm": LazyCommand("hasys.cli.commands.operations", "fence_confirm", "Swear that a node is off.", _ACT),
    "stop": LazyCommand(
        "hasys.cli.commands.operations", "stop", "Stop a group on purpose: nothing but start starts it.", _ACT
    ),
    "start": LazyCommand("hasys.cli.commands.operations", "start", "Start it again.", _ACT),
    "restart": LazyCommand(
        "hasys.cli.commands.operations", "restart", "Restart a farm node by node; the others serve.", _ACT
    ),
    "pause": LazyCommand("hasys.cli.commands.operations", "pause", "Switch a group's automatic failover off.", _ACT),
    "resume": LazyCommand("hasys.cli.commands.operations", "resume", "Switch it on again.", _ACT),
    "cancel": LazyCommand("hasys.cli.commands.operations", "cancel", "Take back what waits for its time.", _ACT),
    "retry": LazyCommand("hasys.cli.commands.operations", "retry", "Run again only what failed.", _ACT),
    "drain": LazyCommand("hasys.cli.commands.operations", "drain", "Move everything away from a node.", _ACT),
    "undrain": LazyCommand("hasys.cli.commands.operations", "undrain", "Let a node be used again.", _ACT),
    "drill": LazyCommand("hasys.cli.commands.drill", "drill", "Would a group come up on its other node? Try it.", _ACT),
    "run": LazyCommand(
        "hasys.cli.commands.run_command", "run_command", "Run a command on a node; kept in the history.", _ACT
    ),
    "member": LazyCommand(
        "hasys.cli.commands.member", "member", "Members of the cluster: list, add, remove, replace.", _ACT
    ),
    "site": LazyCommand("hasys.cli.commands.site", "site", "Another site takes over when this one is lost.", _ACT),
    "manager": LazyCommand(
        "hasys.cli.commands.manager", "manager", "The web page for people: run it, let it into a cluster.", _ACT
    ),
    "quarantine": LazyCommand(
        "hasys.cli.commands.quarantine", "quarantine", "List, export or delete quarantined data.", _ACT
    ),
    "backup": LazyCommand("hasys.cli.commands.backup", "backup", "Write the whole store to a file.", _ACT),
    "restore": LazyCommand("hasys.cli.commands.backup", "restore", "Begin the store anew from a backup.", _ACT),
    "command-files": LazyCommand(
        "hasys.cli.commands.command_files", "command_files", "Commands as files in a directory.", _RUN
    ),
    "node": LazyCommand("hasys.cli.commands.processes", "node", "The whole node in the foreground.", _RUN),
    "witness": LazyCommand("hasys.cli.commands.processes", "witness", "The witness in the foreground.", _RUN),
    "store": LazyCommand("hasys.cli.commands.processes", "store", "The store process alone, for systemd.", _RUN),
    "agent": LazyCommand("hasys.cli.commands.processes", "agent", "The agent process alone, for systemd.", _RUN),
    "guard": LazyCommand("hasys.cli.commands.processes", "guard", "The guard process alone, for systemd.", _RUN),
    "health": LazyCommand(
        "hasys.cli.commands.processes", "health", "The process that answers load balancers of others.", _RUN
    ),
    "telemetry": LazyCommand(
        "hasys.cli.commands.processes", "telemetry", "The process that exports metrics and traces.", _RUN
    ),
    "docs": LazyCommand("hasys.cli.commands.docs", "docs", "The manual of this version, page by page.", _MORE),
    "completion": LazyCommand(
        "hasys.cli.commands.misc", "completion", "Completion script for bash, zsh or fish.", _MORE
    ),
    "version": LazyCommand(
        "hasys.cli.commands.misc", "version", "The version of this program, and what it runs on.", _MORE
    ),
}
"""All commands, in the order in which ``hasys --help`` lists them."""


def _print_version(ctx: click.Context, parameter: click.Parameter, requested: bool) -> None:
    """Print the first line of ``hasys version`` and exit. This is the callback of ``--version``."""
    if requested and not ctx.resilient_parsing:
        click.echo(f"hasys {__version__}")
        ctx.exit()


@click.command(
    cls=LazyGroup,
    table=COMMANDS,
    suggestions=COMMAND_SUGGESTIONS,
    context_settings={"help_option_names": ["-h", "--help"]},
)
@click.option(
    "--context", metavar="FILE", type=click.Path(), expose_value=False, callback=remember_context, is_eager=True,
    help="Client settings; else $HASYS_CONTEXT, else ~/.config/hasys/client.yaml, else for root /etc/hasys/*/client.",
)  # fmt: skip
@click.option("--version", is_flag=True, is_eager=True, expose_value=False, callback=_print_version, hidden=True)
def app() -> None:
    """Keep a service running when its server fails.

    Exit status: 0 success, 1 refused or failed (one line gives the reason), 2 usage error, 3 no server reachable, 4
    timed out.
    """


def main() -> None:
    """Run the ``hasys`` command."""
    os.environ.setdefault("GRPC_VERBOSITY", "NONE")  # gRPC's C core would duplicate our error messages.
    for stream in (sys.stdin, sys.stdout, sys.stderr):
        configure_stream(stream, os.environ)
    click.termui.visible_prompt_func = prompt_input
    app(prog_name="hasys")
