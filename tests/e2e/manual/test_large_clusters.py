"""Follow the guide to large clusters, with one observer."""

import pytest
import yaml

from tests.e2e.manual.reader import Reader
from tests.e2e.manual.servers import Servers

pytestmark = [pytest.mark.lab, pytest.mark.long]

GROUP = """\
{apiVersion: hasys/v1, kind: Group, metadata: {name: web}, spec: {nodes: [{name: n4}]}}
---
{apiVersion: hasys/v1, kind: VirtualIP, metadata: {name: web-ip, group: web}, spec: {address: 192.0.2.100/24}}
"""
PING = "ping -c 1 -W 5 192.0.2.100"


@pytest.mark.page("advanced/large-clusters.md")
def test_large_cluster(servers: Servers, page: Reader) -> None:
    servers.boot("n1", "n2", "n3", "n4")
    page.run_through("hasys apply -f timing.yaml")
    servers.write("n1", "groups.yaml", GROUP)
    servers["n1"].run("hasys apply -f groups.yaml --wait")
    servers["n2"].run(PING)

    page.run_through("hasys status")
    assert [node["state"] for node in servers.status()["nodes"]] == ["Ready"] * 4
    wanted = yaml.safe_load(servers["n1"].run("cat timing.yaml").output)["spec"]["timing"]
    shown = yaml.safe_load(page.run_rest())
    print(shown)
    assert shown["spec"]["timing"]["ttl"] == wanted["ttl"]

    servers["n1"].run("sed -i '/^  timing:/,$d' timing.yaml && hasys apply -f timing.yaml")
    assert "ttl: 5s" in servers["n1"].run("hasys config get cluster -o yaml").output
    servers["n2"].run(PING)
