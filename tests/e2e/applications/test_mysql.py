"""MySQL itself, protected as docs/guides/mariadb.md says. Only the first server has it."""

import pytest

from tests.e2e.applications import mysql_package
from tests.e2e.applications.images import Software
from tests.e2e.applications.office import VIP, open_office
from tests.e2e.applications.writer import Writer
from tests.e2e.manual.images import Images

pytestmark = [pytest.mark.lab, pytest.mark.long]

SETUP = f"""apt-get -y -qq install {mysql_package.NAME}
mysql -e "create database d; create table d.t (n int primary key); insert into d.t values (0);
  create user w identified by 'secret'; grant all on d.* to w"
"""
CLIENT = f"MYSQL_PWD=secret {mysql_package.PREFIX}/bin/mysql --no-defaults --connect-timeout=2 -u w -NB d"
PROTECT = f"hasys protect mysql --group crm --address {VIP}"
SETTINGS = "/etc/mysql/mysql.conf.d/mysqld.cnf"


def test_mysql_keeps_every_commit_through_a_kill_a_switchover_and_a_power_loss(images: Images) -> None:
    with open_office(images, Software([], SETUP, mirrored=[str(mysql_package.build_package())])) as office:
        refusal = office.sh("n1", f"{PROTECT} --yes", check=False)
        assert refusal.status
        assert SETTINGS in refusal.output
        office.sh("n1", f"sed -i 's/^bind-address.*/bind-address = 0.0.0.0/' {SETTINGS} && systemctl restart mysql")
        office.sh("n1", "mysql -e 'set global sync_binlog = 0'")
        assert "sync_binlog = 1" in office.sh("n1", f"{PROTECT} --dry-run").output
        office.sh("n1", "mysql -e 'set global sync_binlog = 1'")
        office.sh("n1", f"{PROTECT} --yes")
        office.wait_redundant("crm")
        client = f"{CLIENT} -h {VIP} -e"
        writer = Writer(office, "crm", f'{client} "insert into t values ($n)"', f"{client} 'select n from t'")

        with writer.surviving("a killed server", "n1"):
            office.sh("n1", "kill -9 $(cat /run/mysqld/mysqld.pid)")
        with writer.surviving("a switchover", "n2"):
            office.sh("n1", "hasys switchover crm --to n2")
        with writer.surviving("a power loss", "n1"):
            office["n2"].power_off()
            writer.wait_served()
            office["n2"].power_on()
        office.sh("n2", "! pgrep -x mysqld")

        office.sh("n1", "hasys unprotect crm --yes")
        assert office.lab.client.run("sh", "-c", f"{CLIENT} -h 192.0.2.11 -e 'select min(n) from t'").strip() == "0"
