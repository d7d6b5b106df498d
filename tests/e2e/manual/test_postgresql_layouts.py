"""Follow the guide to PostgreSQL installations other than Debian's, starting from a server that has data."""

import pytest

from tests.e2e.manual.expectations import run_inline
from tests.e2e.manual.postgresql_layouts import AS_POSTGRES, NO_UNIT, OWN_UNIT, PGDG, RED_HAT, Layout, install
from tests.e2e.manual.reader import Reader
from tests.e2e.manual.servers import Servers
from tests.support.databases.postgresql_versions import requires_postgresql

pytestmark = [pytest.mark.lab, pytest.mark.long, requires_postgresql(15, 17)]


def _prepare(servers: Servers, layout: Layout) -> None:
    servers.create_cluster(["postgresql"])
    for name in ("n1", "n2"):
        install(servers, name, layout)
    _run_locally(servers, "n1", layout, "alter role postgres password 'secret'; create table orders as select 1 as n")


def _run_locally(servers: Servers, name: str, layout: Layout, statement: str) -> str:
    return servers[name].run(f'{AS_POSTGRES} {layout.bin_dir}/psql -Atqc "{statement}"').output.strip()


def _add_order(servers: Servers, layout: Layout) -> str:
    """Insert a row through the virtual IP, and return the number of rows."""
    statements = "-c 'insert into orders values (1)' -c 'select count(*) from orders'"
    command = (
        f"PGPASSWORD=secret PGCONNECT_TIMEOUT=2 {layout.bin_dir}/psql -h 192.0.2.120 -U postgres -Atq {statements}"
    )
    return servers.wait_success("n2", command).strip()


@pytest.mark.page("advanced/postgresql-layouts.md", "Protect the database", "What happens to the unit")
@pytest.mark.parametrize("layout", [RED_HAT, PGDG, OWN_UNIT], ids=["red-hat", "pgdg", "own-unit"])
def test_installation_with_a_unit(servers: Servers, page: Reader, layout: Layout) -> None:
    _prepare(servers, layout)
    n1, n2 = servers["n1"], servers["n2"]
    port_setting = f"/etc/systemd/system/{layout.unit}.d/port.conf"
    servers.write("n1", port_setting, "[Service]\nEnvironment=PGPORT=5433\n")
    n1.run("systemctl daemon-reload")
    assert "port = 5433" in run_inline(servers, "n1", "hasys protect postgresql --address 192.0.2.120/24", status=1)
    n1.run(f"rm {port_setting} && systemctl daemon-reload")
    assert layout.data in run_inline(servers, "n1", "hasys new postgresql --address 192.0.2.120/24")
    if layout is not OWN_UNIT:  # The module asks for the directory of a unit with another name.
        n1.run("hasys protect --module postgresql --group db --set address=192.0.2.120/24 --save-to module.yaml")
        n1.run(f"grep 'cluster: .*{layout.data}' module.yaml")

    page.run_through("hasys protect")
    servers.wait_redundant("db")
    assert _add_order(servers, layout) == "2"
    assert "already protects" in run_inline(servers, "n1", "hasys protect postgresql", status=1)
    for action in ("start", "restart", "reload"):
        assert servers.type("n1", f"systemctl {action} {layout.unit}").status != 0
    n1.run(f"systemctl stop {layout.unit}")
    assert _add_order(servers, layout) == "3"
    page.run_through("hasys switchover")
    servers.wait_redundant("db")

    n2.power_off()
    servers.wait_success("n1", "hasys status | grep -E '^db +(Running|Degraded) +n1'")
    n2.power_on()
    servers.wait_redundant("db")
    assert n2.run(f"systemctl show --value -p ActiveState {layout.unit}").output.strip() == "inactive"
    assert "ForeignStart" not in n1.run("hasys events db").output
    run_inline(servers, "n1", "hasys switchover db --to n2")
    assert _add_order(servers, layout) == "4"
    servers.wait_redundant("db")

    page.run_rest()
    n2.run(f"systemctl is-active {layout.unit} && systemctl is-enabled {layout.unit}")
    servers.wait_success("n2", f"{layout.bin_dir}/pg_isready")
    assert _run_locally(servers, "n2", layout, "insert into orders values (1); select count(*) from orders") == "5"
    assert servers.type("n1", f"systemctl is-enabled {layout.unit}").output.strip() == "disabled"
    for server in (n1, n2):
        assert "hasys" not in server.run(f"systemctl cat {layout.unit}").output


@pytest.mark.page("advanced/postgresql-layouts.md", "Programs in another directory")
def test_installation_without_a_unit(servers: Servers, page: Reader) -> None:
    _prepare(servers, NO_UNIT)
    error = run_inline(servers, "n1", "hasys new postgresql --cluster /srv/pgdata/ --address 192.0.2.120/24", status=1)
    assert "ln -s DIRECTORY /usr/local/lib/hasys/postgresql-17" in " ".join(error.split())
    page.run_rest()
    servers.wait_redundant("db")
    run_inline(servers, "n1", "hasys switchover db --to n2")
    assert _add_order(servers, NO_UNIT) == "2"
