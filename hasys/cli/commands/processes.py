"""The commands that run the processes of a node, such as ``hasys node run`` and ``hasys store run``."""

import signal
import threading
from collections.abc import Sequence
from pathlib import Path

import click

from hasys.cli.cluster_context_selection import context_option
from hasys.cli.command_table import NODE_COMMANDS
from hasys.cli.lazy_group import PartlyLazyGroup, TableGroup
from hasys.cli.terminal_encoding import decode_argument
from hasys.config.node_yaml_parser import load
from hasys.model.coded_messages import msg
from hasys.node.process_entry import run_core_role, run_role
from hasys.node.supervision.process_specs import supervise_node, supervise_witness

_CONFIG_OPTION = click.option(
    "--config", "path", required=True, type=click.Path(path_type=Path), metavar="FILE",
    help="The node.yaml that 'hasys init' wrote, or its directory.",
)  # fmt: skip


node = TableGroup(
    "node",
    table=NODE_COMMANDS,
    footer=[
        msg(
            "help.node_footer",
            "To stop using hasys altogether, run 'hasys unprotect GROUP' for each group, and then 'hasys "
            "node uninstall' on each machine. To work on a server that will return, see 'hasys "
            "maintenance'.",
        )
    ],
    help=msg("help.node", "Manage the servers and witnesses of the cluster."),
)


@click.group(
    cls=PartlyLazyGroup,  # 'run' and 'serve' keep their modules in memory, so they must not load those of the others.
    table={
        "serve": ("hasys.cli.commands.witness_serve", "serve"),
        "list": ("hasys.cli.commands.witness", "list_"),
        **{name: ("hasys.cli.commands.witness", name) for name in ("add", "remove", "restart")},
    },
)
def witness() -> None:
    """Run a witness, which votes but runs no groups.

    One machine can be the witness of many clusters. See 'hasys help shared-witness'.
    """


@click.group()
def store() -> None:
    """Run the store process: consensus, API and controllers."""


@click.group()
def agent() -> None:
    """Run the agent, which brings this node's resources into the desired state."""


@click.group()
def guard() -> None:
    """Run the guard, which holds the node's lease and fences when it is lost."""


@click.group()
def telemetry() -> None:
    """Run the exporter of metrics and traces.

    It must be enabled in node.yaml. See 'hasys help monitoring'.
    """


@click.group()
def health() -> None:
    """Run the health endpoint for external load balancers.

    It reports whether a group is serving on this node, and must be enabled in node.yaml. See 'hasys help --manual
    load-balancing'.
    """


@node.command("run")
@_CONFIG_OPTION
def node_run(path: Path) -> int:
    """Run the node in the foreground.

    On SIGTERM or Ctrl-C, the node hands over its groups and then stops. A second Ctrl-C stops it immediately. If this
    supervisor process is killed, the node keeps running, and the next supervisor adopts its processes.
    """
    return supervise_node(path)


def _complete_node_name(ctx: click.Context, parameter: click.Parameter, incomplete: str) -> list[str]:
    """Complete NODE. The import is deferred because nothing else in this module needs the API."""
    from hasys.cli.name_completion import fetch_object_names

    return [name for name in fetch_object_names(ctx, ["Node"]) if name.startswith(incomplete)]


@node.command("restart-process")
@click.argument("name", metavar="NODE", shell_complete=_complete_node_name)
@click.argument("role", type=click.Choice(["store", "guard", "agent"]))
@click.option("--reason", default="", metavar="TEXT", callback=decode_argument, help="Reason to record in the history.")
@context_option
def node_restart_process(name: str, role: str, reason: str) -> None:
    """Restart one of hasys's own processes on NODE.

    This command is for administrators only. 'hasys describe node NODE' lists the processes.

    The programs of the groups are not affected. A process that hangs is killed after 5s. While the guard is down, the
    node's addresses keep answering until its lease expires. Unless the machine is overloaded, the guard is back before
    then.
    """
    from hasys.cli.commands.operations import restart_process

    restart_process(name, role, reason)


@node.command("inventory")
@click.argument("name", metavar="NODE", shell_complete=_complete_node_name)
@click.argument("paths", metavar="[PATH]...", nargs=-1)
@click.option("-o", "--output", type=click.Choice(["table", "json"]), default="table", show_default=True)
@context_option
def node_inventory(name: str, paths: Sequence[str], output: str) -> None:
    """Show the inventory of NODE.

    Lists its networks, disks, file systems, services and users. With PATH arguments, shows what exists at each path on
    that node.
    """
    from hasys.cli.commands.node_inventory_output import print_inventory

    print_inventory(name, paths, output)


