"""Actions and checks that the tests of the guides to administration share."""

import json
import shutil

from hasys.lab.shell import until
from tests.e2e.manual.servers import WAIT_SECONDS, Servers

WEB = "http://192.0.2.100:8080/"
ORDERS = "psql -h 192.0.2.120 -U postgres -At -c 'select item from orders'"


def run(servers: Servers, machine: str, command: str, *, status: int = 0, answers: str | None = None) -> str:
    """Type a command that a page names in its prose, add it to the transcript, and return its output."""
    result = servers.type(machine, command, answers)
    print(f"(prose) {machine}# {command}\n{result.output}\n(exit status {result.status})", flush=True)
    assert result.status == status
    return result.output


def refusal(servers: Servers, machine: str, command: str) -> str:
    """Type a command that must be refused, and return its message without line breaks."""
    return " ".join(run(servers, machine, command, status=1).split())


def set_editor(servers: Servers, script: str) -> None:
    """Select a shell script as root's text editor on n1. Its argument is the file."""
    servers.write("n1", "editor", f"#!/bin/sh\nset -e\n{script}\n")
    servers["n1"].run("chmod +x editor && ln -sf /root/editor /etc/alternatives/editor")


def create_page(servers: Servers, machine: str) -> None:
    """Give a further server the files of the manual's group ``web``."""
    servers.write(machine, "/srv/tutorial/index.html", f"Hello from {machine}\n")


def create_orders(servers: Servers) -> None:
    """Create the group ``db`` with one row, which :data:`ORDERS` selects."""
    servers.create_database()
    for statement in ("create table orders (item text)", "insert into orders values ('keyboard')"):
        run(servers, "n1", f'psql -h 192.0.2.120 -U postgres -c "{statement}"')


def node_states(servers: Servers, machine: str = "n1") -> dict[str, str]:
    """Return the column STATE of ``hasys status`` by node."""
    return {node["name"]: node["state"] for node in servers.status(machine)["nodes"]}


def wait_state(servers: Servers, node: str, state: str, machine: str = "n1") -> None:
    """Wait until ``hasys status`` shows a node in the given state."""
    servers.wait_success(machine, f"hasys status -o wide | grep -E '^{node} .* {state}\\b'")


def wait_voting(servers: Servers, *names: str) -> None:
    """Wait until ``hasys node list`` shows exactly these members, each as the leader or a follower."""

    def is_reached() -> bool:
        result = servers["n1"].run("hasys node list -o json", check=False)
        members = [] if result.status else json.loads(result.output)["members"]
        is_voting = {member["name"]: member["state"] in ("Leader", "Follower") for member in members}
        return is_voting == dict.fromkeys(names, True)

    until(is_reached, WAIT_SECONDS, f"{names} to vote", every=1)


def reinstall(servers: Servers, *names: str) -> None:
    """Cut the power of some machines, and boot them without any key, state or unit of hasys."""
    for name in names:
        servers[name].power_off()
    for name in names:
        for directory in ("etc/hasys", "etc/systemd/system", "var/lib/hasys"):
            shutil.rmtree(servers[name].disk / "files" / directory, ignore_errors=True)
        servers[name].power_on()
