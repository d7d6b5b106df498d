"""Follow the guide to disaster recovery: add a site, move to it, lose the primary site, and return."""

import pytest

from hasys.lab.cluster import is_ready
from hasys.lab.shell import until
from tests.e2e.manual.expectations import expect_phrases, run_inline, wait_phase
from tests.e2e.manual.reader import Reader
from tests.e2e.manual.servers import WAIT_SECONDS, Servers

pytestmark = [pytest.mark.lab, pytest.mark.long]

PRIMARY_SITE = ("n1", "n2", "w")
PRIMARY_URL, REMOTE_URL = "http://192.0.2.100:8080/", "http://198.51.100.100:8080/"
FILES = "/srv/files"
TWO_SITES_MANIFEST = """\
apiVersion: hasys/v1
kind: Group
metadata: {name: web}
spec:
  nodes: [{name: n1, priority: 100}, {name: n2, priority: 50}, {name: dr1}]
---
apiVersion: hasys/v1
kind: VirtualIP
metadata: {name: web-ip, group: web}
spec: {address: 192.0.2.100/24, nodes: [n1, n2]}
---
apiVersion: hasys/v1
kind: VirtualIP
metadata: {name: web-ip-busan, group: web}
spec: {address: 198.51.100.100/24, nodes: [dr1]}
---
apiVersion: hasys/v1
kind: Application
metadata: {name: web-app, group: web}
spec:
  after: [web-ip, web-ip-busan]
  run: {command: [python3, -m, http.server, "8080"], workingDirectory: /srv/tutorial}
"""
EXISTING_DATA = """
create database shop; create table shop.orders (item varchar(20)); insert into shop.orders values ('keyboard');
create user app identified by 'secret'; grant all on shop.* to app
"""


@pytest.mark.page("guides/disaster-recovery.md")
def test_disaster_recovery(servers: Servers, page: Reader) -> None:
    page.remaining = [step for step in page.remaining if "include dr1 crm" not in step.text]  # It has its own test.
    servers.boot("n1", "n2", "dr1", native_directories=[FILES])
    servers.create_cluster()
    servers.create_web()

    _add_site(servers, page)
    _move_as_planned(servers, page)
    _lose_primary_site_and_return(servers, page)
    run_inline(servers, "n1", "hasys config delete group files")
    _resolve_split_brain(servers, page)
    _restart_primary_site_without_wan_link(servers, page)
    _lose_remote_site_during_move(servers, page)
    _remove_site(servers, page)


@pytest.mark.page("guides/disaster-recovery.md", "Add a remote site")
def test_group_from_a_module(servers: Servers, page: Reader) -> None:
    def query(address: str, statement: str) -> list[str]:
        return servers["n2"].run(f'mariadb -h {address} -u app -psecret -N shop -e "{statement}"').output.split()

    primary, remote = "192.0.2.125", "198.51.100.125"
    servers.boot("n1", "n2", software=["mariadb-server"], native_directories=["/var/lib", "/etc/mysql"])
    servers.boot("dr1", native_directories=["/var/lib", "/etc/mysql"])
    servers.create_cluster()
    servers["n1"].run(f'mariadb -e "{EXISTING_DATA}"')
    servers.follow("guides/mariadb.md", "Protect MariaDB")
    servers.wait_redundant("crm")

    page.run_through("hasys join")
    expect_phrases(page, run_inline(servers, "n1", "hasys node include dr1 crm", status=1), "--site-address busan=")
    servers["dr1"].run("! getent passwd mysql")
    page.run_rest()
    run_inline(servers, "n1", "hasys module upgrade crm --yes")
    _wait_until_all_ready(servers, "n1")
    _wait_for_replicas(servers, "n1", "n2 InSync", "dr1 Following")

    query(primary, "insert into orders values ('mouse')")
    run_inline(servers, "n1", "hasys switchover crm --to dr1")
    assert query(remote, "select item from orders order by item") == ["keyboard", "mouse"]
    assert servers["n2"].run(f"ping -c 1 -W 1 {primary}", check=False).status != 0


def _wait_until_all_ready(servers: Servers, machine: str) -> None:
    def are_ready() -> bool:
        try:
            return is_ready(servers.status(machine))
        except AssertionError, ValueError:  # The machine has no quorum yet.
            return False

    until(are_ready, WAIT_SECONDS, "all nodes to be Ready", every=1)


def _wait_for_replicas(servers: Servers, machine: str, *replicas: str) -> None:
    for replica in replicas:
        servers.wait_success(machine, f"hasys data status | tr -s ' ' | grep '{replica}'")


def _expect_served_by(servers: Servers, name: str) -> None:
    serving, idle = (REMOTE_URL, PRIMARY_URL) if name == "dr1" else (PRIMARY_URL, REMOTE_URL)
    servers.wait_page(serving, f"Hello from {name}")
    assert servers.get(idle) == ""


def _power_off_primary_site(servers: Servers) -> None:
    for name in reversed(PRIMARY_SITE):  # The Active goes last, so that no other node takes over in between.
        servers[name].power_off()


def _power_on_primary_site(servers: Servers) -> None:
    for name in PRIMARY_SITE:
        servers[name].power_on()


