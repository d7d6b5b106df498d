"""``hasys node|witness|store|agent|guard run``: the processes of a node."""

from __future__ import annotations

import contextlib
import signal
import threading
from collections.abc import Sequence
from pathlib import Path

import click

from hasys.cli.codepage import decode_argument
from hasys.cli.context import context_option
from hasys.cli.serving import hasys_command, run_guard, run_role
from hasys.config import NodeConfig
from hasys.config.reading import load
from hasys.model.errors import ConfigRefused

_CONFIG_OPTION = click.option(
    "--config", "path", required=True, type=click.Path(path_type=Path), metavar="FILE",
    help="node.yaml, as 'hasys init' wrote it (or its folder).",
)  # fmt: skip


@click.group()
def node() -> None:
    """The whole node: store, guard and agent, supervised."""


@click.group()
def witness() -> None:
    """A witness: it votes and runs nothing."""


@click.group()
def store() -> None:
    """The store: consensus, API and controllers."""


@click.group()
def agent() -> None:
    """The agent: brings this node's resources to the state that is asked for."""


@click.group()
def guard() -> None:
    """The guard: keeps the node's lease and fences when it is lost."""


@click.group()
def telemetry() -> None:
    """Metrics and traces for others, where node.yaml asks for it: 'hasys docs telemetry'."""


@click.group()
def health() -> None:
    """Tells load balancers whether a group serves here, where node.yaml asks for it: 'hasys docs reference/health'."""


@node.command("run")
@_CONFIG_OPTION
def node_run(path: Path) -> int:
    """Run the node in the foreground.

    SIGTERM (or Ctrl-C) hands its groups over, then stops; Ctrl-C twice stops at once. When this process is killed the
    node goes on; the next one takes its processes over.
    """
    config = load(path)
    if config.me.role == "Witness":
        raise ConfigRefused(f"{config.path}: {config.name} is a witness: use 'hasys witness run'")
    return _supervise(config)


def _complete_node(ctx: click.Context, parameter: click.Parameter, incomplete: str) -> list[str]:
    """Completion of NODE; nothing else here needs the API."""
    from hasys.cli.names import fetch_object_names

    return [name for name in fetch_object_names(ctx, ["Node"]) if name.startswith(incomplete)]


@node.command("restart-process")
@click.argument("name", metavar="NODE", shell_complete=_complete_node)
@click.argument("role", type=click.Choice(["store", "guard", "agent"]))
@click.option("--reason", default="", metavar="TEXT", callback=decode_argument, help="Kept in the history.")
@context_option
def node_restart_process(name: str, role: str, reason: str) -> None:
    """Restart one of hasys's own processes on NODE. Administrators only; 'hasys describe node NODE' lists them.

    What the groups run is not touched. One that hangs is killed after 5s. While the guard is away its addresses answer
    until the end of its lease; it is back before that on a machine that is not overloaded.
    """
    from hasys.cli.operate import restart_process

    restart_process(name, role, reason)


@node.command("inventory")
@click.argument("name", metavar="NODE", shell_complete=_complete_node)
@click.argument("paths", metavar="[PATH]...", nargs=-1)
@click.option("-o", "--output", type=click.Choice(["table", "json"]), default="table", show_default=True)
@context_option
def node_inventory(name: str, paths: Sequence[str], output: str) -> None:
    """What NODE has: networks, disks, file systems, services, users; and what is at each PATH there."""
    from hasys.cli.inventory import print_inventory

    print_inventory(name, paths, output)


@witness.command("run")
@_CONFIG_OPTION
def witness_run(path: Path) -> int:
    """Run the witness in the foreground; SIGTERM or Ctrl-C stops it."""
    config = load(path)
    if config.me.role != "Witness":
        raise ConfigRefused(f"{config.path}: {config.name} is no witness: use 'hasys node run'")
    return _supervise(config)


@node.command("hand-over", hidden=True)
@_CONFIG_OPTION
def node_hand_over(path: Path) -> None:
    """Give this node's groups away before it stops. Run by 'node run' and by systemd."""
    from hasys.cli.handover import hand_over

    hand_over(load(path))


