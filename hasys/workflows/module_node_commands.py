"""Run the commands of a module on a node, and return their exit status and output."""

from __future__ import annotations

import shlex
from typing import TYPE_CHECKING

from hasys.api.schema.prose_fields import get_prose
from hasys.model.coded_messages import msg
from hasys.model.errors import Refused
from hasys.v1 import objects_pb2 as pb
from hasys.workflows.operations import TIMEOUT_MARGIN_SECONDS, run_operation

if TYPE_CHECKING:
    from hasys.api.client import Client


READY_TIMEOUT_SECONDS = 60
"""The timeout for each readiness command on a server. Such a command may have to start a daemon."""
PREPARE_TIMEOUT_SECONDS = 600
"""The timeout for each preparation command before the first apply. A database must flush its data before it stops."""


async def run_on_node(cluster: Client, node: str, command: str, timeout: int = READY_TIMEOUT_SECONDS) -> pb.RunResult:
    """Run a command as root. Raises :class:`Refused` if it did not exit, for example because the node is down."""
    spec = pb.OperationSpec(type=pb.OperationSpec.Run, internal=True, node=node, command=shlex.split(command))
    spec.timeout.FromSeconds(timeout)
    status = (await run_operation(cluster, spec, timeout + TIMEOUT_MARGIN_SECONDS)).status
    if status.state == "Failed" and not status.run.exited:
        raise Refused(
            msg(
                "module_install.command_not_run",
                "cannot run {command} on {node}: {message}",
                command=spec.command[0],
                node=node,
                message=get_prose(status, "message"),
            )
        )
    return status.run


async def run_group_operation(cluster: Client, spec: pb.OperationSpec, timeout: float) -> None:
    """Run an operation such as a stop or a start. Raises :class:`Refused` if it fails."""
    status = (await run_operation(cluster, spec, timeout)).status
    if status.state == "Failed":
        raise Refused(get_prose(status, "message"))
