"""Ask the agent of one node to act on its replica of a PostgreSQL database."""

from __future__ import annotations

from typing import TYPE_CHECKING

from hasys.api.schema.prose_fields import get_prose
from hasys.model.coded_messages import concat
from hasys.model.database_request import DatabaseRequest
from hasys.model.errors import Refused, TimedOut
from hasys.v1 import objects_pb2 as pb
from hasys.workflows.operations import TIMEOUT_MARGIN_SECONDS, run_operation
from hasys.workflows.postgresql.lookup import Database

if TYPE_CHECKING:
    from hasys.api.client import Client


async def request_on_node(
    cluster: Client, database: Database, node: str, action: str, *arguments: str, timeout: float = 60.0
) -> str:
    """Have the agent on ``node`` carry out an action, and return its output. Raise ``Refused`` or ``TimedOut``."""
    metadata = database.resource.metadata
    request = DatabaseRequest(metadata.group, metadata.name, action, arguments)
    spec = pb.OperationSpec(type=pb.OperationSpec.Run, internal=True, node=node, command=request.to_command())
    spec.timeout.FromMilliseconds(round(timeout * 1000))
    status = (await run_operation(cluster, spec, timeout + TIMEOUT_MARGIN_SECONDS)).status
    if status.state == "Succeeded":
        return status.run.output
    reason = concat(node, ": ", get_prose(status.run, "outcome") or get_prose(status, "message"))
    raise TimedOut(reason) if status.run.outcome and not status.run.exited else Refused(reason)