def _add_site(servers: Servers, page: Reader) -> None:
    """Add dr1, and also a replicated directory, so that the later steps have data to keep or to lose."""
    servers["n1"].run("cp web.yaml one-site.yaml")
    page.run_through("hasys cluster site checklist")
    run_inline(servers, "dr1", "mkdir -p /srv/tutorial && echo 'Hello from dr1' > /srv/tutorial/index.html")
    servers.write("n1", "web.yaml", TWO_SITES_MANIFEST)
    run_inline(servers, "n1", "hasys apply -f web.yaml --wait")
    expect_phrases(page, servers["n1"].run("cat checklist.txt").output, "Kim, 010-1234-5678", "dr1")
    servers.write("n1", f"{FILES}/first", "written on n1")
    run_inline(servers, "n1", f"hasys new directory {FILES} --group files && hasys apply -f files.yaml --wait")
    _wait_until_all_ready(servers, "n1")
    _wait_for_replicas(servers, "n1", "n2 InSync", "dr1 Following")
    page.run_through("hasys doctor what-if")
    run_inline(servers, "n1", "hasys data status")


def _move_as_planned(servers: Servers, page: Reader) -> None:
    page.run_through("--to dr1")
    _expect_served_by(servers, "dr1")
    page.run_through("--to n1")
    _expect_served_by(servers, "n1")

    servers.write("n1", f"{FILES}/second", "written on n1")
    page.run_through("hasys cluster site move busan", answers="y")
    page.run_through("hasys status")
    _expect_served_by(servers, "dr1")
    servers["dr1"].run(f"test -s {FILES}/second && echo 'written on dr1' >{FILES}/third")
    _wait_until_all_ready(servers, "dr1")
    _wait_for_replicas(servers, "dr1", "n1 Following", "n2 Following")
    page.run_through("hasys cluster site move n1", answers="y")
    _expect_served_by(servers, "n1")
    servers["n1"].run(f"test -s {FILES}/third")


def _lose_primary_site_and_return(servers: Servers, page: Reader) -> None:
    _wait_until_all_ready(servers, "n1")
    _wait_for_replicas(servers, "n1", "n2 InSync", "dr1 Following")
    servers.write("n1", f"{FILES}/sent", "written on n1")
    servers.wait_success("dr1", f"test -s {FILES}/sent")
    servers.lab.partition(PRIMARY_SITE, ["dr1"])
    servers["n1"].run(f"echo 'too late' >{FILES}/unsent && sync {FILES}/unsent {FILES}")
    _power_off_primary_site(servers)
    servers.lab.heal()

    page.run_through("hasys status")
    refusal = page.run_through("hasys cluster site recover", status=1)
    expect_phrases(page, refusal, "this site can take over after 10m without contact")
    takeover = page.run_through("--others-are-off", answers="y")
    expect_phrases(page, takeover, "files starts here; loses all writes after", "UTC (n1's clock)")
    wait_phase(servers, "dr1", "files", "Running")
    page.run_through("hasys status")
    _expect_served_by(servers, "dr1")
    assert servers["dr1"].run(f"ls {FILES}").output.split() == ["first", "second", "sent", "third"]

    _power_on_primary_site(servers)
    _wait_until_all_ready(servers, "dr1")
    _wait_for_replicas(servers, "dr1", "n1 Following", "n2 Following")
    expect_phrases(page, page.run_through("n1# hasys data quarantine list"), "files/files-data")
    page.run_through("hasys cluster site move n1", answers="y")
    page.run_through("hasys status")
    _expect_served_by(servers, "n1")
    assert servers["n1"].run(f"ls {FILES}").output.split() == ["first", "second", "sent", "third"]
    _wait_until_all_ready(servers, "n1")


def _resolve_split_brain(servers: Servers, page: Reader) -> None:
    servers.lab.partition(PRIMARY_SITE, ["dr1"])
    servers.wait_success("n1", "hasys status -o wide | grep '^dr1 ' | grep -vw Ready")
    run_inline(servers, "dr1", "hasys cluster site recover --others-are-off --yes")
    servers.wait_page(REMOTE_URL, "Hello from dr1")
    servers.lab.heal()
    servers.wait_success("n1", "hasys status | grep 'dr1 has taken over and is also serving'")
    page.run_through("hasys cluster site yield", answers="y")
    _wait_until_all_ready(servers, "n1")
    _expect_served_by(servers, "n1")


def _restart_primary_site_without_wan_link(servers: Servers, page: Reader) -> None:
    _power_off_primary_site(servers)
    servers.lab.partition(PRIMARY_SITE, ["dr1"])
    _power_on_primary_site(servers)
    servers.wait_success("n1", "hasys status | grep 'dr1 may have taken over and cannot be reached'")
    assert servers.get(PRIMARY_URL) == ""
    page.run_through("hasys cluster site confirm", answers="y")
    servers.wait_page(PRIMARY_URL, "Hello from")
    servers.lab.heal()
    _wait_until_all_ready(servers, "n1")


def _lose_remote_site_during_move(servers: Servers, page: Reader) -> None:
    journal = "timeout 90 journalctl --follow --no-tail --since=-1s 2>/dev/null"
    servers["n1"].run("systemd-run --unit=site-move hasys cluster site move busan --yes")
    servers["dr1"].run(f"grep -m 1 'takes over and starts a new cluster generation' <({journal})")
    servers["dr1"].power_off()
    servers["n1"].run("systemctl kill --signal=KILL site-move", check=False)
    expect_phrases(page, run_inline(servers, "n1", "hasys status"), "dr1")
    page.run_through("--others-are-off", answers="y")
    servers.wait_page(PRIMARY_URL, "Hello from")


def _remove_site(servers: Servers, page: Reader) -> None:
    servers["n1"].run("cp one-site.yaml web.yaml")
    page.run_rest()
    assert [node["name"] for node in servers.status()["nodes"]] == list(PRIMARY_SITE)
    servers.wait_page(PRIMARY_URL, "Hello from")
