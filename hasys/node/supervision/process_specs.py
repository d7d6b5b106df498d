"""The process roles of a member, and how the supervisor runs them."""

import contextlib
import sys
from pathlib import Path
from typing import TYPE_CHECKING

from hasys.config import NodeConfig
from hasys.config.node_yaml_parser import load
from hasys.linux import cgroup
from hasys.model.coded_messages import msg
from hasys.model.errors import ConfigRefused
from hasys.node.process_entry import hasys_command, run_core_role

if TYPE_CHECKING:
    from hasys.node.supervision.supervisor import SupervisorConfig


def member_roles(config: NodeConfig) -> tuple[str, ...]:
    """Return the process roles of this member in start order.

    An observer at the primary site has no store, and a witness has no guard and no agent.
    """
    store = ("store",) if config.me.has_store else ()
    telemetry = ("telemetry",) if config.telemetry is not None else ()
    health = ("health",) if config.health is not None else ()
    return (*store, "guard", "agent", *telemetry, *health) if config.me.runs_groups else (*store, *telemetry)


def supervise_node(path: Path) -> int:
    """Supervise the node with the node.yaml at ``path``, and return the exit status. Refuse a witness."""
    config = load(path)
    if config.me.role == "Witness":
        raise ConfigRefused(
            msg(
                "cli_node.is_witness",
                "{path}: {node} is a witness; use 'hasys witness run'",
                path=config.path,
                node=config.name,
            )
        )
    return supervise(config)


def supervise_witness(path: Path) -> int:
    """Supervise the witness with the node.yaml at ``path``, and return the exit status. Refuse a node."""
    config = load(path)
    if config.me.role != "Witness":
        raise ConfigRefused(
            msg(
                "cli_witness.not_a_witness",
                "{path}: {node} is not a witness; use 'hasys node run'",
                path=config.path,
                node=config.name,
            )
        )
    return supervise(config)


def supervise(config: NodeConfig) -> int:
    """Run the member's processes under a supervisor, and return its exit status."""
    if sys.platform == "win32":  # A witness has only the store, and its Windows service restarts it.
        run_core_role("store", config.path)
        return 0
    from hasys.node.supervision.supervisor import Supervisor

    return Supervisor(_plan_supervision(config), lambda: _plan_supervision(load(config.path))).run()


def _plan_supervision(config: NodeConfig) -> SupervisorConfig:
    from hasys.node.supervision.supervisor import RoleSpec, SupervisorConfig

    names = member_roles(config)
    return SupervisorConfig(
        roles=[
            RoleSpec(
                name,
                hasys_command(config, name, "run"),
                realtime=name == "guard",
                vital=name == ("guard" if "guard" in names else "store"),
                max_restart_delay=max_restart_delay(config, name),
                restart_statuses=restart_statuses(config, name),
                max_silence=10.0 if name == "guard" else 30.0,  # The groups are down while the guard hangs.
            )
            for name in names
        ],
        run_dir=config.run_dir,
        log=config.log,
        hand_over_command=hasys_command(config, "node", "hand-over") if config.me.runs_groups else (),
        on_stopped={"agent": lambda: _kill_remaining_groups(config)},
    )


def restart_statuses(config: NodeConfig, role: str) -> tuple[int, ...] | None:
    """Return the only exit statuses after which the process of ``role`` is restarted, or None if it always is.

    Without a guard, nothing would stop the programs of a lost node. The store exits with 1 to begin a new generation.
    """
    if config.auto_restart or role == "guard":
        return None
    return (0, 1) if role == "store" else (0,)


def max_restart_delay(config: NodeConfig, role: str) -> float:
    """Return the longest delay, in seconds, before the process of ``role`` is restarted.

    The process must be back well before others react to its absence. The guard fences if the agent stays away for the
    grace period, and an address is blocked if the guard stays away for one TTL. Starting takes time as well, especially
    on a busy machine.
    """
    timing = config.initial_cluster_timing()
    delays = {"guard": timing.ttl / 5, "agent": timing.agent_grace / 10, "store": 2.0, "telemetry": 30.0, "health": 2.0}
    return delays[role]


def _kill_remaining_groups(config: NodeConfig) -> None:
    """Kill the processes of groups that no other node took over, while the guard still holds the lease."""
    root = cgroup.mount_point()
    if root is not None:
        with contextlib.suppress(OSError):  # The guard keeps its plan and fences the rest on its next start.
            cgroup.kill(cgroup.node_path(root, config.instance) / "groups")
