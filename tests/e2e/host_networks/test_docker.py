"""A container with ports published on the virtual IPs, under real Docker. Run with ``make host-networks``."""

import pytest

from tests.e2e.host_networks.web_service import DIRECTORY, NODES, PORT, VIP, VIP6, WebService, boot
from tests.e2e.manual.servers import Servers

pytestmark = [pytest.mark.lab, pytest.mark.long, pytest.mark.timeout(1200)]

CONTAINER = """\
  runsIn: ["web.slice/docker*.scope"]
  start: {command: [sh, -c, "timeout 60 sh -c 'until docker version; do sleep 0.2; done'; docker start web"]}
  stop: {command: [docker, stop, -t, "0", web]}
  status: {command: [sh, -c, 'test "$(docker container inspect -f "{{.State.Running}}" web)" = true']}
"""


def test_published_ports_follow_the_virtual_ips(servers: Servers) -> None:
    boot(servers, ["docker.io", "busybox-static"], ["/var/lib/docker", "/var/lib/containerd"])
    for name in NODES:
        servers[name].run("mkdir image && cp /bin/busybox image && tar -C image -c . | docker import - web")
        servers[name].run("iptables -S FORWARD | grep -x -- '-P FORWARD DROP'")
        servers[name].run("grep -x 1 /proc/sys/net/bridge/bridge-nf-call-iptables")
        servers[name].run(
            f"docker create --restart=no --cgroup-parent web.slice --name web -p {VIP}:{PORT}:80 -p [{VIP6}]:{PORT}:80 "
            f"-v {DIRECTORY}:/www web /busybox httpd -f -h /www"
        )
    servers["n1"].run("docker run --rm --pull never web /busybox true")
    servers.create_cluster()
    web = WebService(servers, CONTAINER)
    web.survive(
        "systemctl reload docker",
        "docker network create other && docker run --rm --network other web /busybox true && docker network rm other",
    )
    fetch = f"docker run --rm web /busybox timeout 10 /busybox wget -qO- http://{VIP}:{PORT}/ | grep first"
    web.survive(fetch, "systemctl restart docker")
    web.survive_on(web.standby, "systemctl stop docker.socket docker && systemctl start docker")
    web.switch_over()
    web.freeze()
    web.cut_power()
