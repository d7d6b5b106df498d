"""The entry point of ``hasys``, and the table that maps each command to its module."""

from __future__ import annotations

import os
import sys

import click

from hasys import __version__
from hasys.cli.codepage import configure_stream
from hasys.cli.context import remember_context
from hasys.cli.elsewhere import COMMAND_SUGGESTIONS
from hasys.cli.language import prompt_input
from hasys.cli.lazy import LazyCommand, LazyGroup

_SET_UP, _USE, _ACT, _RUN, _MORE = (
    "Set up",
    "Describe and see",
    "Act",
    "Run (on the servers)",
    "More",
)

COMMANDS = {
    "init": LazyCommand("hasys.cli.init", "init", "Create a cluster, on its first machine.", _SET_UP),
    "join": LazyCommand("hasys.cli.join", "join", "Make this machine a member: the line that init printed.", _SET_UP),
    "invite": LazyCommand("hasys.cli.joininvite", "invite", "Another token for a member that has not joined.", _SET_UP),
    "leave": LazyCommand("hasys.cli.leave", "leave", "Take this machine out of its cluster.", _SET_UP),
    "install": LazyCommand("hasys.cli.install", "install", "systemd units for a node (dry run prints them).", _SET_UP),
    "renew": LazyCommand(
        "hasys.cli.renew", "renew", "After an upgrade: replace hasys's processes here, in place.", _SET_UP
    ),
    "doctor": LazyCommand("hasys.cli.doctor", "doctor", "Check this machine, say how to mend what is found.", _SET_UP),
    "cert": LazyCommand("hasys.cli.cert", "cert", "Show, renew and issue certificates.", _SET_UP),
    "demo": LazyCommand(
        "hasys.cli.misc", "demo", "A whole cluster on this machine, with a failover to watch.", _SET_UP
    ),
    "import": LazyCommand("hasys.cli.imports", "import_", "Manifests from keepalived or HA_SYS settings.", _SET_UP),
    "new": LazyCommand("hasys.cli.new", "new", "Prepare a service that survives its server.", _USE),
    "module": LazyCommand("hasys.cli.module.commands", "module", "Protect a service with a few answers.", _USE),
    "volume": LazyCommand(
        "hasys.cli.volume.commands", "volume", "Replicated volumes: create, grow, repair, remove.", _USE
    ),
    "directory": LazyCommand("hasys.cli.directory", "directory", "Replicated directories: state, comparison.", _USE),
    "apply": LazyCommand("hasys.cli.apply", "apply", "Create or change objects from manifests.", _USE),
    "get": LazyCommand("hasys.cli.get", "get", "List objects, or print one.", _USE),
    "describe": LazyCommand("hasys.cli.get", "describe", "One object, its state and its latest events.", _USE),
    "delete": LazyCommand("hasys.cli.apply", "delete", "Delete objects.", _USE),
    "status": LazyCommand("hasys.cli.status", "status", "The cluster, its nodes and groups now (-w: live).", _USE),
    "top": LazyCommand("hasys.cli.top.command", "top", "The same on a whole screen, with actions.", _USE),
    "what-if": LazyCommand("hasys.cli.whatif", "what_if", "What the loss of a node would do now.", _USE),
    "networks": LazyCommand("hasys.cli.networks", "networks", "Which network carries heartbeats between whom.", _USE),
    "try": LazyCommand("hasys.cli.trying", "try_", "What a monitor sees now, or would see.", _USE),
    "events": LazyCommand("hasys.cli.events", "events", "What happened and why.", _USE),
    "history": LazyCommand("hasys.cli.events", "history", "Who asked for what, and how it ended.", _USE),
    "logs": LazyCommand("hasys.cli.logs", "logs", "The log of hasys's processes on a node.", _USE),
    "check": LazyCommand("hasys.cli.check", "check", "One line and a status for Nagios, Icinga, Zabbix.", _USE),
    "support": LazyCommand("hasys.cli.support", "support", "One file for somebody who helps from afar.", _USE),
    "switchover": LazyCommand("hasys.cli.operate", "switchover", "Move a group in order; waits for the result.", _ACT),
    "failover": LazyCommand("hasys.cli.operate", "failover", "Move a group by force: conditions are skipped.", _ACT),
    "resolve": LazyCommand("hasys.cli.operate", "resolve", "Say which node is Active after a partition.", _ACT),
    "fence-confirm": LazyCommand("hasys.cli.operate", "fence_confirm", "Swear that a node is off.", _ACT),
    "stop": LazyCommand("hasys.cli.operate", "stop", "Stop a group on purpose: nothing but start starts it.", _ACT),
    "start": LazyCommand("hasys.cli.operate", "start", "Start it again.", _ACT),
    "restart": LazyCommand("hasys.cli.operate", "restart", "Restart a farm node by node; the others serve.", _ACT),
    "pause": LazyCommand("hasys.cli.operate", "pause", "Switch a group's automatic failover off.", _ACT),
    "resume": LazyCommand("hasys.cli.operate", "resume", "Switch it on again.", _ACT),
    "cancel": LazyCommand("hasys.cli.operate", "cancel", "Take back what waits for its time.", _ACT),
    "retry": LazyCommand("hasys.cli.operate", "retry", "Run again only what failed.", _ACT),
    "drain": LazyCommand("hasys.cli.operate", "drain", "Move everything away from a node.", _ACT),
    "undrain": LazyCommand("hasys.cli.operate", "undrain", "Let a node be used again.", _ACT),
    "drill": LazyCommand("hasys.cli.drill", "drill", "Would a group come up on its other node? Try it.", _ACT),
    "run": LazyCommand("hasys.cli.command", "run_command", "Run a command on a node; kept in the history.", _ACT),
    "member": LazyCommand("hasys.cli.member", "member", "Members of the cluster: list, add, remove, replace.", _ACT),
    "site": LazyCommand("hasys.cli.site", "site", "Another site takes over when this one is lost.", _ACT),
    "manager": LazyCommand(
        "hasys.cli.manager", "manager", "The web page for people: run it, let it into a cluster.", _ACT
    ),
    "quarantine": LazyCommand("hasys.cli.quarantine", "quarantine", "List, export or delete quarantined data.", _ACT),
    "backup": LazyCommand("hasys.cli.backup", "backup", "Write the whole store to a file.", _ACT),
    "restore": LazyCommand("hasys.cli.backup", "restore", "Begin the store anew from a backup.", _ACT),
    "command-files": LazyCommand("hasys.cli.commandfiles", "command_files", "Commands as files in a directory.", _RUN),
    "node": LazyCommand("hasys.cli.run", "node", "The whole node in the foreground.", _RUN),
    "witness": LazyCommand("hasys.cli.run", "witness", "The witness in the foreground.", _RUN),
    "store": LazyCommand("hasys.cli.run", "store", "The store process alone, for systemd.", _RUN),
    "agent": LazyCommand("hasys.cli.run", "agent", "The agent process alone, for systemd.", _RUN),
    "guard": LazyCommand("hasys.cli.run", "guard", "The guard process alone, for systemd.", _RUN),
    "health": LazyCommand("hasys.cli.run", "health", "The process that answers load balancers of others.", _RUN),
    "telemetry": LazyCommand("hasys.cli.run", "telemetry", "The process that exports metrics and traces.", _RUN),
    "docs": LazyCommand("hasys.cli.docs", "docs", "The manual of this version, page by page.", _MORE),
    "completion": LazyCommand("hasys.cli.misc", "completion", "Completion script for bash, zsh or fish.", _MORE),
    "version": LazyCommand("hasys.cli.misc", "version", "The version of this program, and what it runs on.", _MORE),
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
    elsewhere=COMMAND_SUGGESTIONS,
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
