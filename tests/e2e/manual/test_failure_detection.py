"""Follow the guide that sets the failure detection time."""

import re

import pytest

from tests.e2e.manual.prose import run_inline
from tests.e2e.manual.reader import Reader
from tests.e2e.manual.servers import Servers

pytestmark = [pytest.mark.lab, pytest.mark.long]


@pytest.mark.page("guides/networks.md", "Set the heartbeat interval and the failure detection time")
def test_failure_detection(servers: Servers, page: Reader) -> None:
    servers.boot("n1", "n2", "w")
    commands = re.findall(r"hasys join \S{20,}", page.run_through("hasys init"))
    for name, command in zip(("n2", "w"), commands, strict=True):
        servers[name].run(command)
    servers.wait_success("n1", "hasys status -o wide | grep -F 'detection 3s (1s x 3)'")
    page.run_rest()
    run_inline(page, "n1# hasys status -o wide", "detection 2s (500ms x 4)")