@node.command("volume", hidden=True)
@click.argument("step")
@click.argument("arguments")
def node_volume(step: str, arguments: str) -> None:
    """One step of 'hasys volume' on this node: that command runs it, on each."""
    from hasys.cli.volume.here import run_step

    run_step(step, arguments)


@store.command("hold")
@_CONFIG_OPTION
@click.option("--out", "file", required=True, type=click.Path(path_type=Path), metavar="FILE",
              help="Where the last state is written, for 'hasys restore'.")  # fmt: skip
def store_hold(path: Path, file: Path) -> None:
    """Stop this member's store until Ctrl-C; its groups go on until the end of their lease.

    With the stores of all members held, the state can move to an etcd, or back: 'hasys docs reference/etcd'.
    """
    from hasys.cli.hold import hold_store

    stop_event = threading.Event()
    for signum in (signal.SIGTERM, signal.SIGINT):
        signal.signal(signum, lambda *_: stop_event.set())
    hold_store(load(path), file, stop_event)


@store.command("run")
@_CONFIG_OPTION
def store_run(path: Path) -> None:
    """Run the store process."""
    from hasys.api.server.main import run

    run_role("store", load(path), run)


@agent.command("run")
@_CONFIG_OPTION
def agent_run(path: Path) -> None:
    """Run the agent process."""
    from hasys.reconciler.main import run

    run_role("agent", load(path), run)


@guard.command("run")
@_CONFIG_OPTION
def guard_run(path: Path) -> None:
    """Run the guard process."""
    run_guard(path)


@guard.command("stand-in", hidden=True)
@_CONFIG_OPTION
def guard_stand_in(path: Path) -> None:
    """Fence in the guard's place if it is not back before its lease ends. Run by 'hasys renew'."""
    from hasys.guard.standin import run

    run(load(path))


@telemetry.command("run")
@_CONFIG_OPTION
def telemetry_run(path: Path) -> None:
    """Run the telemetry process."""
    from hasys.cli.extras import requires_extra

    with requires_extra("telemetry"):
        from hasys.telemetry.main import run

    run_role("telemetry", load(path), run)


@health.command("run")
@_CONFIG_OPTION
def health_run(path: Path) -> None:
    """Run the health process."""
    from hasys.health.main import run

    run_role("health", load(path), run)


def member_roles(config: NodeConfig) -> tuple[str, ...]:
    """The processes of this member, in start order: an observer at home has no store, a witness has nothing else."""
    store = ("store",) if config.me.has_store else ()
    telemetry = ("telemetry",) if config.telemetry is not None else ()
    health = ("health",) if config.health is not None else ()
    return (*store, "guard", "agent", *telemetry, *health) if config.me.runs_groups else (*store, *telemetry)


def _supervise(config: NodeConfig) -> int:
    from hasys.cli.supervisor import RoleSpec, Supervisor, SupervisorConfig

    names = member_roles(config)
    plan = SupervisorConfig(
        roles=[
            RoleSpec(
                name,
                hasys_command(config, name, "run"),
                realtime=name == "guard",
                vital=name == ("guard" if "guard" in names else "store"),
                max_restart_delay=max_restart_delay(config, name),
            )
            for name in names
        ],
        run_dir=config.run_dir,
        log=config.log,
        hand_over_command=hasys_command(config, "node", "hand-over") if config.me.runs_groups else (),
        on_stopped={"agent": lambda: _kill_remaining_groups(config)},
    )
    return Supervisor(plan).run()


def max_restart_delay(config: NodeConfig, role: str) -> float:
    """Most seconds before a process that ended is started again. It must be back well before others draw conclusions:
    the guard fences when the agent stays away for the grace time, and an address falls silent when the guard does for
    a TTL. The start itself takes its time too, more on a busy machine."""
    timing = config.seed_timing()
    delays = {"guard": timing.ttl / 5, "agent": timing.agent_grace / 10, "store": 2.0, "telemetry": 30.0, "health": 2.0}
    return delays[role]


def _kill_remaining_groups(config: NodeConfig) -> None:
    """Processes of groups that nobody took over: the node stops, so they stop, while the guard still has the lease."""
    from hasys import cgroup

    root = cgroup.mount_point()
    if root is not None:
        with contextlib.suppress(OSError):  # the guard's plan stays: its next start fences what is left
            cgroup.kill(cgroup.node_path(root, config.instance) / "groups")
