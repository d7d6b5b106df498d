"""Quorum override: ``hasys resolve`` and ``hasys failover --force`` when the cluster has no majority.

The commands run as root on the target node and talk to its guard directly. This module does not judge whether the
override is safe. The operator takes that responsibility, the guard refuses while a leader is reachable, and the
leader's decisions apply again as soon as there is a leader. See docs/development/architecture/holding.md and
docs/guides/service-down.md.
"""

import asyncio
import os
import sys

import click

from hasys.api.client import load_context
from hasys.cli.cluster_context_selection import context_path
from hasys.cli.output_translation import echo, translate, warn
from hasys.config import NodeConfig
from hasys.model import compat
from hasys.model.coded_messages import msg
from hasys.model.errors import HasysError, Refused, Unreached
from hasys.node.recovery.isolation import require_connection
from hasys.node.recovery.quorum_override import (
    OverrideRequest,
    guard_socket_path,
    load_guard_config,
    send_override_request,
)


def override_quorum(request: OverrideRequest, store_error: HasysError) -> None:
    """Start or end a quorum override through the local guard, without the store.

    ``store_error`` is the error with which the regular operation failed. Raises ``Refused`` if a precondition is not
    met, and ``TimedOut`` if the guard or the agent does not finish in time.
    """
    cause = compat.strip_quorum_loss_prefix(str(store_error))
    socket_path = guard_socket_path(load_context(context_path()).cluster, request.node)
    if not socket_path.exists():
        if isinstance(store_error, Unreached):
            raise store_error
        raise Refused(
            msg(
                "cli_failover.no_local_guard",
                "no majority ({cause}): {group} can be moved only by running this command on {node} itself, "
                "but the guard of {node} is not on this machine ({path})",
                cause=cause,
                group=request.group,
                node=request.node,
                path=socket_path,
            )
        )
    if os.geteuid() != 0:
        raise Refused(
            msg("cli_failover.override_needs_root", t"no majority ({cause}): only root can override the quorum")
        )
    if request.active:
        if (config := asyncio.run(load_guard_config(socket_path))) is not None:
            require_connection(config)
        _warn_and_confirm(request, cause, config)
    echo(asyncio.run(send_override_request(request, socket_path, warn)))


def _warn_and_confirm(request: OverrideRequest, cause: str, config: NodeConfig | None) -> None:
    """Print the split-brain warning and ask for confirmation, unless ``--yes`` was given."""
    warn(msg("cli_failover.no_majority", t"no majority: {cause}"))
    warn(_split_brain_warning(request, config))
    if request.confirmed:
        return
    if not sys.stdin.isatty():
        raise Refused(
            msg(
                "cli_failover.not_confirmed",
                "not confirmed, so nothing was done; run this command on a terminal, or add --yes in a script",
            )
        )
    click.confirm(
        translate(
            msg("cli_failover.confirm_override", t"Override the quorum and run {request.group} on {request.node}"),
            err=True,
        ),
        abort=True,
        err=True,
    )


def _split_brain_warning(request: OverrideRequest, config: NodeConfig | None) -> str:
    """Return the conditions under which the override is safe, which depend on the cluster's two-node policy."""
    if config and config.policy:
        return msg(
            "cli_failover.two_node_warning",
            "WARNING: two nodes, policy {policy}: {others} serves {group} as long as it has power, "
            "even if {node} cannot reach it.\n"
            "  Confirm only if {others} is off, "
            "and stays that way until its link to {node} works again.\n"
            "  Otherwise both nodes serve the same address and write the same data, "
            "and the writes of one will be lost.\n"
            "  {node} runs {group} with its last known settings until the nodes reconnect; "
            "the group then stays where it is serving.",
            policy=config.policy,
            others=", ".join(
                member.name for member in config.members if member.name != request.node and member.runs_groups
            ),
            group=request.group,
            node=request.node,
        )
    warning = msg(
        "cli_failover.override_warning",
        "WARNING: there is no majority, so only your confirmation prevents a second node from running {group}.\n"
        "  Confirm only if no other node runs it, and the other nodes cannot form a majority "
        "that {node} cannot reach:\n"
        "  they are powered off, or their links to {node} work. If a majority exists elsewhere, both sides serve the\n"
        "  same address and write the same data, and the writes of one side will be lost.\n"
        "  {node} runs {group} with its last known settings until a majority responds; the majority then decides.",
        group=request.group,
        node=request.node,
    )
    # A node that was absent cannot know whether the others have entered that mode.
    last_node = msg(
        "cli_failover.last_node_warning",
        "In the last-node mode, a node serves even without a majority: every other server must be powered off.",
    )
    return warning + "\n  " + last_node
