"""Follow the guide to promotable OCF resources, with the Redis and the agents of this host."""

import pytest

from tests.e2e.manual.lab_shells import LabShells
from tests.e2e.manual.reader import Reader
from tests.support.lab.environment import VIP
from tests.support.promotable.products import Redis
from tests.support.promotable.service import promotable_service

pytestmark = [pytest.mark.lab, pytest.mark.long, pytest.mark.timeout(600)]


@pytest.mark.page("advanced/ocf-promotable.md")
def test_promotable_redis() -> None:
    with promotable_service(Redis()) as service:
        page = Reader(LabShells(service.cluster), "advanced/ocf-promotable.md")
        page.values["192.0.2.170"] = VIP
        page.skip("apt install", "the lab's machines share the packages of the host")
        page.skip("systemctl disable", "the lab's machines have no systemd")
        page.run_through("hasys apply")
        service.wait_settled()
        page.run_through("hasys status")
        page.run_rest()
        page.assert_finished()
        assert service.wait_settled() == "n2"
