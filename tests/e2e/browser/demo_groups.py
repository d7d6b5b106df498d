"""The groups that most browser tests look at."""

from hasys.lab.cluster import address_manifest, application_manifest, group_manifest
from tests.support.lab.instrumented import Cluster

VIP, PORT = "10.77.0.100", 8080


def start_demo_groups(cluster: Cluster) -> None:
    """Start two groups: ``web`` on two nodes and ``report`` on one."""
    serve = ["python3", "-m", "http.server", str(PORT), "--directory", "/srv"]
    cluster.apply(group_manifest("web") + address_manifest(f"{VIP}/24") + application_manifest(serve))
    cluster.apply(
        group_manifest("report", nodes={"n2": 0})
        + address_manifest("10.77.0.101/24", "report-ip", "report")
        + application_manifest(["sleep", "infinity"], "report-app", "report")
    )
    cluster.wait_redundant("web")
    cluster.wait_running("report")
