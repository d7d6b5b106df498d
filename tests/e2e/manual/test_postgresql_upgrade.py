"""Follow the guide to major upgrades of PostgreSQL, for a group that the module created from an existing database."""

import subprocess

import pytest

from tests.e2e.manual.expectations import expect_phrases, run_inline
from tests.e2e.manual.reader import Reader
from tests.e2e.manual.servers import Servers
from tests.support.databases.postgresql_versions import bin_dir, requires_postgresql

pytestmark = [pytest.mark.lab, pytest.mark.long]

LOCAL_PSQL = "cd / && runuser -u postgres -- psql -At -v ON_ERROR_STOP=1"
CLIENT_PSQL = "PGPASSWORD=secret psql -h 192.0.2.120 -U app shop -At -c"


def _install_version_17(servers: Servers, name: str) -> None:
    """Imitate the package postgresql-17, which Debian 12 lacks, with the empty instance that it can create."""
    server, prefix, target = servers[name], bin_dir(17).parent, "usr/lib/postgresql/17"
    server.run(f"mkdir -p /{target} {prefix.parent} && ln -s /{target} {prefix}")  # The build knows its own path.
    subprocess.run(["cp", "-a", f"{prefix}/.", server.machine.root / target], check=True)
    server.run("pg_createcluster --start 17 main")


def _state(servers: Servers) -> list[str]:
    query = "select current_setting('server_version_num')::int / 10000, current_setting('work_mem'), item from orders"
    return servers["n2"].run(f'{CLIENT_PSQL} "{query} order by item"').output.split()


@requires_postgresql(17)
@pytest.mark.page(
    "guides/postgresql-backup.md",
    "Rehearse the upgrade",
    "Run the upgrade",
    "Roll back the upgrade",
    "Finish the upgrade",
)
def test_major_upgrade(servers: Servers, page: Reader) -> None:
    servers.create_cluster(software=["postgresql"])
    n1 = servers["n1"]
    for name in ("n1", "n2"):
        servers.write(name, "/etc/postgresql/15/main/conf.d/shop.conf", "work_mem = 7MB\n")
    n1.run(f"{LOCAL_PSQL} -c \"create user app password 'secret'\" -c 'create database shop owner app'")
    n1.run(f"{LOCAL_PSQL} shop -c 'set role app' -c \"create table orders as select 'keyboard' as item\"")
    # Recent minor releases give each column the option pg_attver, which an earlier build of version 17 rejects.
    n1.run(f"{LOCAL_PSQL} shop -c \"update pg_attribute set attoptions = null where attrelid = 'orders'::regclass\"")
    run_inline(servers, "n1", "hasys protect --module postgresql --group db --set address=192.0.2.120/24")
    servers.wait_redundant("db")
    for name in ("n1", "n2"):
        _install_version_17(servers, name)
    refusal = run_inline(servers, "n1", "hasys postgresql upgrade db --to 17 --rehearse", status=1)
    expect_phrases(page, refusal, "pg_dropcluster --stop 17 main")
    for name in ("n1", "n2"):
        run_inline(servers, name, "pg_dropcluster --stop 17 main")
    servers.wait_redundant("db")

    page.run_through("--rehearse")
    page.run_through("--to 17", answers="y")
    n1.run(f"{CLIENT_PSQL} \"insert into orders values ('mouse')\"")
    assert _state(servers) == ["17|7MB|keyboard", "17|7MB|mouse"]
    servers.wait_redundant("db")
    page.run_through("hasys postgresql status")

    page.run_through("--undo", answers="y")
    assert _state(servers) == ["15|7MB|keyboard"]
    assert servers.wait_redundant("db")["active"] == "n2"
    expect_phrases(page, page.run_through("hasys data quarantine list"), "rolled back")

    page.run_through("--to 17", answers="y")
    servers.wait_redundant("db")
    page.run_through("--finish", answers="y")
    assert n1.run("pg_lsclusters --no-header | cut -d' ' -f1,2").output.split() == ["17", "main"]
    run_inline(servers, "n1", "hasys module upgrade db --yes")
    run_inline(servers, "n1", "reboot")
    servers.wait_redundant("db")
    run_inline(servers, "n1", "hasys switchover db --to n1")
    assert _state(servers) == ["17|7MB|keyboard"]
