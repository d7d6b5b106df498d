"""Run an imported Pacemaker configuration in a cluster."""

from pathlib import Path

import pytest

from hasys.lab.shell import until
from tests.support.lab.environment import lab_or_skip
from tests.support.lab.instrumented import Cluster

pytestmark = [
    pytest.mark.lab,
    pytest.mark.deep,
    pytest.mark.timeout(300),
    pytest.mark.skipif(not Path("/usr/lib/ocf/resource.d/heartbeat/Dummy").exists(), reason="needs resource-agents"),
]

CONFIGURATION = """
node 1: N1.example.com
node 2: N2.example.com
primitive p_ip IPaddr2 params ip=10.77.0.100 cidr_netmask=32
primitive p_app Dummy params state=/run/app.state obsolete=1 op monitor interval=1s
primitive p_proxy Dummy params state=/run/proxy/state op monitor interval=1s
primitive p_batch Dummy params state=/run/batch.state op monitor interval=1s
primitive p_ping ocf:pacemaker:ping params host_list=127.0.0.1 op monitor interval=1s
group web p_ip p_app
clone proxy p_proxy
clone pings p_ping
location home web 100: N2.example.com
location connected web rule -inf: not_defined pingd or pingd lte 0
colocation web-with-proxy inf: web proxy
order proxy-first Mandatory: proxy web
colocation batch-apart -inf: p_batch web
rsc_defaults resource-stickiness=INFINITY migration-threshold=1
property stonith-enabled=false
"""


def test_group_follows_the_healthy_instances_of_a_clone() -> None:
    with lab_or_skip() as lab:
        cluster = Cluster(lab)
        cluster.start()
        cluster.wait_ready()
        for node in cluster.nodes:
            lab.machines[node].run("mkdir", "/run/proxy")
        cluster.apply(cluster.hasys("config", "import", "-", "--strict", feed=CONFIGURATION))
        cluster.wait_redundant("web", 60)
        cluster.hasys("restart", "proxy", timeout=90)
        first = cluster.wait_redundant("web", 60)
        second = next(node for node in cluster.nodes if node != first)
        cluster.wait_running("p-batch", second, 60)

        lab.machines[first].run("rm", "-r", "/run/proxy")  # The monitor action fails from now on.
        cluster.wait_running("web", second, 150)  # A group does not move for 30 s after its dependency has started.
        cluster.wait_running("p-batch", first, 60)
        until(lambda: not (lab.machines[first].root / "run/app.state").exists(), 30, "the old node to stop the agent")
        assert (lab.machines[second].root / "run/app.state").exists()
