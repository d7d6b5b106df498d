"""Follow the guide to replication slots, with a subscriber on a machine outside the cluster."""

import pytest

from tests.e2e.manual.expectations import expect_phrases, run_inline
from tests.e2e.manual.reader import Reader
from tests.e2e.manual.servers import Servers

pytestmark = [pytest.mark.lab, pytest.mark.long]

PSQL = "cd / && runuser -u postgres -- psql -At -v ON_ERROR_STOP=1"


@pytest.mark.page("advanced/postgresql-slots.md")
def test_postgresql_slots(servers: Servers, page: Reader) -> None:
    servers.boot("n1", "n2", software=["postgresql"])
    servers.create_cluster()
    servers.boot("reports", software=["postgresql"], addresses={"reports": "192.0.2.50"})
    for name in ("n1", "n2"):
        servers.write(name, "/etc/postgresql/15/main/conf.d/logical.conf", "wal_level = logical\n")
    for name in ("n1", "reports"):
        servers[name].run(f"{PSQL} -c 'create database shop'")
        servers[name].run(f"{PSQL} shop -c 'create table orders (item text primary key)'")
    servers["n1"].run(f"{PSQL} shop -c \"insert into orders values ('keyboard')\"")
    run_inline(servers, "n1", "hasys new postgresql --address 192.0.2.120/24 --apply")
    servers.wait_redundant("db")

    page.run_through("create subscription")
    servers.wait_success("n1", "hasys events db | grep SlotsCopied")
    servers.wait_success("n2", f"{PSQL} -c 'select slot_name from pg_replication_slots' | grep -x reports")
    servers.wait_success("n1", "hasys postgresql status db | grep '1 of 1 would survive'")
    page.run_through("hasys postgresql slots")
    servers.wait_redundant("db")
    page.run_through("insert into orders")
    servers.wait_success("reports", f"{PSQL} shop -c 'select item from orders' | grep -x mouse")
    page.run_through("select item")
    assert "SlotsLost" not in servers["n1"].run("hasys events db").output

    page.run_rest()
    servers.wait_success("n1", f"{PSQL} -c 'select array_agg(slot_name) from pg_replication_slots' | grep -v reports")
    servers.wait_redundant("db")
    for name in ("n1", "n2"):  # The standby comes first, so that its slot is not a copy.
        servers[name].run(f"{PSQL} -c \"select pg_create_physical_replication_slot('barman')\"")
    servers.wait_success("n1", "hasys status | grep barman")
    expect_phrases(page, run_inline(servers, "n1", "hasys switchover db --dry-run"), "has its own slot of that name")
