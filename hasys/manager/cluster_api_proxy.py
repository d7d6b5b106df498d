"""Forward API calls from the browser to a cluster on behalf of the user. The cluster checks the permissions."""

from __future__ import annotations

from google.protobuf.message import Message
from google.protobuf.message_factory import GetMessageClass

from hasys.api.client import INVENTORY_TIMEOUT, TIMEOUT
from hasys.api.schema.errors import ElevationRequired
from hasys.manager.cluster_registry import ClusterRegistry
from hasys.manager.rpc_dispatch import ReauthenticationRequired, Requester
from hasys.model.coded_messages import msg
from hasys.model.errors import NotFound
from hasys.v1 import api_pb2

READ_ONLY_METHODS = frozenset(("Get", "List", "Ask", "Inventory", "TryMonitor", "ListMembers"))
"""The methods that change nothing, so they can be retried without a request ID."""


class Gateway:
    """Forwards every unary RPC of proto/hasys/v1/api.proto from the browser to a cluster, on the user's behalf."""

    def __init__(self, clusters: ClusterRegistry) -> None:
        self._clusters = clusters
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
        client = self._clusters.find(cluster).client_for_user(
            requester.current_user, elevated=requester.recently_authenticated
        )
        is_mutation = path.rpartition("/")[2] not in READ_ONLY_METHODS
        timeout = INVENTORY_TIMEOUT if ".Nodes/" in path else TIMEOUT  # these RPCs inspect machines
        try:
            return await client.call(f"/{path}", request, self._message_types[path][1], timeout, changes=is_mutation)
        except ElevationRequired:
            raise ReauthenticationRequired from None
