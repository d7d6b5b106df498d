"""Follow the fence agent sections of the fencing guide. tests/e2e/vm/test_guides.py covers the watchdog."""

import pytest

from tests.e2e.manual.management_board import management_board
from tests.e2e.manual.reader import Reader
from tests.e2e.manual.servers import Servers

pytestmark = [pytest.mark.lab, pytest.mark.long]

WEB = "http://192.0.2.100:8080/"


@pytest.mark.page("advanced/fence-agents.md")
@pytest.mark.page("guides/platforms.md", "Find out why a node was reset")
def test_fence_agent(servers: Servers, pages: Reader) -> None:
    servers.create_cluster()
    servers.create_web()
    with management_board(servers, "n1", "change-me") as board:
        pages.run_through("apt install")
        board.replace_ipmitool("n2")
        pages.run_until("| fence_ipmilan")
        check_board = pages.remaining[0].text
        pages.run_through("hasys apply")
        assert board.actions == []

        servers["n1"].machine.drop()
        servers.wait_page(WEB, "Hello from n2")
        assert board.actions == ["off", "on"], "the group waits for the fence"
        assert {"FenceStarted", "NodeFenced"} <= set(pages.run_through("--reason NodeFenced").split())
        servers.lab.heal()
        assert servers.wait_redundant("web", "n2")["active"] == "n2"
        servers.wait_success("n1", "hasys events --reason GuardFenced | grep web")
        assert "web" in pages.run_only("--reason GuardFenced")

        servers["n2"].run("hasys switchover web --to n1")
        servers.wait_redundant("web")
        servers["n1"].power_off()
        board.password = "another password"
        servers.wait_success("n2", "hasys events --reason FenceFailed | grep '3 attempts'")
        servers.wait_success("n2", "hasys status | grep Blocked")
        assert servers.get(WEB) == ""
        board.password = "change-me"
        assert servers.type("n2", check_board).status == 2
        assert servers.type("n2", "hasys fence-confirm n1", "y").status == 0
        servers.wait_page(WEB, "Hello from n2")
        servers["n1"].power_on()
        servers.wait_redundant("web")

        pages.run_rest()
        servers["n2"].run("hasys switchover web --to n1")
        servers.wait_redundant("web")
        servers["n1"].power_off()
        servers.wait_page(WEB, "Hello from n2")
        assert board.actions == ["off", "on"]
