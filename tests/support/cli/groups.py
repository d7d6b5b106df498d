"""Apply and list groups on a real cluster."""

from tests.support.cli.real_cluster import RealCluster

GROUP = """\
apiVersion: hasys/v1
kind: Group
metadata: {{name: {name}}}
spec: {{nodes: [{{name: {node}}}], failover: {{mode: Manual}}}}
"""


def group_names(cluster: RealCluster) -> set[str]:
    return {line.split()[0] for line in cluster.run_ok("config", "get", "groups").splitlines()[1:]}


def apply_group(cluster: RealCluster, name: str, node: str = "n1") -> None:
    cluster.run_ok("apply", "-f", "-", text=GROUP.format(name=name, node=node))
