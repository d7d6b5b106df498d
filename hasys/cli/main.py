"""The entry point of ``hasys``, and the table that maps each command to its module."""

from __future__ import annotations

import os
import sys

import click

from hasys import __version__
from hasys.cli.cluster_context_selection import store_context_option
from hasys.cli.foreign_command_hints import COMMAND_SUGGESTIONS
from hasys.cli.lazy_group import LazyCommand, LazyGroup
from hasys.cli.output_translation import prompt_translated
from hasys.cli.terminal_encoding import configure_stream_encoding

_SET_UP, _USE, _ACT, _RUN, _MORE = (
    "Set up",
    "Configure and inspect",
    "Operate",
    "Run (on the servers)",
    "Other",
)

COMMANDS = {
    "init": LazyCommand("hasys.cli.commands.init", "init", "Create a cluster (run on its first machine).", _SET_UP),
    "join": LazyCommand(
        "hasys.cli.commands.join", "join", "Join this machine to a cluster with a join token.", _SET_UP
    ),
    "invite": LazyCommand(
        "hasys.cli.commands.invite", "invite", "Issue a new join token for a member that has not joined.", _SET_UP
    ),
    "leave": LazyCommand("hasys.cli.commands.leave", "leave", "Remove this machine from its cluster.", _SET_UP),
    "install": LazyCommand(
        "hasys.cli.commands.install", "install", "Print, install or remove the systemd units of a node.", _SET_UP
    ),
    "renew": LazyCommand(
        "hasys.cli.commands.renew", "renew", "Restart hasys's processes on this machine after an upgrade.", _SET_UP
    ),
    "upgrade": LazyCommand(
        "hasys.cli.commands.renew", "upgrade", "Switch this machine to the installed version of hasys.", _SET_UP
    ),
    "uninstall": LazyCommand(
        "hasys.cli.commands.uninstall", "uninstall", "Stop this machine's node and remove its units.", _SET_UP
    ),
    "edit": LazyCommand("hasys.cli.commands.edit", "edit", "Change an object in a text editor.", _USE),
    "doctor": LazyCommand(
        "hasys.cli.commands.doctor", "doctor", "Check this machine for problems and suggest fixes.", _SET_UP
    ),
    "cert": LazyCommand("hasys.cli.commands.cert", "cert", "Show, renew and issue certificates.", _SET_UP),
    "demo": LazyCommand(
        "hasys.cli.commands.version_completion_demo",
        "demo",
        "Run a demo cluster on this machine and watch a failover.",
        _SET_UP,
    ),
    "import": LazyCommand(
        "hasys.cli.commands.import_config", "import_", "Convert keepalived or HA_SYS settings to manifests.", _SET_UP
    ),
    "new": LazyCommand("hasys.cli.commands.new", "new", "Set up a highly available database or directory.", _USE),
    "module": LazyCommand(
        "hasys.cli.commands.module.commands", "module", "Make a service highly available with a module.", _USE
    ),
    "volume": LazyCommand(
        "hasys.cli.commands.volume.commands", "volume", "Create, grow, repair and remove replicated volumes.", _USE
    ),
    "directory": LazyCommand(
        "hasys.cli.commands.directory", "directory", "Inspect and compare replicated directories.", _USE
    ),
    "apply": LazyCommand("hasys.cli.commands.apply", "apply", "Create or update objects from manifests.", _USE),
    "get": LazyCommand("hasys.cli.commands.get", "get", "List objects, or print one.", _USE),
    "describe": LazyCommand(
        "hasys.cli.commands.get", "describe", "Show objects in detail, with their status and latest events.", _USE
    ),
    "delete": LazyCommand("hasys.cli.commands.apply", "delete", "Delete objects.", _USE),
    "status": LazyCommand(
        "hasys.cli.commands.status", "status", "Show the state of the cluster, its nodes and its groups.", _USE
    ),
    "top": LazyCommand("hasys.cli.top.command", "top", "Show a live full-screen view, with operator actions.", _USE),
    "what-if": LazyCommand(
        "hasys.cli.commands.what_if", "what_if", "Predict what would happen if a node failed now.", _USE
    ),
    "networks": LazyCommand(
        "hasys.cli.commands.networks", "networks", "Show which networks carry heartbeats between the nodes.", _USE
    ),
    "try": LazyCommand("hasys.cli.commands.try_monitor", "try_", "Run a monitor once and show the result.", _USE),
    "events": LazyCommand("hasys.cli.commands.events", "events", "List events and their causes.", _USE),
    "history": LazyCommand("hasys.cli.commands.events", "history", "Show past operations and group moves.", _USE),
    "logs": LazyCommand("hasys.cli.commands.logs", "logs", "Print the log of hasys's processes on a node.", _USE),
    "check": LazyCommand(
        "hasys.cli.commands.check", "check", "Check the cluster as a Nagios, Icinga or Zabbix plugin.", _USE
    ),
    "support": LazyCommand("hasys.cli.commands.support", "support", "Write a diagnostic archive for support.", _USE),
    "switchover": LazyCommand(
        "hasys.cli.commands.operations", "switchover", "Move a group gracefully to another node.", _ACT
    ),
    "failover": LazyCommand(
        "hasys.cli.commands.operations", "failover", "Force a group to another node, skipping preconditions.", _ACT
    ),
    "resolve": LazyCommand(
        "hasys.cli.commands.operations", "resolve", "Choose which node is Active after a partition.", _ACT
    ),
    "fence-confirm": LazyCommand(
        "hasys.cli.commands.operations", "fence_confirm", "Confirm that a node is powered off.", _ACT
    ),
    "stop": LazyCommand("hasys.cli.commands.operations", "stop", "Stop a group until 'hasys start' is run.", _ACT),
    "start": LazyCommand("hasys.cli.commands.operations", "start", "Start a stopped group.", _ACT),
    "restart": LazyCommand("hasys.cli.commands.operations", "restart", "Restart a farm one node at a time.", _ACT),
    "pause": LazyCommand("hasys.cli.commands.operations", "pause", "Disable automatic failover for a group.", _ACT),
    "resume": LazyCommand("hasys.cli.commands.operations", "resume", "Re-enable automatic failover for a group.", _ACT),
    "cancel": LazyCommand(
        "hasys.cli.commands.operations", "cancel", "Cancel a scheduled switchover or a farm restart.", _ACT
    ),
    "retry": LazyCommand("hasys.cli.commands.operations", "retry", "Retry the failed resources of a group.", _ACT),
    "drain": LazyCommand(
        "hasys.cli.commands.operations", "drain", "Move all groups off a node and keep them off.", _ACT
    ),
    "undrain": LazyCommand(
        "hasys.cli.commands.operations", "undrain", "Allow a drained node to run groups again.", _ACT
    ),
    "drill": LazyCommand(
        "hasys.cli.commands.drill", "drill", "Test whether a group would start on another node.", _ACT
    ),
    "run": LazyCommand(
        "hasys.cli.commands.run_command", "run_command", "Run a command on a node and record it in the history.", _ACT
    ),
    "member": LazyCommand(
        "hasys.cli.commands.member", "member", "List, add, remove and replace cluster members.", _ACT
    ),
    "site": LazyCommand(
        "hasys.cli.commands.site", "site", "Move the cluster between sites, or recover from a site loss.", _ACT
    ),
    "manager": LazyCommand(
        "hasys.cli.commands.manager", "manager", "Run the web manager and enroll it in clusters.", _ACT
    ),
    "quarantine": LazyCommand(
        "hasys.cli.commands.quarantine", "quarantine", "List, export or delete quarantined data.", _ACT
    ),
    "backup": LazyCommand("hasys.cli.commands.backup", "backup", "Back up the cluster's store to a file.", _ACT),
    "restore": LazyCommand("hasys.cli.commands.backup", "restore", "Restore the cluster's store from a backup.", _ACT),
    "command-files": LazyCommand(
        "hasys.cli.commands.command_files",
        "command_files",
        "Watch a directory for command files and execute them.",
        _RUN,
    ),
    "node": LazyCommand(
        "hasys.cli.commands.processes", "node", "Run a node in the foreground, or restart its processes.", _RUN
    ),
    "witness": LazyCommand("hasys.cli.commands.processes", "witness", "Run a witness in the foreground.", _RUN),
    "store": LazyCommand(
        "hasys.cli.commands.processes", "store", "Run only the store process (for systemd), or hold it.", _RUN
    ),
    "agent": LazyCommand("hasys.cli.commands.processes", "agent", "Run only the agent process (for systemd).", _RUN),
    "guard": LazyCommand("hasys.cli.commands.processes", "guard", "Run only the guard process (for systemd).", _RUN),
    "health": LazyCommand(
        "hasys.cli.commands.processes", "health", "Run the health endpoint for external load balancers.", _RUN
    ),
    "telemetry": LazyCommand(
        "hasys.cli.commands.processes", "telemetry", "Run the exporter of metrics and traces.", _RUN
    ),
    "docs": LazyCommand("hasys.cli.commands.docs", "docs", "Print a page of the manual or an example.", _MORE),
    "completion": LazyCommand(
        "hasys.cli.commands.version_completion_demo",
        "completion",
        "Print a completion script for bash, zsh or fish.",
        _MORE,
    ),
    "version": LazyCommand(
        "hasys.cli.commands.version_completion_demo",
        "version",
        "Print the versions of hasys and the software it runs on.",
        _MORE,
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
    "--context",
    metavar="FILE",
    type=click.Path(),
    expose_value=False,
    callback=store_context_option,
    is_eager=True,
    help="Client settings file. Default: $HASYS_CONTEXT, then ~/.config/hasys/client.yaml, then (for root) "
    "/etc/hasys/*/client.",
)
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
        configure_stream_encoding(stream, os.environ)
    click.termui.visible_prompt_func = prompt_translated
    app(prog_name="hasys")
