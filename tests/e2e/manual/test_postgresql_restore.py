"""Follow the guide to restores of PostgreSQL, after a dropped table and after the loss of both databases."""

import pytest

from tests.e2e.manual.expectations import expect_phrases, run_inline
from tests.e2e.manual.reader import Reader
from tests.e2e.manual.servers import Servers

pytestmark = [pytest.mark.lab, pytest.mark.long]

LOCAL_PSQL = "cd / && runuser -u postgres -- psql -At -v ON_ERROR_STOP=1"
CLIENT_PSQL = "PGPASSWORD=secret psql -h 192.0.2.120 -U postgres shop -At -c"


def _orders(servers: Servers) -> list[str]:
    return servers["n2"].run(f"{CLIENT_PSQL} 'select item from orders order by item'").output.split()


@pytest.mark.page(
    "guides/postgresql-backup.md",
    "Restore to a point in time",
    "Restore PostgreSQL onto new servers",
    "Test a backup with a drill",
)
def test_postgresql_restore(share: str, servers: Servers, page: Reader) -> None:
    servers.boot("n1", "n2", software=["postgresql", "pgbackrest"], shared_devices={"n1": share, "n2": share})
    servers.create_cluster()
    n1, n2 = servers["n1"], servers["n2"]
    n1.run(f"{LOCAL_PSQL} -c 'create database shop' -c \"alter role postgres password 'secret'\"")
    n1.run(f"{LOCAL_PSQL} shop -c \"create table orders as select 'keyboard' as item\"")
    run_inline(servers, "n1", "hasys protect --module postgresql --group db --set address=192.0.2.120/24")
    for machine in (n1, n2):
        machine.run("mkdir /mnt/backup && mount /dev/sdb /mnt/backup")
    servers.wait_redundant("db")
    n1.run("install -d -o postgres -g postgres -m 750 /mnt/backup/pgbackrest")
    run_inline(servers, "n1", "hasys postgresql backup setup db --repository /mnt/backup/pgbackrest --no-encryption")
    run_inline(servers, "n1", "hasys postgresql restart db --yes")
    servers.wait_success("n1", "hasys events | grep 'completed a backup'")
    second = n1.run("date +%s").output.strip()  # pgBackRest records the end of a backup in whole seconds.
    servers.wait_success("n1", f"test $(date +%s) -gt {second}")
    if servers.wait_redundant("db")["active"] != "n1":
        run_inline(servers, "n1", "hasys switchover db --to n1")
        servers.wait_redundant("db")

    n1.run(f"{CLIENT_PSQL} \"insert into orders values ('mouse')\"")
    page.values["2030-01-31 14:05:30"] = n1.run("date '+%F %T.%6N'").output.strip()
    n1.run(f"{CLIENT_PSQL} 'drop table orders'")
    expect_phrases(page, page.run_through("--time", answers="y"), "last commit: 20", "db is restored and runs on n1")
    assert _orders(servers) == ["keyboard", "mouse"]
    expect_phrases(page, page.run_through("hasys data quarantine list"), "replaced by backup")
    servers.wait_redundant("db")

    run_inline(servers, "n1", "hasys postgresql restore db --latest </dev/null", status=1)
    expect_phrases(page, run_inline(servers, "n1", "hasys postgresql status"), "Restore on n1")
    expect_phrases(page, page.run_through("--cancel"), "cancelled the restore on n1")

    n1.run(f"{CLIENT_PSQL} \"insert into orders values ('cable')\"")
    run_inline(servers, "n1", "hasys postgresql backup run db")
    run_inline(servers, "n1", "hasys config delete group db")
    for name in ("n1", "n2"):
        servers.wait_success(name, "grep -x auto /etc/postgresql/15/main/start.conf")
        servers[name].run("pg_dropcluster 15 main && pg_createcluster --start 15 main")
    page.run_through("hasys protect --module")
    servers.wait_redundant("db")
    expect_phrases(page, page.run_through("backup setup"), "belongs to another database")
    expect_phrases(page, page.run_through("--latest"), "db is not backed up")
    assert _orders(servers) == ["cable", "keyboard", "mouse"]
    servers.wait_redundant("db")
    page.run_through("--take-over")
    page.run_through("--type full")
    servers.wait_success("n1", "hasys postgresql status | grep 'WAL archive on n1: Working'")

    expect_phrases(page, page.run_rest(), "Backup Ok", "PostgreSQL Ok", "db started on n2")
