"""Find the units of an idle application, move them together, and give them back."""

import json

import pytest

from tests.e2e.applications.office import VIP, Office, open_office
from tests.e2e.applications.shop import SHOP, SHOP_PACKAGES

pytestmark = [pytest.mark.lab, pytest.mark.long]

UNITS = ["mariadb.service", "php8.2-fpm.service", "nginx.service"]


def states(office: Office, node: str) -> list[str]:
    names = " ".join(UNITS)
    return office[node].run(f"systemctl is-enabled {names}; systemctl is-active {names}", check=False).output.split()


def test_idle_stack_moves_together_and_is_given_back(images):
    with open_office(images, SHOP, second=SHOP_PACKAGES) as office:

        def get(host: str, query: str = "") -> str:
            options = ("-sS", "--noproxy", "*", "-H", "Cookie: PHPSESSID=" + "a" * 26)
            return office.lab.client.run("curl", *options, f"http://{host}/{query}")

        office.sh("n1", "systemctl disable -q php8.2-fpm")
        before = states(office, "n1")
        (application,) = json.loads(office["n1"].run("hasys protect --list -o json").output)["applications"]
        assert sorted(application["units"]) == sorted(UNITS)
        assert "visits=1" in get("192.0.2.11", "?add=1")

        office.sh("n1", f"hasys protect mariadb --group shop --address {VIP} --yes")
        office.wait_redundant("shop")
        office.sh("n1", "hasys switchover shop --to n2 --yes")
        assert {"host=n2", "orders=1", "uploads=1", "visits=2"} <= set(get(VIP).split())

        office.sh("n1", "hasys unprotect shop --yes")
        assert {"orders=1", "visits=3"} <= set(get("192.0.2.12").split())
        assert states(office, "n2") == before
        assert states(office, "n1") == ["disabled"] * 3 + ["inactive"] * 3
