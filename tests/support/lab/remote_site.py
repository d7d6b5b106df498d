"""A cluster with two nodes and a witness at the primary site, and dr1 at a remote site behind an optional WAN link."""

from hasys.lab.cluster import address_manifest, group_manifest
from hasys.lab.shell import until
from tests.support.lab.instrumented import Cluster, Lab
from tests.support.lab.lines import Way
from tests.support.lab.replicated_directory import DirectoryWorkload, manifest, mount_node_disks

PRIMARY_SITE_MEMBERS = ("n1", "n2", "w")
REMOTE_SITE = "busan"
REMOTE_VIP = "10.77.0.110"
"""The address of the group at the remote site."""
SLOW_WAN = Way(delay=0.05, loss=0.01)
"""A link with a round-trip time of 100 ms and 1% packet loss in each direction."""
SHOP_PRIORITIES = {"n1": 100, "n2": 50, "dr1": 0}


def start_two_sites(lab: Lab, wan: Way | None = None, profile: str = "default") -> Cluster:
    """Start the cluster and wait until it is ready. Each node has its own disk for a replicated directory."""
    if wan is not None:
        lab.line("dr1", wan)
    cluster = Cluster(lab, observers=("dr1",), options=("--site", f"dr1={REMOTE_SITE}"), profile=profile)
    cluster.start()
    mount_node_disks(cluster)
    cluster.wait_ready()
    return cluster


def start_shop(cluster: Cluster, address: str = "", remote_address: str = REMOTE_VIP) -> DirectoryWorkload:
    """Run a group with a replicated directory on n1, and wait until the replica on dr1 is consistent.

    Clients reach the group at ``address`` at the primary site and at ``remote_address`` at the remote site.
    """
    base = manifest(address) if address else manifest()
    primary_manifest = base.replace(group_manifest("shop"), group_manifest("shop", SHOP_PRIORITIES)).replace(
        "eth0", "eth0, nodes: [n1, n2]"
    )
    cluster.apply(
        primary_manifest
        + address_manifest(f"{remote_address}/24", "there", "shop").replace("eth0", "eth0, nodes: [dr1]")
    )
    workload = DirectoryWorkload(cluster, cluster.lab.record.data / "answered")
    cluster.wait_running("shop", "n1", timeout=60)
    until(lambda: workload.replica_states().get("dr1") == "Following", 90, "dr1 to have a whole state")
    return workload
