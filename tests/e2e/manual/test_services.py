"""Follow the guides that protect a MariaDB server with existing data, with a module and by hand."""

import pytest

from tests.e2e.manual.expectations import expect_phrases, leave_only_outdated_replica, run_inline
from tests.e2e.manual.reader import Reader
from tests.e2e.manual.servers import Servers

pytestmark = [pytest.mark.lab, pytest.mark.long]

DATA_DIRECTORIES = ("/var/lib", "/var/www", "/srv/myapp", "/etc/mysql", "/usr/local")
EXISTING_DATA = """
create database shop; create table shop.orders (item varchar(20)); insert into shop.orders values ('keyboard');
create user app identified by 'secret'; grant all on shop.* to app
"""
MYAPP_UNIT = """\
[Service]
ExecStart=/usr/bin/python3 -m http.server 8000 --directory /srv/myapp
[Install]
WantedBy=multi-user.target
"""
LISTEN_ON_ALL_ADDRESSES = "[mysqld]\nbind-address = 0.0.0.0\n"
SECOND_DIRECTORY = """\
---
apiVersion: hasys/v1
kind: ReplicatedDirectory
metadata: {name: uploads, group: data}
spec: {path: /var/lib/uploads}
---
apiVersion: hasys/v1
kind: ReplicatedDirectory
metadata: {name: data-config, group: data}
spec: {path: /etc/mysql, exclude: [debian.cnf]}
"""


@pytest.fixture(autouse=True)
def mariadb_on_n1(servers: Servers) -> None:
    """Create a cluster in which only n1 has MariaDB, with a table and a user."""
    servers.boot("n1", software=["mariadb-server"], native_directories=DATA_DIRECTORIES)
    servers.boot("n2", native_directories=DATA_DIRECTORIES)
    servers.create_cluster()
    servers["n1"].run(f'mariadb -e "{EXISTING_DATA}"')


def _sql(address: str, statement: str) -> str:
    return f'mariadb -h {address} -u app -psecret -N shop -e "{statement}"'


def _orders(servers: Servers, address: str, machine: str = "n2") -> list[str]:
    return servers[machine].run(_sql(address, "select item from orders order by item")).output.split()


@pytest.mark.page("guides/mariadb.md", "Protect MariaDB", "Check the replication")
@pytest.mark.page("guides/protect-a-service.md", "Protect an application")
@pytest.mark.page("guides/web-and-file-servers.md", "Protect nginx or Apache")
@pytest.mark.page("guides/protect-a-service.md", "Protect one service", "Use a module")
@pytest.mark.page("guides/storage.md", "Keep a service's data on DRBD")
@pytest.mark.page("reference/modules.md")
@pytest.mark.page("guides/protect-a-service.md", "Remove the protection")
def test_protect_a_service(servers: Servers, pages: Reader) -> None:
    address = "192.0.2.125"
    refusal = run_inline(servers, "n1", f"hasys protect mariadb --address {address} --yes", status=1)
    expect_phrases(pages, refusal, "/etc/mysql/mariadb.conf.d/50-server.cnf:")
    expect_phrases(pages, pages.run_through("--dry-run"), "install the packages mariadb-server")
    servers["n2"].run("! getent passwd mysql")
    servers["n1"].run("systemctl is-active mariadb && systemctl is-enabled mariadb")
    pages.run_through("hasys protect mariadb")
    assert _orders(servers, address) == ["keyboard"]

    servers.wait_redundant("crm")
    expect_phrases(pages, pages.run_through("hasys data status"), "n2 InSync")
    expect_phrases(pages, run_inline(servers, "n2", "hasys data quarantine list"), "crm/crm-data")
    pages.run_through("--to n2")
    servers["n1"].run(_sql(address, "insert into orders values ('mouse')"))
    pages.run_through("--to n1")
    assert _orders(servers, address) == ["keyboard", "mouse"]

    pages.skip("--group shop", "tests/e2e/applications/test_discovery.py takes it on a server that runs the shop")
    _protect_web_server(servers, pages)

    servers.write("n1", "/etc/systemd/system/myapp.service", MYAPP_UNIT)
    servers["n1"].run("echo 'my page' >/srv/myapp/index.html && systemctl enable --now myapp")
    pages.run_through("hasys protect myapp")
    servers.wait_redundant("myapp")
    run_inline(servers, "n1", "hasys switchover myapp --to n2")
    servers.wait_page("http://192.0.2.124:8000/", "my page")

    pages.run_through("hasys module show")
    for step in ("n1# apt install -y drbd-utils", "n2# apt install -y drbd-utils", "data=volume"):
        pages.skip(step, "the lab's kernel has no DRBD; tests/e2e/vm covers volumes")

    pages.run_through("--set socket")
    assert _orders(servers, address) == ["keyboard", "mouse"]

    pages.run_rest()
    assert _orders(servers, "192.0.2.11") == ["keyboard", "mouse"]
    assert servers["n2"].run(f"ping -c 1 -W 1 {address}", check=False).status != 0
    assert servers["n1"].run("systemctl show --value -p Restart mariadb").output.strip() != "no"
    servers["n1"].run("systemctl is-enabled mariadb")
    servers["n2"].run("! systemctl is-enabled mariadb && ! systemctl is-active mariadb")
    servers["n2"].run("test -f /var/lib/mysql/shop/orders.ibd -a ! -e /run/systemd/system/mariadb.service.d")


