"""Tests that the doctor finds virtual IPs in the network configuration that is loaded at boot."""

from pathlib import Path

import pytest

from hasys.node.doctor.network_configuration import find_saved

VIRTUAL_IPS = {"192.0.2.100", "2001:db8::100"}
KEYFILE = "NetworkManager/system-connections/lan.nmconnection"


@pytest.mark.parametrize(("file", "text", "count"), [
    (KEYFILE, "address1=192.0.2.11/24,192.0.2.1\naddress2=192.0.2.100/24\n[ipv6]\naddress1=2001:DB8:0::100/64", 2),
    (KEYFILE, "address1=192.0.2.10/24,192.0.2.100\ndns=192.0.2.100;\nroute1=192.0.2.100/32", 0),
    (KEYFILE, "#address2=192.0.2.100/24", 0),
    ("sysconfig/network-scripts/ifcfg-eth0", 'IPADDR1=192.0.2.100\nIPV6ADDR_SECONDARIES="::2/64 2001:db8::100/64"', 2),
    ("sysconfig/network-scripts/ifcfg-eth0", "IPADDR=192.0.2.11\nGATEWAY=192.0.2.100\nDNS1=192.0.2.100", 0),
    ("sysconfig/network/ifcfg-eth0", "IPADDR_web='192.0.2.100/24'", 1),
    ("systemd/network/lan.network.d/more.conf", "[Network]\nAddress = 192.0.2.100/24\nDNS=2001:db8::100", 1),
    ("netplan/lan.yaml", '  addresses: [192.0.2.11/24, "2001:db8::100/64"]\n  addresses:\n  - 192.0.2.100/24', 2),
    ("netplan/lan.yaml", "  nameservers:\n    addresses: [192.0.2.100]\n  routes:\n  - to: 192.0.2.100/32", 0),
    ("network/interfaces", "iface eth0 inet static\n  address 192.0.2.100\n  gateway 192.0.2.1", 1),
])  # fmt: skip
def test_only_assignments_to_an_interface_are_reported(tmp_path: Path, file: str, text: str, count: int) -> None:
    path = tmp_path / file
    path.parent.mkdir(parents=True)
    path.write_text(text)
    findings = list(find_saved(VIRTUAL_IPS, tmp_path))
    assert len(findings) == count
    assert all(str(path) in finding.fix for finding in findings)
