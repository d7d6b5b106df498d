"""Pass a request of a ``hasys postgresql`` command to the replica on this node."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping, Sequence

from hasys.model import major_upgrade_steps
from hasys.model.coded_messages import msg
from hasys.model.database_request import DatabaseRequest
from hasys.model.errors import Refused
from hasys.reconciler.replicas.postgresql import backup_requests, database_config_requests, restore_requests
from hasys.reconciler.replicas.postgresql.major_upgrade import handle_upgrade_step
from hasys.reconciler.replicas.postgresql.manager import ManagedReplica, PostgresReplicaManager

Handler = Callable[[ManagedReplica, Sequence[str]], Awaitable[str]]
"""Carries out an action with its arguments, and returns at most 4 KiB of output. It raises ``HasysError``."""

HANDLERS: Mapping[str, Handler] = {
    **backup_requests.HANDLERS,
    "list-settings": database_config_requests.list_settings,
    "change-settings": database_config_requests.change_settings,
    "reload": database_config_requests.reload,
    "restart": database_config_requests.restart,
    **restore_requests.HANDLERS,
    major_upgrade_steps.ACTION: handle_upgrade_step,
}  # fmt: skip
"""The handler of each action."""


async def handle_database_request(request: DatabaseRequest, node: str, databases: PostgresReplicaManager) -> str:
    """Carry out the request and return its output. Raise ``HasysError`` on failure."""
    replica = next((item for item in databases.replicas_of(request.group) if item.ref.name == request.name), None)
    if replica is None:
        raise Refused(
            msg("replica_rebuild.no_replica", "{node} has no such replica of {group}", node=node, group=request.group)
        )
    if request.action not in HANDLERS:
        raise Refused(
            msg(
                "database_request.unknown_action",
                "this version of hasys does not support the action {action}; upgrade it",
                action=request.action,
            )
        )
    return await HANDLERS[request.action](replica, request.arguments)
