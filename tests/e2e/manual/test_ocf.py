"""Follow the guide to OCF resources, with the nginx and the agents of this host."""

import pytest

from tests.e2e.manual.lab_shells import LabShells
from tests.e2e.manual.reader import Reader
from tests.support.lab.environment import VIP, lab_or_skip
from tests.support.lab.instrumented import Cluster

pytestmark = [pytest.mark.lab, pytest.mark.long]

PRIVATE_DIRECTORIES = """set -e
mount -t tmpfs tmpfs /var/log/nginx; mount -t tmpfs tmpfs /var/lib/nginx
mkdir /run/etc /run/etc/upper /run/etc/work
mount -t overlay -o lowerdir=/etc,upperdir=/run/etc/upper,workdir=/run/etc/work overlay /etc
mkdir -p /etc/hasys
"""
"""Keeps what the guide writes away from the host."""


@pytest.mark.page("advanced/ocf.md", "Run nginx", "Passwords")
def test_nginx_with_its_packaged_configuration(request: pytest.FixtureRequest) -> None:
    with lab_or_skip() as lab:
        cluster = Cluster(lab)
        cluster.start()
        cluster.wait_ready()
        for node in cluster.nodes:
            cluster.machine(node).run("sh", "-c", PRIVATE_DIRECTORIES)
        page = Reader(LabShells(cluster), "advanced/ocf.md", request.node.get_closest_marker("page").args[1:])
        page.values["192.0.2.100"] = VIP
        page.skip("apt install", "the lab's machines share the packages of the host")
        page.skip("systemctl disable", "the lab's machines have no systemd")
        page.run_rest()
        page.assert_finished()
        cluster.wait_redundant("web")
        assert "nginx" in lab.client.run("curl", "-sSI", "--noproxy", "*", f"http://{VIP}/")
