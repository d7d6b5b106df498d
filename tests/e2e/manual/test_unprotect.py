"""Return a replicated PostgreSQL server to systemd while its Standby is down, and protect it again later."""

import pytest

from tests.e2e.manual.servers import Servers

pytestmark = [pytest.mark.lab, pytest.mark.long]

PROTECT = "hasys protect postgresql --address 192.0.2.120 --yes"


def _sql(statement: str) -> str:
    return f'timeout 30 runuser -u postgres -- env --chdir=/ psql -Atc "{statement}"'


def test_postgresql_commits_without_its_dead_standby_and_can_be_protected_again(servers: Servers) -> None:
    servers.create_cluster(["postgresql"], profile="wan")
    n1, n2 = servers["n1"], servers["n2"]
    n1.run(_sql("create table orders as select 1 as id"))
    print(n1.run(f"{PROTECT} --set alone=Wait").output)
    servers.wait_redundant("postgresql")
    n1.run(_sql("insert into orders values (2)"))
    n2.power_off()
    servers.wait_success("n1", "hasys status -o wide | grep 'n2.*Lost'")

    print(n1.run("hasys unprotect postgresql --yes").output)
    n1.run(_sql("insert into orders values (3)"))
    assert n1.run(_sql("select count(*) from pg_replication_slots")).output.strip() == "0"
    n1.run("! grep -ril hasys /etc/postgresql && grep ^auto /etc/postgresql/15/main/start.conf")

    n2.power_on()
    servers.wait_success("n1", "hasys status -o wide | grep 'n2.*Ready'")
    print(n1.run(PROTECT).output)
    servers.wait_redundant("postgresql")
    n1.run("hasys switchover postgresql --to n2")
    assert n2.run(_sql("select id from orders order by id")).output.split() == ["1", "2", "3"]
