"""Test how a reversal to Patroni keeps the address on the loopback interface while vip-manager starts."""

import os
import subprocess

import pytest

from hasys.features.migration.adoption.patroni.vip_manager import VipManager, start_on_leader
from tests.support.lab.network import ip, private_network

pytestmark = [pytest.mark.lab, pytest.mark.skipif(os.geteuid() != 0, reason="needs root")]

ADDRESS = "10.9.0.7"
SYSTEMCTL = f"""#!/bin/sh
[ "$2" = start ] || exec echo ActiveState=inactive
ip address del {ADDRESS}/24 dev public
ip -o address show dev lo >"$0.loopback"
sleep 0.02  # The kernel records the creation time in hundredths of a second.
ip address add {ADDRESS}/24 dev public
"""


def loopback():
    return subprocess.run(["ip", "-o", "address", "show", "dev", "lo"], capture_output=True, text=True).stdout


@pytest.mark.parametrize("users_prefix", [None, 32, 24])
def test_loopback_has_the_address_during_the_start_and_is_unchanged_afterwards(users_prefix, tmp_path, monkeypatch):
    (tmp_path / "systemctl").write_text(SYSTEMCTL)
    (tmp_path / "systemctl").chmod(0o755)
    monkeypatch.setenv("PATH", f"{tmp_path}:{os.environ['PATH']}")
    with private_network():
        ip("link", "add", "public", "type", "veth", "peer", "name", "eth1")
        ip("address", "add", f"{ADDRESS}/24", "dev", "public")
        if users_prefix:
            ip("address", "add", f"{ADDRESS}/{users_prefix}", "dev", "lo")
        before = loopback()

        start_on_leader(VipManager("vip-manager.service", f"{ADDRESS}/24", "public"))

        assert f" {ADDRESS}/" in (tmp_path / "systemctl.loopback").read_text()
        assert loopback() == before
