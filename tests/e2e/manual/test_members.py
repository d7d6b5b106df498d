"""Follow the guides that change the members of a cluster."""

import shlex
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.e2e.install.bare_machine import CommandResult
from tests.e2e.manual.administration import (
    WEB,
    create_orders,
    create_page,
    refusal,
    reinstall,
    run,
    wait_state,
    wait_voting,
)
from tests.e2e.manual.images import Images
from tests.e2e.manual.reader import Reader
from tests.e2e.manual.servers import Servers
from tests.support.lab.environment import lab_or_skip

pytestmark = [pytest.mark.lab, pytest.mark.long]

SCREEN = "/root/screen"
PSQL = "cd /; runuser -u postgres -- psql -Atc"
ENVIRONMENT = "/etc/postgresql/15/main/environment"
"""A file of PostgreSQL that the servers do not share."""
NOTES_UNIT = """\
[Service]
StateDirectory=notes
ExecStart=python3 -m http.server --directory /var/lib/notes 8080
[Install]
WantedBy=multi-user.target
"""


class RecordingServers(Servers):
    """Records the screen of ``hasys node replace``, which prints a token and then waits until it is used."""

    def type(self, machine: str, command: str, answers: str | None = None) -> CommandResult:
        if command.startswith("hasys node replace"):
            command = f"script --quiet --return --flush --command {shlex.quote(command)} {SCREEN}"
        return super().type(machine, command, answers)


@pytest.fixture
def servers(images: Images) -> Iterator[Servers]:
    with lab_or_skip() as lab:
        yield RecordingServers(lab, images)


def replace_in_two_terminals(servers: Servers, page: Reader, new: str) -> str:
    """Take the page's next replacement on n2 and the join that it waits for, and return the replacement's output."""
    servers["n2"].run(f"rm -f {SCREEN}")
    with ThreadPoolExecutor() as second_terminal:
        replacement = second_terminal.submit(page.run_through, "hasys node replace")
        page.outputs.append(servers.wait_success("n2", f"grep 'hasys join' {SCREEN}"))
        page.run_through(f"{new}# hasys join")
        return replacement.result()


@pytest.mark.page("advanced/members.md", "Roles and states")
@pytest.mark.page("guides/servers.md", "Add a server", "Remove a server")
@pytest.mark.page("advanced/members.md", "Add an observer", "Remove a witness, an observer or a failed server")
@pytest.mark.page("guides/servers.md", "Replace a server in a cluster with a witness")
@pytest.mark.page(
    "advanced/members.md",
    "If the old server returns",
    "Reinstall a member that lost its disk",
    "Change the address of a member",
)
def test_members(servers: Servers, pages: Reader) -> None:
    servers.create_cluster()
    servers.create_web()
    servers.boot("n3", "n4")
    create_page(servers, "n3")
    create_page(servers, "n4")

    assert "warning" in pages.run_through("hasys node add")
    assert "hasys node include n3" in pages.run_through("hasys join")
    wait_voting(servers, "n1", "n2", "n3", "w")
    pages.run_through("hasys node include")
    run(servers, "n1", "hasys switchover web --to n3")
    servers.wait_page(WEB, "Hello from n3")

    pages.run_through("hasys node leave", answers="y")
    servers.wait_page(WEB, "Hello from n1")
    wait_voting(servers, "n1", "n2", "w")
    servers["n3"].run("test ! -e /etc/hasys/shop")

    pages.run_through("hasys join")
    servers["n3"].run("test ! -e /etc/hasys/shop/ca")
    run(servers, "n1", "hasys node include n3 web")
    run(servers, "n1", "hasys switchover web --to n3")
    servers.wait_page(WEB, "Hello from n3")
    run(servers, "n3", "hasys node leave --yes", status=1)
    pages.run_through("n3# hasys node leave", answers="y")
    servers["n3"].run("test ! -e /etc/hasys/shop")
    servers.wait_page(WEB, "Hello from n1")

    servers["n1"].power_off()
    servers.wait_page(WEB, "Hello from n2")
    assert "replaced n1 with n4" in replace_in_two_terminals(servers, pages, "n4")
    assert servers.status("n2")["groups"][0]["redundant"]
    for name in ("n2", "n4", "w"):
        servers.wait_success(name, "cd /etc/hasys/shop/client; grep -F .15: client.yaml && ! grep -F .11: client.yaml")
    servers["n1"].power_on()
    servers.wait_success("n1", "journalctl -b | grep 'no longer a member'")
    servers.wait_page(WEB, "Hello from n2")
    pages.run_through("n1# hasys node leave", answers="y")
    pages.run_through("rm -r")

    run(servers, "n2", "hasys node invite n4", status=1)
    reinstall(servers, "n4")
    wait_state(servers, "n4", "Lost", "n2")
    assert "replaced n4 with n4" in replace_in_two_terminals(servers, pages, "n4")
    servers.wait_redundant("web", "n2")
    run(servers, "n2", "hasys switchover web --to n4")
    servers.wait_page(WEB, "Hello from n4")

    change_address(servers, pages)
    move_member(servers)


