"""hasys behind real firewalld and ufw, on a cluster with a single network. Run with ``make host-networks``."""

import re

import pytest

from tests.e2e.host_networks.web_service import NODES, PORT, WebService, boot, doctor
from tests.e2e.manual.servers import Servers

pytestmark = [pytest.mark.lab, pytest.mark.long, pytest.mark.timeout(1200)]


def create_cluster_with_printed_commands(servers: Servers) -> None:
    """Create the cluster behind closed firewalls, and open them only with the commands that hasys prints."""
    servers.boot("w")

    def run_and_open(name: str, command: str) -> str:
        output = servers[name].run(command).output
        print(f"{name}# {command}\n{output}")
        if name in NODES:
            servers[name].run(re.findall(r"(?m)^warning: .*?: ((?:firewall-cmd|ufw) .*)", output)[0])
        return output

    members = "--node n1=192.0.2.11 --node n2=192.0.2.12 --witness w=192.0.2.13"
    output = run_and_open("n1", f"hasys init --cluster shop {members} --start")
    for name, command in re.findall(r"on (\w+): +(hasys join \S+)", output):
        run_and_open(name, command)
    servers.wait_success("w", "hasys status -o wide | grep -c ' Ready ' | grep -qx 3")


def firewall_advice(servers: Servers, name: str) -> str:
    (finding,) = doctor(servers, name, "firewall")
    return finding["mend"]


def test_firewalld(servers: Servers) -> None:
    """The interface of n1 is not in the default zone. Both nodes use strict reverse path filters."""
    boot(servers, ["firewalld"])
    for name, zone in zip(NODES, ("internal", "public"), strict=True):
        servers[name].run("grep -qx IPv6_rpfilter=yes /etc/firewalld/firewalld.conf")
        servers[name].run("sysctl net.ipv4.conf.all.rp_filter=1 >/etc/sysctl.d/strict.conf")
        servers[name].run(f"firewall-cmd --permanent --zone={zone} --add-interface=eth0")
        servers[name].run(f"firewall-cmd --permanent --zone={zone} --add-port={PORT}/tcp && firewall-cmd --reload")
    create_cluster_with_printed_commands(servers)
    web = WebService(servers)
    web.survive("firewall-cmd --reload", "firewall-cmd --complete-reload", "systemctl restart firewalld")
    web.survive("systemctl stop firewalld", "systemctl start firewalld && firewall-cmd --state")

    servers["n1"].run("firewall-cmd --permanent --zone=internal --remove-port=7413/udp")
    web.survive_on("n1", firewall_advice(servers, "n1"))
    assert firewall_advice(servers, "n1") == ""
    web.switch_over()
    web.cut_power()


def test_ufw(servers: Servers) -> None:
    boot(servers, ["ufw"])
    for name in NODES:
        servers[name].run(f"ufw allow {PORT}/tcp && ufw --force enable")
    create_cluster_with_printed_commands(servers)
    web = WebService(servers)
    web.survive("ufw reload", "systemctl restart ufw", "ufw disable", "ufw --force enable", "ufw --force reset")

    for name in NODES:
        servers[name].run(f"ufw allow {PORT}/tcp; ufw allow from 192.0.2.0/28 to any port 7410:7413 proto tcp")
        web.survive_on(name, "ufw allow in on eth0 to any port 7413 proto udp && ufw --force enable")
    assert firewall_advice(servers, "n1") == ""
    web.switch_over()
    web.cut_power()
