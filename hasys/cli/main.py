"""The entry point of ``hasys``, and the table that maps each command to its module."""

from __future__ import annotations

import click

from hasys import __version__
from hasys.cli.cluster_context_selection import store_context_option
from hasys.cli.foreign_command_hints import COMMAND_SUGGESTIONS
from hasys.cli.lazy_group import LazyCommand, LazyGroup
from hasys.cli.output_translation import prompt_translated
from hasys.cli.terminal_encoding import prepare_output
from hasys.model.coded_messages import msg

_START = msg("help_section.start", "Get started, in this order")
_CONFIGURE = msg("help_section.configure", "Configure services")
_INSPECT = msg("help_section.inspect", "Inspect and monitor")
_OPERATE = msg("help_section.operate", "Operate and maintain")
_DATA = msg("help_section.data", "Manage data")
_RECOVER = msg("help_section.recover", "Recover from a failure")
_MACHINES = msg("help_section.machines", "Manage machines")
_PROCESSES = msg("help_section.processes", "Run processes (normally started by systemd)")
_OTHER = msg("help_section.other", "Other commands")

COMMANDS = {
    "demo": LazyCommand(
        "hasys.cli.commands.version_completion_demo",
        "demo",
        msg("help_summary.demo", "Run a demo cluster on this machine and watch a failover."),
        _START,
    ),
    "doctor": LazyCommand(
        "hasys.cli.commands.doctor",
        "doctor",
        msg("help_summary.doctor", "Check this machine for problems and suggest fixes."),
        _START,
    ),
    "init": LazyCommand(
        "hasys.cli.commands.init",
        "init",
        msg("help_summary.init", "Create a cluster (run on its first machine)."),
        _START,
    ),
    "join": LazyCommand(
        "hasys.cli.commands.join",
        "join",
        msg("help_summary.join", "Join this machine to a cluster with a join token."),
        _START,
    ),
    "protect": LazyCommand(
        "hasys.cli.commands.protect.protect",
        "protect",
        msg("help_summary.protect", "Make a running service highly available (recommended)."),
        _START,
    ),
    "status": LazyCommand(
        "hasys.cli.commands.status",
        "status",
        msg("help_summary.status", "Show the state of the cluster, its nodes and its groups."),
        _START,
    ),
    "switchover": LazyCommand(
        "hasys.cli.commands.operations",
        "switchover",
        msg("help_summary.switchover", "Move a group gracefully to another node."),
        _START,
    ),
    "unprotect": LazyCommand(
        "hasys.cli.commands.protect.unprotect",
        "unprotect",
        msg("help_summary.unprotect", "Delete a group and return its service to systemd."),
        _CONFIGURE,
    ),
    "module": LazyCommand(
        "hasys.cli.commands.module.commands",
        "module",
        msg("help_summary.module", "Install, upgrade and write modules for particular services."),
        _CONFIGURE,
    ),
    "new": LazyCommand(
        "hasys.cli.commands.new",
        "new",
        msg("help_summary.new", "Write a manifest for PostgreSQL, MariaDB or a directory."),
        _CONFIGURE,
    ),
    "apply": LazyCommand(
        "hasys.cli.commands.apply",
        "apply",
        msg("help_summary.apply", "Create or update objects from manifests."),
        _CONFIGURE,
    ),
    "edit": LazyCommand(
        "hasys.cli.commands.edit", "edit", msg("help_summary.edit", "Change an object in a text editor."), _CONFIGURE
    ),
    "delete": LazyCommand(
        "hasys.cli.commands.apply", "delete", msg("help_summary.delete", "Delete objects."), _CONFIGURE
    ),
    "adopt": LazyCommand(
        "hasys.cli.commands.adopt",
        "adopt",
        msg("help_summary.adopt", "Take over from keepalived, Pacemaker or Patroni."),
        _CONFIGURE,
    ),
    "import": LazyCommand(
        "hasys.cli.commands.import_config",
        "import_",
        msg("help_summary.import", "Convert another product's configuration to manifests."),
        _CONFIGURE,
    ),
    "try": LazyCommand(
        "hasys.cli.commands.try_monitor",
        "try_",
        msg("help_summary.try", "Run a monitor once and show the result."),
        _CONFIGURE,
    ),
    "ocf": LazyCommand(
        "hasys.cli.commands.ocf", "ocf", msg("help_summary.ocf", "List and describe OCF resource agents."), _CONFIGURE
    ),
    "top": LazyCommand(
        "hasys.cli.top.command",
        "top",
        msg("help_summary.top", "Show a live full-screen view, with operator actions."),
        _INSPECT,
    ),
    "get": LazyCommand(
        "hasys.cli.commands.get", "get", msg("help_summary.get", "List objects, or print one."), _INSPECT
    ),
    "describe": LazyCommand(
        "hasys.cli.commands.get",
        "describe",
        msg("help_summary.describe", "Show objects in detail, with their status and latest events."),
        _INSPECT,
    ),
    "events": LazyCommand(
        "hasys.cli.commands.events", "events", msg("help_summary.events", "List events and their causes."), _INSPECT
    ),
    "history": LazyCommand(
        "hasys.cli.commands.events",
        "history",
        msg("help_summary.history", "Show past operations and group moves."),
        _INSPECT,
    ),
    "logs": LazyCommand(
        "hasys.cli.commands.logs",
        "logs",
        msg("help_summary.logs", "Print the log of hasys's processes on a node."),
        _INSPECT,
    ),
    "diff": LazyCommand(
        "hasys.cli.commands.diff",
        "diff",
        msg("help_summary.diff", "Show how the Standby differs from the Active."),
        _INSPECT,
    ),
    "networks": LazyCommand(
        "hasys.cli.commands.networks",
        "networks",
        msg("help_summary.networks", "Show which networks carry heartbeats between the nodes."),
        _INSPECT,
    ),
    "check": LazyCommand(
        "hasys.cli.commands.check",
        "check",
        msg("help_summary.check", "Check the cluster as a Nagios, Icinga or Zabbix plugin."),
        _INSPECT,
    ),
    "manager": LazyCommand(
        "hasys.cli.commands.manager",
        "manager",
        msg("help_summary.manager", "Run the web manager and enroll it in clusters."),
        _INSPECT,
    ),
    "menu": LazyCommand(
        "hasys.cli.menu.command",
        "menu",
        msg("help_summary.menu", "Start, stop and repair from a numbered console menu."),
        _OPERATE,
    ),
    "stop": LazyCommand(
        "hasys.cli.commands.operations",
        "stop",
        msg("help_summary.stop", "Stop a group until 'hasys start' is run."),
        _OPERATE,
    ),
    "start": LazyCommand(
        "hasys.cli.commands.operations", "start", msg("help_summary.start", "Start a stopped group."), _OPERATE
    ),
    "restart": LazyCommand(
        "hasys.cli.commands.operations",
        "restart",
        msg("help_summary.restart", "Restart a farm one node at a time."),
        _OPERATE,
    ),
    "pause": LazyCommand(
        "hasys.cli.commands.operations",
        "pause",
        msg("help_summary.pause", "Disable automatic failover for a group."),
        _OPERATE,
    ),
    "resume": LazyCommand(
        "hasys.cli.commands.operations",
        "resume",
        msg("help_summary.resume", "Re-enable automatic failover for a group."),
        _OPERATE,
    ),
    "maintenance": LazyCommand(
        "hasys.cli.commands.maintenance",
        "maintenance",
        msg("help_summary.maintenance", "Suspend restarts and failovers while you work on a service."),
        _OPERATE,
    ),
    "drain": LazyCommand(
        "hasys.cli.commands.operations",
        "drain",
        msg("help_summary.drain", "Move all groups off a node and keep them off."),
        _OPERATE,
    ),
    "undrain": LazyCommand(
        "hasys.cli.commands.operations",
        "undrain",
        msg("help_summary.undrain", "Allow a drained node to run groups again."),
        _OPERATE,
    ),
    "rolling": LazyCommand(
        "hasys.cli.commands.rolling",
        "rolling",
        msg("help_summary.rolling", "Patch and reboot all members, one at a time."),
        _OPERATE,
    ),
    "cancel": LazyCommand(
        "hasys.cli.commands.operations",
        "cancel",
        msg("help_summary.cancel", "Cancel a scheduled switchover or a farm restart."),
        _OPERATE,
    ),
    "what-if": LazyCommand(
        "hasys.cli.commands.what_if",
        "what_if",
        msg("help_summary.what_if", "Predict what would happen if a node failed now."),
        _OPERATE,
    ),
    "drill": LazyCommand(
        "hasys.cli.commands.drill",
        "drill",
        msg("help_summary.drill", "Test whether a group would start on another node."),
        _OPERATE,
    ),
    "run": LazyCommand(
        "hasys.cli.commands.run_command",
        "run_command",
        msg("help_summary.run", "Run a command on a node and record it in the history."),
        _OPERATE,
    ),
    "approve": LazyCommand(
        "hasys.cli.commands.approve",
        "approve",
        msg("help_summary.approve", "Review and run a task requested in the web manager."),
        _OPERATE,
    ),
    "data": LazyCommand(
        "hasys.cli.commands.data",
        "data",
        msg("help_summary.data", "Back up and restore the data of a group."),
        _DATA,
    ),
    "postgresql": LazyCommand(
        "hasys.cli.commands.postgresql",
        "postgresql",
        msg("help_summary.postgresql", "Inspect and operate replicated PostgreSQL databases."),
        _DATA,
    ),
    "directory": LazyCommand(
        "hasys.cli.commands.directory",
        "directory",
        msg("help_summary.directory", "Inspect and compare replicated directories."),
        _DATA,
    ),
    "volume": LazyCommand(
        "hasys.cli.commands.volume.commands",
        "volume",
        msg("help_summary.volume", "Create, grow, repair and remove replicated volumes."),
        _DATA,
    ),
    "replica": LazyCommand(
        "hasys.cli.commands.replica",
        "replica",
        msg("help_summary.replica", "Rebuild a broken replica of a database or a directory."),
        _DATA,
    ),
    "quarantine": LazyCommand(
        "hasys.cli.commands.quarantine",
        "quarantine",
        msg("help_summary.quarantine", "List, export or delete quarantined data."),
        _DATA,
    ),
    "backup": LazyCommand(
        "hasys.cli.commands.backup",
        "backup",
        msg("help_summary.backup", "Back up the cluster's state and keys to a file."),
        _DATA,
    ),
    "restore": LazyCommand(
        "hasys.cli.commands.restore",
        "restore",
        msg("help_summary.restore", "Restore the cluster from a backup."),
        _DATA,
    ),
    "recover": LazyCommand(
        "hasys.cli.commands.recover.command",
        "recover",
        msg("help_summary.recover", "Find out why a service is down, and bring it back."),
        _RECOVER,
    ),
    "retry": LazyCommand(
        "hasys.cli.commands.operations",
        "retry",
        msg("help_summary.retry", "Retry the failed resources of a group."),
        _RECOVER,
    ),
    "failover": LazyCommand(
        "hasys.cli.commands.operations",
        "failover",
        msg("help_summary.failover", "Force a group to another node, skipping preconditions."),
        _RECOVER,
    ),
    "fence-confirm": LazyCommand(
        "hasys.cli.commands.operations",
        "fence_confirm",
        msg("help_summary.fence_confirm", "Confirm that a node is powered off."),
        _RECOVER,
    ),
    "resolve": LazyCommand(
        "hasys.cli.commands.operations",
        "resolve",
        msg("help_summary.resolve", "Choose which node is Active after a partition."),
        _RECOVER,
    ),
    "site": LazyCommand(
        "hasys.cli.commands.site",
        "site",
        msg("help_summary.site", "Move the cluster between sites, or recover from a site loss."),
        _RECOVER,
    ),
    "support": LazyCommand(
        "hasys.cli.commands.support",
        "support",
        msg("help_summary.support", "Write a diagnostic archive for support."),
        _RECOVER,
    ),
    "member": LazyCommand(
        "hasys.cli.commands.member",
        "member",
        msg("help_summary.member", "List, add, remove and replace cluster members."),
        _MACHINES,
    ),
    "policy": LazyCommand(
        "hasys.cli.commands.policy",
        "policy",
        msg("help_summary.policy", "Show and change the policy of a two-node cluster."),
        _MACHINES,
    ),
    "invite": LazyCommand(
        "hasys.cli.commands.invite",
        "invite",
        msg("help_summary.invite", "Issue a new join token for a member that has not joined."),
        _MACHINES,
    ),
    "leave": LazyCommand(
        "hasys.cli.commands.leave",
        "leave",
        msg("help_summary.leave", "Remove this machine from its cluster."),
        _MACHINES,
    ),
    "cert": LazyCommand(
        "hasys.cli.commands.cert", "cert", msg("help_summary.cert", "Show, renew and issue certificates."), _MACHINES
    ),
    "install": LazyCommand(
        "hasys.cli.commands.install",
        "install",
        msg("help_summary.install", "Print, install or remove the systemd units of a node."),
        _MACHINES,
    ),
    "uninstall": LazyCommand(
        "hasys.cli.commands.uninstall",
        "uninstall",
        msg("help_summary.uninstall", "Stop this machine's node and remove its units."),
        _MACHINES,
    ),
    "upgrade": LazyCommand(
        "hasys.cli.commands.renew",
        "upgrade",
        msg("help_summary.upgrade", "Switch this machine to the installed version of hasys."),
        _MACHINES,
    ),
    "renew": LazyCommand(
        "hasys.cli.commands.renew",
        "renew",
        msg("help_summary.renew", "Restart hasys's processes on this machine after an upgrade."),
        _MACHINES,
    ),
    "node": LazyCommand(
        "hasys.cli.commands.processes",
        "node",
        msg("help_summary.node", "Run a node in the foreground, or restart its processes."),
        _PROCESSES,
    ),
    "witness": LazyCommand(
        "hasys.cli.commands.processes",
        "witness",
        msg("help_summary.witness", "Run a witness, or manage the clusters of a shared witness."),
        _PROCESSES,
    ),
    "store": LazyCommand(
        "hasys.cli.commands.processes",
        "store",
        msg("help_summary.store", "Run only the store process (for systemd), or hold it."),
        _PROCESSES,
    ),
    "agent": LazyCommand(
        "hasys.cli.commands.processes",
        "agent",
        msg("help_summary.agent", "Run only the agent process (for systemd)."),
        _PROCESSES,
    ),
    "guard": LazyCommand(
        "hasys.cli.commands.processes",
        "guard",
        msg("help_summary.guard", "Run only the guard process (for systemd)."),
        _PROCESSES,
    ),
    "health": LazyCommand(
        "hasys.cli.commands.processes",
        "health",
        msg("help_summary.health", "Run the health endpoint for external load balancers."),
        _PROCESSES,
    ),
    "telemetry": LazyCommand(
        "hasys.cli.commands.processes",
        "telemetry",
        msg("help_summary.telemetry", "Run the exporter of metrics and traces."),
        _PROCESSES,
    ),
    "command-files": LazyCommand(
        "hasys.cli.commands.command_files",
        "command_files",
        msg("help_summary.command_files", "Watch a directory for command files and execute them."),
        _PROCESSES,
    ),
    "docs": LazyCommand(
        "hasys.cli.commands.docs", "docs", msg("help_summary.docs", "Print a page of the manual or an example."), _OTHER
    ),
    "completion": LazyCommand(
        "hasys.cli.commands.version_completion_demo",
        "completion",
        msg("help_summary.completion", "Print a completion script for bash, zsh or fish."),
        _OTHER,
    ),
    "version": LazyCommand(
        "hasys.cli.commands.version_completion_demo",
        "version",
        msg("help_summary.version", "Print the versions of hasys and the software it runs on."),
        _OTHER,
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
    help=msg("help.description", "Keep a service running when its server fails."),
    footer=(
        msg(
            "help.exit_statuses",
            "Exit status: 0 success, 1 refused or failed (one line gives the reason), 2 usage error, 3 no server "
            "reachable, 4 timed out.",
        ),
        msg("help.command_help", "For the options and examples of a command, run 'hasys COMMAND --help'."),
        msg("help.manual", "For the manual, run 'hasys docs'. Begin with 'hasys docs first-cluster'."),
    ),
    context_settings={"help_option_names": ["-h", "--help"]},
)
@click.option(
    "--context",
    metavar="FILE",
    type=click.Path(),
    expose_value=False,
    callback=store_context_option,
    is_eager=True,
    help=msg(
        "help.context_option",
        "Client settings file. Default: $HASYS_CONTEXT, then ~/.config/hasys/client.yaml, then (for root) "
        "/etc/hasys/*/client.",
    ),
)
@click.option("--version", is_flag=True, is_eager=True, expose_value=False, callback=_print_version, hidden=True)
def app() -> None:
    """Do nothing, because the subcommands do the work."""


def main() -> None:
    """Run the ``hasys`` command."""
    prepare_output()
    click.termui.visible_prompt_func = prompt_translated
    app(prog_name="hasys", windows_expand_args=False)  # Arguments such as /etc/* and $HOME are meant for a node.
