"""A manager's real registry of clusters, whose clients call a store in the test's process."""

from collections.abc import Callable
from pathlib import Path

import yaml

from hasys.api.schema.kinds import ref_of
from hasys.manager.cluster_registry import ACCESS_KIND, ClusterRegistry, WatchedCluster
from hasys.v1 import objects_pb2 as pb
from tests.support.api.pki import CertificateAuthority
from tests.support.cli.simulated_cluster import SimulatedCluster


def write_credentials(directory: Path, name: str = "") -> Path:
    """Create and return the directory of a joined cluster. Nothing connects to its server."""
    files = CertificateAuthority(directory).issue("office", "manager")
    files.key.chmod(0o600)
    tls = {name: str(getattr(files, name)) for name in ("ca", "certificate", "key")}
    (directory / "client.yaml").write_text(yaml.safe_dump({"cluster": name, "servers": ["127.0.0.1:1"], "tls": tls}))
    return directory


class Registry(ClusterRegistry):
    """A registry that does not follow its clusters, so the test decides when each of them learns something."""

    def __init__(self, directory: Path, clock: Callable[[], float]) -> None:
        super().__init__(directory, clock)
        self.stores: dict[str, SimulatedCluster] = {}

    def add(self, cluster_id: str) -> WatchedCluster:
        """Add a cluster that has a new store. This needs a running event loop."""
        directory, store = write_credentials(self._directory / cluster_id), SimulatedCluster(is_idle=True)
        cluster = WatchedCluster(directory, self._clock, self.notify_change, self.on_events)
        store.client.context, cluster.client = cluster.client.context, store.client
        self.stores[cluster_id] = store
        self.put(cluster)
        return cluster

    def put(self, cluster: WatchedCluster) -> None:
        self._clusters[cluster.id] = cluster

    async def set_access(self, cluster_id: str, *grants: pb.Object) -> None:
        """Replace the Access objects in a cluster's store, and let the manager read them."""
        cluster = self.find(cluster_id)
        for obj in (await cluster.client.list(ACCESS_KIND)).objects:
            await cluster.client.delete(ref_of(obj))
        if grants:
            await cluster.client.apply(grants)
        cluster.state.clear_objects()
        await cluster._load_objects_without_quorum(["Cluster", ACCESS_KIND])
