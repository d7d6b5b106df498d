"""hasys beside real NetworkManager and systemd-networkd, on a cluster with a single network.

Run with ``make host-networks``.
"""

import pytest

from tests.e2e.host_networks.web_service import GATEWAY, NODES, VIP, VIP6, WebService, address6, boot, doctor
from tests.e2e.manual.servers import ADDRESSES, Servers

pytestmark = [pytest.mark.lab, pytest.mark.long, pytest.mark.timeout(1200)]

RELEASE_INTERFACE = "printf 'auto lo\\niface lo inet loopback\\n' >/etc/network/interfaces; ip address flush eth0"
"""Takes eth0 away from ifupdown."""
RENEWAL_SECONDS = 10
LEASES = "/var/lib/misc/dnsmasq.leases"


def start_dhcp_server(servers: Servers) -> None:
    """Boot the witness with a DHCP server that gives each node its usual address, and has it renewed frequently."""
    servers.boot("w", software=["dnsmasq-base"])
    hosts = " ".join(f"--dhcp-host={servers[name].machine.mac()},{ADDRESSES[name]}" for name in NODES)
    servers["w"].run(
        f"dnsmasq --port=0 --interface=eth0 --dhcp-authoritative --dhcp-range=192.0.2.0,static,2m {hosts} "
        f"--dhcp-option=option:router,{GATEWAY} --dhcp-option=option:T1,{RENEWAL_SECONDS}"
    )


def survive_renewal(web: WebService) -> None:
    """Wait until the Active has renewed its DHCP lease, and check that this had no effect."""
    lease = f"grep ' {ADDRESSES[web.active]} ' {LEASES}"
    changed = f'for i in $(seq 300); do [ "$({lease})" = "$before" ] || exit 0; sleep 0.2; done; exit 1'
    web.survive_on("w", f"before=$({lease}) && {changed}")


def test_network_manager(servers: Servers) -> None:
    boot(servers, ["network-manager"])
    start_dhcp_server(servers)
    for name in NODES:
        servers.write(name, "/etc/NetworkManager/conf.d/server.conf", "[main]\nno-auto-default=*\n")
        servers[name].run(
            f"{RELEASE_INTERFACE}; nmcli connection add type ethernet ifname eth0 con-name lan ipv4.method manual "
            f"ipv4.addresses {ADDRESSES[name]}/24 ipv4.gateway {GATEWAY} ipv6.method manual "
            f"ipv6.addresses {address6(name)}/64 && systemctl restart NetworkManager"
        )
        servers.wait_success(name, "nmcli device set eth0 managed yes; nmcli connection up lan")
    servers.create_cluster()
    web = WebService(servers)
    web.survive("nmcli connection reload && nmcli general reload", "nmcli device reapply eth0")
    web.survive("nmcli connection up lan", "systemctl restart NetworkManager && nm-online -s")
    web.survive("systemctl stop NetworkManager", "systemctl start NetworkManager && nm-online -s")
    web.switch_over()
    web.survive_on(web.standby, "nmcli device reapply eth0")
    for name in NODES:
        servers[name].run(f"! grep -r -e {VIP} -e {VIP6} /etc/NetworkManager")

    # Without a profile, NetworkManager generates one from the current addresses. Any change saves that profile.
    name = web.active
    servers[name].run(
        "systemctl stop NetworkManager && rm -r /etc/NetworkManager/system-connections/* /run/NetworkManager && "
        "systemctl start NetworkManager && nm-online -s && nmcli connection modify eth0 connection.autoconnect yes",
    )
    servers[name].run(f"grep -r {VIP} /etc/NetworkManager")
    assert any(VIP in finding["mend"] for finding in doctor(servers, name, "network profile"))
    web.cut_power()
    web.survive_on(name, "nmcli connection up eth0")

    web.survive_on(
        web.active,
        "nmcli connection modify lan ipv4.method auto ipv4.addresses '' ipv4.gateway '' && nmcli connection up lan",
    )
    survive_renewal(web)
    web.survive_on(web.active, "nmcli device reapply eth0")
    web.survive_on(web.active, "nmcli connection up lan")
    web.survive_on(web.active, "systemctl restart NetworkManager && nm-online -s")


def test_systemd_networkd(servers: Servers) -> None:
    def configure(name: str, *settings: str) -> None:
        lines = ["[Match]", "Name=eth0", "[Network]", f"Address={address6(name)}/64", *settings, ""]
        servers.write(name, "/etc/systemd/network/lan.network", "\n".join(lines))

    def static(name: str) -> tuple[str, str]:
        return f"Address={ADDRESSES[name]}/24", f"Gateway={GATEWAY}"

    boot(servers)
    start_dhcp_server(servers)
    for name in NODES:
        configure(name, *static(name))
        # systemd-networkd waits for the link-local address, so that one stays.
        servers[name].run(f"{RELEASE_INTERFACE} scope global; systemctl enable --now systemd-networkd")
        servers[name].run("/lib/systemd/systemd-networkd-wait-online --ipv4 --interface eth0:routable")
    servers.create_cluster()
    web = WebService(servers)
    restart, reconfigure = "systemctl restart systemd-networkd", "networkctl reconfigure eth0"
    web.survive("touch /etc/systemd/network/lan.network && networkctl reload", reconfigure, restart)
    web.survive("systemctl stop systemd-networkd.socket systemd-networkd", "systemctl start systemd-networkd")

    for settings in ([*static("n1"), "KeepConfiguration=static"], ["DHCP=ipv4"]):
        configure("n1", *settings)
        web.survive_on("n1", "networkctl reload")
        web.survive_on("n1", reconfigure)
        web.survive_on("n1", restart)
    survive_renewal(web)
    web.survive_on("n1", "networkctl renew eth0")
    web.switch_over()
    web.cut_power()
