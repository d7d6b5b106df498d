"""Forward API calls from the browser to a cluster on behalf of the user. The cluster checks the permissions."""

import logging

from google.protobuf.message import Message
from google.protobuf.message_factory import GetMessageClass

from hasys.api.client import INVENTORY_TIMEOUT, TIMEOUT
from hasys.api.schema.errors import ElevationRequired
from hasys.manager.auth.accounts import AccountStore
from hasys.manager.cluster_registry import ClusterRegistry
from hasys.manager.rpc_dispatch import ReauthenticationRequired, Requester
from hasys.model.coded_messages import msg
from hasys.model.errors import HasysError, NotFound
from hasys.v1 import api_pb2

log = logging.getLogger("hasys.manager")

READ_ONLY_METHODS = frozenset((
    "Get", "List", "Ask", "Inventory", "Describe", "TryMonitor", "ListMembers", "ReadFile", "ListOcfAgents",
    "DescribeOcfAgent",
))  # fmt: skip
"""The methods that change nothing, so they can be retried without a request ID."""


class Gateway:
    """Forwards every unary RPC of proto/hasys/v1/api.proto from the browser to a cluster, on the user's behalf."""

    def __init__(self, clusters: ClusterRegistry, accounts: AccountStore) -> None:
        self._clusters = clusters
        self._accounts = accounts
        self._message_types = {
            f"{service.full_name}/{rpc.name}": (GetMessageClass(rpc.input_type), GetMessageClass(rpc.output_type))
            for service in api_pb2.DESCRIPTOR.services_by_name.values()
            for rpc in service.methods
            if not rpc.server_streaming
        }

    def request_type(self, path: str) -> type[Message]:
        """Return the request type of the RPC at ``path``. Raises ``NotFound``."""
        if path not in self._message_types:
            raise NotFound(msg("manager_api.unknown_method", "unknown API method {path!r}", path=path[:100]))
        return self._message_types[path][0]

    async def forward(self, cluster: str, path: str, request: Message, requester: Requester) -> Message:
        client = await self._clusters.find(cluster).client_for_user(
            requester.current_user, elevated=requester.recently_authenticated
        )
        is_mutation = path.rpartition("/")[2] not in READ_ONLY_METHODS
        timeout = INVENTORY_TIMEOUT if ".Nodes/" in path or ".Tasks/" in path else TIMEOUT  # These RPCs use machines.
        try:
            response = await client.call(
                f"/{path}", request, self._message_types[path][1], timeout, changes=is_mutation
            )
        except ElevationRequired:
            raise ReauthenticationRequired from None
        if isinstance(request, api_pb2.SubmitTaskRequest) and isinstance(response, api_pb2.Task):
            await self._audit_task(response, requester)
        return response

    async def _audit_task(self, task: api_pb2.Task, requester: Requester) -> None:
        """Record a task here too, because a cluster without a majority cannot add to its own history.

        The arguments can contain passwords, so only the command's name is recorded.
        """
        action = msg(
            "audit.task_submitted",
            "submitted task {id} on {node} (hasys {command}): {title}",
            id=task.id,
            node=task.node,
            command=task.spec.arguments[0][:40],
            title=task.spec.title,
        )
        try:
            await self._accounts.audit(requester.name, action, requester.address)
        except HasysError as error:  # The task exists, so the user must still receive its ID.
            log.warning("%s %s: %s", requester.name, action, error)
