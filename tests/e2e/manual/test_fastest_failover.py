"""Follow the guide that switches a cluster to the profile ``fastest``."""

import pytest

from tests.e2e.manual.reader import Reader
from tests.e2e.manual.servers import Servers

pytestmark = [pytest.mark.lab, pytest.mark.long]


@pytest.mark.page("guides/networks.md", "Fail over in a quarter of a second")
def test_fastest_failover(servers: Servers, page: Reader) -> None:
    servers.create_cluster()
    page.run_through("profile=fastest")
    servers.wait_success("n1", "hasys status -o wide | grep -F 'profile fastest'")
    servers.wait_success("n1", "hasys doctor | grep -F 'short lease'")
    page.run_rest()
