"""Run a step of ``hasys protect`` or ``hasys unprotect`` on a node.

Each step is an operation of type ``Run``, so it needs the administrator's role and appears in the history.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from hasys.api.schema.prose_fields import get_prose
from hasys.model.coded_messages import concat, msg
from hasys.model.errors import Refused
from hasys.util import dataclass_json
from hasys.v1 import objects_pb2 as pb
from hasys.workflows.operations import TIMEOUT_MARGIN_SECONDS, run_operation

if TYPE_CHECKING:
    from hasys.api.client import Client

_SLOW_STEPS = ("take-over", "hand-back", "remove-metadata")
"""The steps that wait for a service to stop or start, or that may copy data."""
_TIMEOUT_SECONDS, _SLOW_TIMEOUT_SECONDS = 120, 3600
_USAGE_ERROR = 2
"""The exit status of a version of hasys that does not have the steps."""


async def run_service_step(cluster: Client, node: str, step: str, argument: object, reply_type: Any = object) -> Any:
    """Run ``hasys node service STEP`` on a node, and return its reply. Raises :class:`Refused` if the step fails."""
    timeout = _SLOW_TIMEOUT_SECONDS if step in _SLOW_STEPS else _TIMEOUT_SECONDS
    argv = ["hasys", "node", "service", step, dataclass_json.encode(argument).decode()]
    spec = pb.OperationSpec(type=pb.OperationSpec.Run, internal=True, node=node, command=argv)
    spec.timeout.FromSeconds(timeout)
    status = (await run_operation(cluster, spec, timeout + TIMEOUT_MARGIN_SECONDS)).status
    last_line = status.run.output.strip().rpartition("\n")[2]
    if status.run.exit_code == _USAGE_ERROR:
        raise Refused(msg("protect.node_too_old", "{node} runs an older version of hasys; upgrade it first", node=node))
    if status.state == "Failed":
        raise Refused(concat(node, ": ", last_line.removeprefix("hasys: ") or get_prose(status, "message")))
    return None if reply_type is object else dataclass_json.decode(reply_type, last_line.encode())


async def reachable_servers(cluster: Client) -> list[str]:
    """Return the nodes whose agents can run a step now."""
    nodes = (await cluster.status()).nodes
    return [node.name for node in nodes if node.role != "Witness" and node.state in ("Ready", "Drained")]
