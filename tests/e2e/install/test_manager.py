"""Test the web manager as a systemd service on a fresh machine."""

import shutil
from collections.abc import Sequence
from pathlib import Path

import pytest

from hasys.lab.shell import until
from tests.e2e.install.bare_machine import BareMachine
from tests.support.lab.environment import lab_or_skip

pytestmark = [pytest.mark.lab, pytest.mark.long, pytest.mark.timeout(3600)]
START_TIMEOUT_SECONDS = 120.0
"""Far more than the manager normally needs to start serving."""
FETCH_PAGE_SCRIPT = (
    "import ssl, urllib.request as ask; context = ssl.create_default_context(cafile='/var/lib/hasys-manager/page.crt');"
    " print(ask.urlopen('https://192.0.2.11:7443/', context=context).read().decode())"
)
CONTEXT = "--context shop/client/client.yaml"


def test_manager_service_serves_the_page_joins_a_cluster_and_survives_power_loss(
    rootfs: Path, packages: Sequence[Path]
) -> None:
    with lab_or_skip() as lab:
        machine = BareMachine(lab, "m1", 1, rootfs, "192.0.2.11/24")
        machine.wait_booted()
        for package in packages:
            shutil.copy(package, machine.machine.root / "root")
        machine.run("apt-get install -y -qq ./hasys_*.deb")
        assert "https://m1:7443/enter#" in machine.run("hasys manager install --start").output
        assert '<div id="page">' in machine.run(f'python3 -c "{FETCH_PAGE_SCRIPT}"').output
        fetch_help = FETCH_PAGE_SCRIPT.replace(":7443/", ":7443/help/")
        assert "<title>hasys manual</title>" in machine.run(f'python3 -c "{fetch_help}"').output
        machine.run("hasys init --cluster shop --node n1=192.0.2.11 --save-to shop")
        machine.run("hasys install --config shop/n1/node.yaml --start")
        token = machine.run(f"hasys {CONTEXT} manager invite office").output.splitlines()[-1]
        machine.run(f"hasys manager join {token}")

        def list_managers() -> str:
            return machine.run(f"hasys {CONTEXT} manager list -o json", check=False).output

        until(
            lambda: '"seen": "2' in list_managers(), START_TIMEOUT_SECONDS, "the manager to find the cluster", every=1.0
        )
        machine.power_off()
        machine.power_on()
        until(
            lambda: machine.run(f'python3 -c "{FETCH_PAGE_SCRIPT}"', check=False).status == 0,
            START_TIMEOUT_SECONDS,
            "the page",
            every=1.0,
        )
        machine.run("hasys manager install --remove")
        assert machine.run("systemctl cat hasys-manager", check=False).status != 0
