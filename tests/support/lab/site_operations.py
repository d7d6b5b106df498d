"""Start a cluster with two sites, and lose, recover and move its primary site."""

from hasys.lab.cluster import (
    address_manifest,
    application_manifest,
    group_manifest,
    runs,
)
from hasys.lab.feed import Status
from hasys.lab.instruments import Watch
from hasys.lab.shell import until
from tests.support.bind import ZONE, NameServer
from tests.support.lab.environment import GROUP, VIP, WEB_SERVER
from tests.support.lab.instrumented import Cluster, Lab
from tests.support.lab.remote_site import PRIMARY_SITE_MEMBERS, REMOTE_VIP
from tests.support.messages import has_message

NAME = f"www.{ZONE}"
MANIFEST = (
    group_manifest(GROUP, {"n1": 100, "n2": 50, "dr1": 0})
    + address_manifest(f"{VIP}/24").replace("interface: eth0", "interface: eth0, nodes: [n1, n2]")
    + address_manifest(f"{REMOTE_VIP}/24", "web-there").replace("interface: eth0", "interface: eth0, nodes: [dr1]")
    + application_manifest(WEB_SERVER)
)


def start_two_sites(lab: Lab) -> Cluster:
    """Start a cluster with two sites, and wait until the group runs on n1."""
    cluster = Cluster(lab, observers=("dr1",), options=("--site", "dr1=busan"))
    cluster.start()
    cluster.wait_ready()
    cluster.apply(MANIFEST)
    cluster.wait_running(GROUP, "n1")
    return cluster


def lose_primary_site(lab: Lab, name_server: NameServer | None = None) -> tuple[Cluster, Watch]:
    """Start a cluster with two sites, and power the primary site off."""
    cluster = start_two_sites(lab)
    watch = lab.watch([VIP, REMOTE_VIP], cluster.nodes)
    until(lambda: watch.holders(VIP) == ["n1"], 10, "n1 to hold the address")
    if name_server is not None:
        cluster.apply(dns_name_manifest(name_server))
        until(lambda: name_server.query(NAME) == [VIP], 30, "the name to lead to n1")
    for member in reversed(PRIMARY_SITE_MEMBERS):  # The Active goes last, so that no other node takes over in between.
        lab.power_off(member)
    return cluster, watch


def all_follow_dr1(status: Status) -> bool:
    """Return whether all members follow dr1 and the group runs there."""
    is_leader, ready = status["cluster"]["leader"] == "dr1", all(node["state"] == "Ready" for node in status["nodes"])
    return is_leader and ready and runs(status, GROUP, "dr1")


def node_states(status: Status, *names: str) -> set[str]:
    return {node["state"] for node in status["nodes"] if node["name"] in names}


def recover_site(cluster: Cluster, *args: str, at: str = "dr1") -> str:
    """Run ``hasys cluster site recover``, and return its error output, or an empty string if it succeeded."""
    config = str(cluster.folder / at / "node.yaml")
    result = cluster.on_node(at, "cluster", "site", "recover", "--config", config, "--yes", *args)
    return result.stderr if result.returncode else ""


def dns_name_manifest(server: NameServer) -> str:
    spec = f"{{name: {NAME}, servers: [{server.address}], keyFile: {server.key}}}"
    return f"apiVersion: hasys/v1\nkind: DnsName\nmetadata: {{name: web-name, group: {GROUP}}}\nspec: {spec}\n"


def move_site(cluster: Cluster, site: str, active: str, leader: str = "") -> None:
    """Run ``hasys cluster site move`` from the client machine, and assert that the group runs on ``active``."""
    output = cluster.hasys("cluster", "site", "move", site, "--yes", timeout=120.0)
    assert has_message(output, "cli_site_move.done")
    status = cluster.wait(lambda s: runs(s, GROUP, active), 10, f"the group to run on {active}")
    assert leader in ("", status["cluster"]["leader"])