@witness.command("run")
@_CONFIG_OPTION
def witness_run(path: Path) -> int:
    """Run the witness in the foreground until SIGTERM or Ctrl-C."""
    return supervise_witness(path)


@node.command("hand-over", hidden=True)
@_CONFIG_OPTION
def node_hand_over(path: Path) -> None:
    """Move this node's groups to other nodes before it stops. 'hasys node run' and systemd run this command."""
    from hasys.node.supervision.shutdown_drain import hand_over

    hand_over(load(path), lambda line: click.echo(line, err=True))


@node.command("volume", hidden=True)
@click.argument("step")
@click.argument("arguments")
def node_volume(step: str, arguments: str) -> None:
    """Run one step of 'hasys data volume' on this node. That command invokes this one on each node."""
    from hasys.node.step_runner import serve_step
    from hasys.node.volumes.step_command import get_handlers

    serve_step(["hasys", "node", "volume", step, arguments], get_handlers, click.echo)


@node.command("service", hidden=True)
@click.argument("step")
@click.argument("argument")
def node_service(step: str, argument: str) -> None:
    """Run one step of 'hasys protect' or 'hasys unprotect' on this node. Those commands invoke this one."""
    from hasys.node.config_discovery import load_local_config
    from hasys.node.feature_table import get_feature_handlers
    from hasys.node.step_runner import serve_step

    words = ["hasys", "node", "service", step, argument]
    serve_step(words, lambda: get_feature_handlers("service", load_local_config()), click.echo)


@node.command("backup-setup", hidden=True)
@click.argument("step")
@click.argument("arguments")
def node_backup_setup(step: str, arguments: str) -> None:
    """Run one step of 'hasys data backup' on this node. That command invokes this one on each node."""
    from hasys.node.config_discovery import load_local_config
    from hasys.node.feature_table import get_feature_handlers
    from hasys.node.step_runner import serve_step

    words = ["hasys", "node", "backup-setup", step, arguments]
    serve_step(words, lambda: get_feature_handlers("backup-setup", load_local_config()), click.echo)


@node.command("job", hidden=True)
@click.argument("step")
@click.argument("job_id", metavar="ID")
@click.argument("command", nargs=-1)
def node_job(step: str, job_id: str, command: tuple[str, ...]) -> None:
    """Run one step of 'hasys cluster patch' on this node. That command invokes this one on each node."""
    from hasys.node.config_discovery import load_local_config
    from hasys.node.jobs import get_handlers
    from hasys.node.step_runner import serve_step

    words = ["hasys", "node", "job", step, job_id, *(["--", *command] if command else [])]
    serve_step(words, lambda: get_handlers(load_local_config()), click.echo)


@store.command("hold")
@_CONFIG_OPTION
@click.option(
    "--save-to",
    "file",
    required=True,
    type=click.Path(path_type=Path),
    metavar="FILE",
    help="File to write the store's final state to, for 'hasys cluster restore'.",
)
def store_hold(path: Path, file: Path) -> None:
    """Keep this member's store stopped until Ctrl-C.

    The member's groups keep running until their leases expire. While the stores of all members are held, you can
    migrate the state to or from etcd. See 'hasys help etcd'.
    """
    from hasys.cli.output_translation import echo
    from hasys.node.supervision.store_stop_for_migration import stop_store_and_hold_lock

    stop_event = threading.Event()
    for signum in (signal.SIGTERM, signal.SIGINT):
        signal.signal(signum, lambda *_: stop_event.set())
    stop_store_and_hold_lock(load(path), file, stop_event, echo)


@store.command("run")
@_CONFIG_OPTION
def store_run(path: Path) -> None:
    """Run the store process."""
    run_core_role("store", path)


@agent.command("run")
@_CONFIG_OPTION
def agent_run(path: Path) -> None:
    """Run the agent process."""
    run_core_role("agent", path)


@guard.command("run")
@_CONFIG_OPTION
def guard_run(path: Path) -> None:
    """Run the guard process."""
    run_core_role("guard", path)


@guard.command("stand-in", hidden=True)
@_CONFIG_OPTION
def guard_stand_in(path: Path) -> None:
    """Fence in place of the guard if it is not back before its lease expires. 'hasys renew' runs this command."""
    from hasys.guard.guard_restart_watchdog import run

    run(load(path))


@telemetry.command("run")
@_CONFIG_OPTION
def telemetry_run(path: Path) -> None:
    """Run the telemetry process."""
    from hasys.cli.optional_dependencies import requires_extra

    with requires_extra("telemetry"):
        from hasys.node.telemetry.main import run

    run_role("telemetry", load(path), run)


@health.command("run")
@_CONFIG_OPTION
def health_run(path: Path) -> None:
    """Run the health process."""
    from hasys.node.health.main import run

    run_role("health", load(path), run)