def _protect_web_server(servers: Servers, page: Reader) -> None:
    url = "http://192.0.2.126/"
    run_inline(servers, "n1", "apt install -y nginx")
    servers.write("n1", "/var/www/html/index.html", "written before the installation")
    page.run_through("hasys protect nginx")
    assert servers.get(url) == "written before the installation"

    servers.wait_redundant("www")
    servers.write("n1", "/var/www/html/news.html", "written after the installation")
    run_inline(servers, "n1", "hasys switchover www --to n2")
    servers.wait_page(url, "written before the installation")
    assert servers.get(f"{url}news.html") == "written after the installation"
    assert servers.get("http://192.0.2.11/") == ""


@pytest.mark.page("guides/storage.md", "Watch the initial sync")
@pytest.mark.page("guides/mariadb.md", "Back up or dump MariaDB")
@pytest.mark.page("guides/storage.md", "Verify the replicas of a directory")
@pytest.mark.page("reference/directories.md")
@pytest.mark.page("guides/storage.md", "Replicate files without a service")
def test_directories(servers: Servers, pages: Reader) -> None:
    address = "192.0.2.170"
    run_inline(servers, "n2", "apt install mariadb-server")
    for name in ("n1", "n2"):
        servers.write(name, "/etc/mysql/mariadb.conf.d/90-shop.cnf", LISTEN_ON_ALL_ADDRESSES)
    run_inline(servers, "n1", "hasys new directory /var/lib/mysql --unit mariadb.service --address 192.0.2.170/24")
    run_inline(servers, "n1", "systemctl disable --now mariadb")
    run_inline(servers, "n2", "systemctl disable --now mariadb")
    run_inline(servers, "n1", "hasys apply -f data.yaml --wait")
    assert _orders(servers, address) == ["keyboard"]

    servers.wait_redundant("data")
    pages.run_through("--to n2")
    servers["n1"].run(_sql(address, "insert into orders values ('mouse')"))
    pages.run_through("--to n1")
    assert _orders(servers, address) == ["keyboard", "mouse"]
    servers.wait_redundant("data")
    servers["n2"].run("test -f /var/lib/mysql/shop/orders.ibd && ! touch /var/lib/mysql/file")
    servers["n1"].run("sed -i '/firstCopy/a\\  writeMode: WriteBack' data.yaml")
    run_inline(servers, "n1", "hasys apply -f data.yaml && hasys switchover data --to n2")
    servers.wait_redundant("data")
    run_inline(servers, "n1", "hasys switchover data --to n1")
    assert "WriteBack" in run_inline(servers, "n1", "hasys config get directories")
    servers.wait_redundant("data")
    pages.run_through("hasys data verify")

    servers["n1"].run(
        f"mkdir /var/lib/uploads && echo scan >/var/lib/uploads/a && echo '{SECOND_DIRECTORY}' >>data.yaml"
    )
    servers["n2"].run("mkdir /var/lib/uploads && echo other >/var/lib/uploads/a")
    servers["n1"].run("sed -i 's/after: .data-data/&, data-config/' data.yaml")
    servers["n2"].run("echo '# of n2' >>/etc/mysql/debian.cnf")
    run_inline(servers, "n1", "hasys apply -f data.yaml")
    pages.run_through("hasys start")
    servers.wait_redundant("data")
    assert servers.wait_success("n2", "grep scan /var/lib/uploads/a").strip() == "scan"
    servers["n1"].run("cd /etc/mysql && sed -i '$a # edited' debian.cnf mariadb.conf.d/90-shop.cnf")
    servers["n2"].run("cd /etc/mysql && grep edited mariadb.conf.d/90-shop.cnf && tail -1 debian.cnf | grep 'of n2'")
    servers["n2"].run("sed -i 1d /etc/mysql/mariadb.cnf 2>&1 | grep 'Read-only file system'")

    for name in ("n1", "n2"):
        servers[name].run("mkdir /usr/local/app")
    servers["n1"].run("cd /usr/local/app && mkdir log && touch data app.pid log/today")
    servers["n1"].run("echo 'port = 1' >/etc/app.conf && chmod 600 /etc/app.conf")
    pages.run_through("app.yaml")
    servers.wait_redundant("app")
    servers["n1"].run("sed -i s/1/2/ /etc/app.conf && hasys switchover app --to n2")
    assert servers["n2"].run("cd /usr/local/app && find *").output.split() == ["data", "log"]
    assert servers["n2"].run("stat -c %a /etc/app.conf && cat /etc/app.conf").output.splitlines() == ["600", "port = 2"]
    servers["n1"].run("hasys config delete group app")

    leave_only_outdated_replica(servers, "data", "n1", "n2", _sql(address, "insert into orders values ('lost')"))
    run_inline(servers, "n2", "hasys status")
    run_inline(servers, "n2", "hasys recover", answers="yes")
    assert _orders(servers, address) == ["keyboard", "mouse"]
    servers["n1"].power_on()
    assert servers.wait_redundant("data")["active"] == "n2"
    expect_phrases(pages, run_inline(servers, "n1", "hasys data quarantine list"), "data/data-data")

    run_inline(servers, "n1", "hasys config delete group data")
    run_inline(servers, "n2", "systemctl enable --now mariadb")
    assert servers["n2"].run("systemctl show --value -p Restart mariadb").output.strip() != "no"
    assert _orders(servers, "192.0.2.12", "n1") == ["keyboard", "mouse"]
    servers["n1"].run("test -d /var/lib/mysql/.hasys -a -f /var/lib/mysql/shop/orders.ibd")
