"""Quorum override: ``hasys resolve`` and ``hasys failover --force`` when the cluster has no majority.

The commands run as root on the target node and talk to its guard directly. This module does not judge whether the
override is safe. The operator takes that responsibility, the guard refuses while a leader is reachable, and the
leader's decisions apply again as soon as there is a leader. See docs/decisions/0005-an-operators-oath.md and
docs/scenarios/no-majority.md.
"""

from __future__ import annotations

import asyncio
import os
import sys

import click

from hasys.api.client import load_context
from hasys.cli.context import context_path
from hasys.config import NodeConfig
from hasys.model import compat
from hasys.model.errors import HasysError, Refused, Unreached
from hasys.node.quorum_override import OverrideRequest, guard_socket_path, load_guard_config, send_to_guard

OVERRIDE_WARNING = """\
WARNING: there is no majority, so nothing but your word keeps a second node from running {group}.
  Say yes only if no other node runs it, and none can get a majority that {node} does not hear: they are switched off,
  or their cables to {node} work. If a majority exists elsewhere, both sides serve the same address and write the
  same data: what one of them writes will be lost.
  {node} runs {group} as it last knew it, until a majority answers; then the majority decides."""

TWO_NODES_WARNING = """\
WARNING: two nodes, policy {policy}: {others} serves {group} as long as it has power, whether {node} hears it or not.
  Say yes only if {others} is off, or its {group} is stopped, and stays so until the link to {node} works again:
  else both serve the same address and write the same data, and what one of them writes will be lost.
  {node} runs {group} as it last knew it, until both see each other; then it stays where it serves."""


def override_quorum(request: OverrideRequest, store_error: HasysError) -> None:
    """Start or end a quorum override through the local guard, without the store.

    ``store_error`` is the error with which the regular operation failed. Raises ``Refused`` if a precondition is not
    met, and ``TimedOut`` if the guard or the agent does not finish in time.
    """
    cause = compat.strip_no_majority(str(store_error))
    socket_path = guard_socket_path(load_context(context_path()).cluster, request.node)
    if not socket_path.exists():
        if isinstance(store_error, Unreached):
            raise store_error
        raise Refused(
            f"no majority ({cause}): then {request.group} can only be moved on {request.node} itself,"
            f" and no guard of {request.node} is here ({socket_path})"
        )
    if os.geteuid() != 0:
        raise Refused(f"no majority ({cause}): without one this works as root only")
    if request.active:
        _warn_and_confirm(request, cause, asyncio.run(load_guard_config(socket_path)))
    click.echo(asyncio.run(send_to_guard(request, socket_path, lambda line: click.echo(line, err=True))))


def _warn_and_confirm(request: OverrideRequest, cause: str, config: NodeConfig | None) -> None:
    """Print the split-brain warning and ask for confirmation, unless ``--yes`` was given."""
    others = ", ".join(m.name for m in config.members if m.name != request.node) if config else ""
    template = TWO_NODES_WARNING if config and config.policy else OVERRIDE_WARNING
    click.echo(f"no majority: {cause}", err=True)
    policy = config.policy if config else ""
    click.echo(template.format(group=request.group, node=request.node, others=others, policy=policy), err=True)
    if request.confirmed:
        return
    if not sys.stdin.isatty():
        raise Refused("not confirmed: nothing was done; on a terminal it asks, in a script add --yes")
    click.confirm(f"Run {request.group} on {request.node} on your word", abort=True, err=True)
