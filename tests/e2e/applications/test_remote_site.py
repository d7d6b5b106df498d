"""An application with several units and a scheduled job gains a remote site whose server has only hasys."""

import re

import pytest

from tests.e2e.applications.images import bare, installed, wait_booted
from tests.e2e.applications.office import _NATIVE_DIRECTORIES, VIP, open_office
from tests.e2e.applications.shop import SHOP, SHOP_PACKAGES
from tests.e2e.install.bare_machine import BareMachine
from tests.e2e.manual.servers import ADDRESSES

pytestmark = [pytest.mark.lab, pytest.mark.long]

REMOTE_VIP = "198.51.100.125"
JOB_LOG = "/var/www/shop/logs/runs"


def test_application_and_its_job_continue_after_the_loss_of_the_primary_site(images):
    with open_office(images, SHOP, cluster="none") as office:
        office.add("n2", installed(images, SHOP_PACKAGES))
        office.add("w", images.installed())
        network = f"{ADDRESSES['dr1']}/24\n  up ip route replace 192.0.2.0/24 dev eth0"
        layers = images.with_checkout(bare(images, SHOP))
        office.machines["dr1"] = BareMachine(office.lab, "dr1", 7, layers, network, "", _NATIVE_DIRECTORIES)
        for machine in office.machines.values():
            wait_booted(machine)
        for name in ("n1", "n2", "w"):
            office[name].run("ip route replace 198.51.100.0/24 dev eth0")
        office.write("n1", "/etc/cron.d/shop", f"* * * * * www-data touch /tmp/ran; hostname >>{JOB_LOG}\n")
        office.create_cluster(profile="wan")
        office.sh("n1", f"hasys protect --group shop --address {VIP} --proof none --yes")
        office.wait_page(f"http://{VIP}/?add=1", "orders=1")

        added = office.sh("n1", f"hasys node add dr1 --role Observer --site busan --address {ADDRESSES['dr1']}")
        office.sh("dr1", re.findall(r"hasys join \S{20,}", added.output)[-1], "y")
        office.sh("n1", f"hasys node include dr1 shop --site-address busan={REMOTE_VIP}/24 --timeout 3m --yes")
        assert "ResourceStopped" not in office.sh("n1", "hasys events shop").output
        office.wait_redundant("shop")
        office["dr1"].run("test ! -e /tmp/ran")

        for name in ("w", "n2", "n1"):
            office[name].power_off()
        office.wait_success("dr1", "hasys cluster site recover --others-are-off --yes")
        office.wait_page(f"http://{REMOTE_VIP}/", "host=dr1 orders=1 uploads=1 invoices=1")
        office.wait_success("dr1", f"grep dr1 {JOB_LOG}")
