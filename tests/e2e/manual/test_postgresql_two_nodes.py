"""Follow the guide to replicated PostgreSQL on two nodes without a witness."""

import pytest

from tests.e2e.manual.expectations import run_inline
from tests.e2e.manual.reader import Reader
from tests.e2e.manual.servers import Servers

pytestmark = [pytest.mark.lab, pytest.mark.long]

CLIENT_PSQL = "PGPASSWORD=secret PGCONNECT_TIMEOUT=2 psql -h 192.0.2.120 -U postgres -Atq shop"
IS_IN_SYNC = "hasys config get postgresql --group db | grep {}:InStep"
EXISTING_SETUP = """set -e
echo 'ko_KR.UTF-8 UTF-8' >>/etc/locale.gen; locale-gen
openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=db.example -keyout /etc/ssl/private/db.key -out /etc/ssl/db.crt
chown postgres /etc/ssl/private/db.key
pg_conftool set ssl_cert_file /etc/ssl/db.crt; pg_conftool set ssl_key_file /etc/ssl/private/db.key
pg_conftool set shared_preload_libraries pg_cron; systemctl restart postgresql@15-main; cd /
runuser -u postgres -- createdb --template template0 --locale ko_KR.UTF-8 shop
runuser -u postgres -- psql shop -c "alter role postgres password 'secret'; create table t (n int)"
"""
"""A locale, an extension and a certificate that a default installation on the other server would lack."""


@pytest.mark.page("guides/postgresql.md", "Protect PostgreSQL")
def test_postgresql_on_two_nodes(servers: Servers, page: Reader) -> None:
    servers.boot("n1", software=["postgresql", "postgresql-15-cron", "locales"])
    servers.boot("n2")
    servers["n1"].run(EXISTING_SETUP)
    servers.follow("guides/two-servers.md", "Create a cluster with manual failover")
    n1 = servers["n1"]
    page.run_through("hasys protect")
    servers.wait_success("n1", IS_IN_SYNC.format("n2"))
    page.run_through("hasys postgresql status")
    n1.run(f"{CLIENT_PSQL} -c 'insert into t values (1)'")
    print(servers.wait_success("n1", "hasys doctor diff db | grep 'no differences'"))
    n1.power_off()
    run_inline(servers, "n2", "hasys recover", answers="yes")
    count = servers.wait_success("n2", f"{CLIENT_PSQL} -c 'insert into t values (2)' -c 'select count(*) from t'")
    assert count.strip() == "2"
    servers["n2"].run(f"PGSSLMODE=verify-ca PGSSLROOTCERT=/etc/ssl/db.crt {CLIENT_PSQL} -c 'select 1'")
    n1.power_on()
    servers.wait_success("n2", IS_IN_SYNC.format("n1"))
