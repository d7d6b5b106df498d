"""Follow the guides that change the members of a cluster."""

from __future__ import annotations

import shlex
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.e2e.install.bare_machine import CommandResult
from tests.e2e.manual.administration import (
    WEB,
    create_page,
    reinstall,
    run,
    set_editor,
    wait_state,
    wait_voting,
)
from tests.e2e.manual.images import Images
from tests.e2e.manual.reader import Reader
from tests.e2e.manual.servers import Servers
from tests.support.lab.environment import lab_or_skip

pytestmark = [pytest.mark.lab, pytest.mark.long]

SCREEN = "/root/screen"


class RecordingServers(Servers):
    """Records the screen of ``hasys member replace``, which prints a token and then waits until it is used."""

    def type(self, machine: str, command: str, answers: str | None = None) -> CommandResult:
        if command.startswith("hasys member replace"):
            command = f"script --quiet --return --flush --command {shlex.quote(command)} {SCREEN}"
        return super().type(machine, command, answers)


@pytest.fixture
def servers(images: Images) -> Iterator[Servers]:
    with lab_or_skip() as lab:
        yield RecordingServers(lab, images)


def add_node_in_editor(servers: Servers, name: str) -> None:
    set_editor(servers, f"""cat "$1"; sed -i 's/^\\( *\\)- name: n1$/\\1- name: {name}\\n&/' "$1" """)


def remove_node_in_editor(servers: Servers, name: str) -> None:
    set_editor(servers, f"""sed -zi 's/ *- name: {name}\\n\\( *priority: [0-9]*\\n\\)\\?//' "$1" """)


@pytest.mark.page("guides/members.md")
def test_members(servers: Servers, page: Reader) -> None:
    servers.create_cluster()
    servers.create_web()
    servers.boot("n3", "n4")
    create_page(servers, "n3")
    create_page(servers, "n4")

    assert "warning" in page.run_through("hasys member add")
    page.run_through("hasys join")
    wait_voting(servers, "n1", "n2", "n3", "w")
    add_node_in_editor(servers, "n3")
    page.run_through("hasys edit")
    run(servers, "n1", "hasys switchover web --to n3")
    servers.wait_page(WEB, "Hello from n3")

    page.run_through("hasys leave", answers="y")
    servers.wait_page(WEB, "Hello from n1")
    wait_voting(servers, "n1", "n2", "w")
    servers["n3"].run("test ! -e /etc/hasys/shop")

    page.run_through("hasys join")
    wait_state(servers, "n3", "Ready")
    run(servers, "n1", "hasys edit group web")
    run(servers, "n1", "hasys switchover web --to n3")
    servers.wait_page(WEB, "Hello from n3")
    run(servers, "n3", "hasys leave --yes", status=1)
    remove_node_in_editor(servers, "n3")
    page.run_through("hasys uninstall", answers="y")
    page.run_through("rm -r")
    servers.wait_page(WEB, "Hello from n1")
    wait_voting(servers, "n1", "n2", "w")

    run(servers, "n1", "hasys invite n2", status=1)
    reinstall(servers, "n2")
    wait_state(servers, "n2", "Lost")
    page.run_through("n2# hasys join")
    wait_voting(servers, "n1", "n2", "w")
    servers.wait_redundant("web")

    servers["n2"].power_off()
    wait_state(servers, "n2", "Lost")
    remove_node_in_editor(servers, "n2")
    page.run_through("hasys edit")
    with ThreadPoolExecutor() as second_terminal:
        replacement = second_terminal.submit(page.run_through, "hasys member replace")
        page.outputs.append(servers.wait_success("n1", f"grep 'hasys join' {SCREEN}"))
        page.run_through("n4# hasys join")
        assert "replaced n2 with n4" in replacement.result()
    add_node_in_editor(servers, "n4")
    page.run_through("hasys edit")
    wait_voting(servers, "n1", "n4", "w")
    servers.wait_redundant("web")
    run(servers, "n1", "hasys switchover web --to n4")
    servers.wait_page(WEB, "Hello from n4")

    change_address(servers, page)
    move_member(servers)


def move_member(servers: Servers) -> None:
    """Move the member n4 to the machine n3, and run the group there."""
    run(servers, "n4", "hasys uninstall", answers="y")
    run(servers, "n4", "scp -rpq /etc/hasys/shop 192.0.2.14:/etc/hasys/")
    servers["n4"].power_off()
    servers["n3"].run("ip addr add 192.0.2.25/24 dev eth0")
    run(servers, "n3", "hasys install --config /etc/hasys/shop/n4/node.yaml --start")
    servers.wait_redundant("web")
    run(servers, "n1", "hasys switchover web --to n4")
    servers.wait_page(WEB, "Hello from n3")


def change_address(servers: Servers, page: Reader) -> None:
    """Change the address of n4, which runs the group, and check that it votes and serves again."""
    page.run_through("hasys uninstall", answers="y")
    servers.wait_page(WEB, "Hello from n1")
    page.run_through("rm -r")
    run(servers, "n4", "sed -i s/192.0.2.15/192.0.2.25/ /etc/network/interfaces")
    run(servers, "n4", "reboot")
    page.run_rest()
    wait_voting(servers, "n1", "n4", "w")
    servers.wait_redundant("web")
    assert "192.0.2.25" in run(servers, "n1", "hasys member list")
    run(servers, "n1", "sed -i s/192.0.2.12/192.0.2.25/ /etc/hasys/shop/client/client.yaml")
    run(servers, "n4", "hasys switchover web --to n4")
    servers.wait_page(WEB, "Hello from n4")
