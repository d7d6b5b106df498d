"""The ``Clusters`` service, which lists, adds and removes the clusters that this manager watches."""

from hasys.api.join.token import find_token
from hasys.manager.auth.accounts import AccountStore
from hasys.manager.cluster_registry import ClusterRegistry
from hasys.manager.rpc_dispatch import Requester
from hasys.manager.v1 import manager_pb2 as pb
from hasys.model.coded_messages import encode_codes, msg
from hasys.model.errors import Refused


class Clusters:
    """Manages the watched clusters. Every user may list them, but only manager administrators may change them."""

    def __init__(self, clusters: ClusterRegistry, accounts: AccountStore) -> None:
        self._clusters = clusters
        self._accounts = accounts

    async def list(self, request: pb.ListClustersRequest, requester: Requester) -> pb.ListClustersResponse:
        entries = [
            pb.ClusterEntry(
                id=cluster.id,
                name=cluster.name,
                servers=cluster.client.context.servers,
                trouble=cluster.error,
                codes=encode_codes(cluster.error),
            )
            for cluster in self._clusters
        ]
        return pb.ListClustersResponse(clusters=entries)

    async def add(self, request: pb.AddClusterRequest, requester: Requester) -> pb.ListClustersResponse:
        """Join a cluster. The token may be surrounded by other text, because users paste a command's whole output."""
        token = find_token(request.token) or request.token.strip().removeprefix("hasys manager join")
        if not token.strip():
            raise Refused(
                msg(
                    "manager_api.cluster_token_missing",
                    "paste the token that 'hasys manager invite' prints on a node of the cluster",
                )
            )
        joined = await self._clusters.join(token)
        await self._accounts.audit(
            requester.name,
            msg("audit.cluster_added", "added the cluster {cluster}", cluster=joined.name),
            requester.address,
        )
        return await self.list(pb.ListClustersRequest(), requester)

    async def remove(self, request: pb.RemoveClusterRequest, requester: Requester) -> pb.ListClustersResponse:
        """Stop watching a cluster. The cluster keeps running, and accepts this manager until it is revoked there."""
        name = self._clusters.find(request.id).name
        await self._clusters.remove(request.id)
        await self._accounts.audit(
            requester.name,
            msg("audit.cluster_removed", "removed the cluster {cluster}", cluster=name),
            requester.address,
        )
        return await self.list(pb.ListClustersRequest(), requester)