def test_servers_with_databases_are_replaced_while_working_and_after_a_failure(servers: Servers) -> None:
    def boot(*names: str) -> None:
        servers.boot(*names, software=["mariadb-server", "postgresql"], native_directories=["/var/lib", "/etc/mysql"])

    def expect_rows(name: str) -> None:
        assert servers.wait_success(name, "mariadb -Ne 'select id from crm.names'").split() == ["42"]
        query = f"{PSQL} 'select item from orders where not pg_is_in_recovery()' | grep ."
        assert servers.wait_success(name, query).split() == ["keyboard"]

    boot("n1", "n2")
    servers.create_cluster()
    create_orders(servers)
    servers.write("n1", "/etc/mysql/mariadb.conf.d/90-clients.cnf", "[mysqld]\nbind-address = 0.0.0.0\n")
    run(servers, "n1", "systemctl restart mariadb")
    run(servers, "n1", "mariadb -e 'create database crm; create table crm.names select 42 as id'")
    run(servers, "n1", "hasys protect --module mariadb --group crm --set address=192.0.2.125/24 --yes")
    servers.wait_redundant("crm")

    # The new server first lacks PostgreSQL, and then has another configuration.
    boot("n4")
    servers["n4"].run(f"echo PGTZ=Japan >>{ENVIRONMENT} && mv /etc/postgresql /etc/postgresql.off")
    command = "hasys node replace n1 n4 --address 192.0.2.15"
    run(servers, "n4", join_command(run(servers, "n2", f"{command} --timeout 1s", status=4), "n4"))
    assert "install postgresql-15" in refusal(servers, "n2", f"{command} </dev/null")  # Nobody confirms the plan.
    assert "n4" not in servers["n2"].run("hasys config get groups -o yaml").output
    servers["n4"].run("systemctl is-active mariadb && mv /etc/postgresql.off /etc/postgresql")
    assert "db may not work on n4" in " ".join(run(servers, "n2", f"{command} --timeout 20s", status=4).split())
    assert {group["active"] for group in servers.status("n2")["groups"]} == {"n1"}
    servers["n4"].run(f"sed -i /^PGTZ/d {ENVIRONMENT}")
    assert "replaced n1 with n4" in run(servers, "n2", command)

    # Nothing keeps WAL for the old server, or admits it.
    servers["n1"].power_off()
    for name in ("n2", "n4"):
        other = "n4" if name == "n2" else "n2"
        slots = f"{PSQL} 'select array_agg(slot_name) from pg_replication_slots'"
        servers.wait_success(name, f"{slots} | grep -Fx '{{hasys_member_{other}}}'")
        servers.wait_success(name, "! grep -rF 192.0.2.11 /etc/postgresql")
    for group in ("db", "crm"):
        servers.wait_redundant(group, "n2")
    servers["n2"].power_off()
    expect_rows("n4")

    # A machine on which Debian has started two empty databases takes the name of the failed server.
    boot("n3")
    command = "hasys node replace n2 n2 --address 192.0.2.14"
    run(servers, "n3", join_command(run(servers, "n4", f"{command} --timeout 1s", status=4), "n2"))
    run(servers, "n4", command)
    for group in ("db", "crm"):
        servers.wait_redundant(group, "n4")
    servers["n4"].power_off()
    expect_rows("n3")


def test_failed_server_of_a_protected_unit_is_replaced(servers: Servers) -> None:
    def boot_with_service(name: str) -> None:
        servers.boot(name, native_directories=["/var/lib"])
        servers.write(name, "/etc/systemd/system/notes.service", NOTES_UNIT)
        servers[name].run(f"systemctl enable --now notes && echo 'Notes of {name}' >/var/lib/notes/index.html")

    for name in ("n1", "n2"):
        boot_with_service(name)
    servers.create_cluster()
    run(servers, "n1", "hasys protect notes --address 192.0.2.100 --yes")
    servers.wait_redundant("notes")
    servers["n1"].power_off()
    servers.wait_page(WEB, "Notes of n1")

    boot_with_service("n4")
    command = "hasys node replace n1 n4 --address 192.0.2.15"
    run(servers, "n4", join_command(run(servers, "n2", f"{command} --timeout 1s", status=4), "n4"))
    run(servers, "n2", command)
    servers["n4"].run("! systemctl is-active notes && ! systemctl is-enabled notes")
    servers.wait_redundant("notes", "n2")
    servers["n2"].power_off()
    servers.wait_page(WEB, "Notes of n1")


def join_command(output: str, member: str) -> str:
    """Return the command that an output tells the user to run on a new member."""
    return output.partition(f"on {member}:")[2].splitlines()[0]


def move_member(servers: Servers) -> None:
    """Move the member n4 to the machine n3, and run the group there."""
    run(servers, "n4", "hasys node uninstall", answers="y")
    run(servers, "n4", "scp -rpq /etc/hasys/shop 192.0.2.14:/etc/hasys/")
    servers["n4"].power_off()
    servers["n3"].run("ip addr add 192.0.2.25/24 dev eth0")
    run(servers, "n3", "hasys install --config /etc/hasys/shop/n4/node.yaml --start")
    servers.wait_redundant("web", "n2")
    run(servers, "n2", "hasys switchover web --to n4")
    servers.wait_page(WEB, "Hello from n3")


def change_address(servers: Servers, page: Reader) -> None:
    """Change the address of n4, which runs the group, and check that it votes and serves again."""
    page.run_through("hasys node uninstall", answers="y")
    servers.wait_page(WEB, "Hello from n2")
    page.run_through("rm -r")
    run(servers, "n4", "sed -i s/192.0.2.15/192.0.2.25/ /etc/network/interfaces")
    run(servers, "n4", "reboot")
    page.run_rest()
    servers.wait_redundant("web", "n2")
    assert "192.0.2.25" in run(servers, "n2", "hasys node list")
    servers.wait_success("n2", "grep -F 192.0.2.25: /etc/hasys/shop/client/client.yaml")
    run(servers, "n4", "hasys switchover web --to n4")
    servers.wait_page(WEB, "Hello from n4")
