"""Add units and paths to real groups, remove them, and merge groups."""

import json
import re

import pytest

from hasys.lab.shell import until
from tests.e2e.applications.images import Software
from tests.e2e.applications.office import VIP, Office, open_office
from tests.e2e.applications.shop import SHOP, STATIC_SITE
from tests.e2e.manual.images import Images
from tests.support.messages import has_message

pytestmark = [pytest.mark.lab, pytest.mark.long, pytest.mark.timeout(1200)]

SECOND_ADDRESS = "192.0.2.126"
SITE_AND_DATABASE = Software(["nginx postgresql cron"])
INSTALL_SITE = f"hasys protect --module website --group shop --set address={VIP}/24 --yes"
JOB = "/etc/cron.d/report"
CHANGE = "hasys protect --group shop --proof none --yes"
STARTS_ONLY_IF_ENABLED = r"""
printf '[Service]\nExecStartPre=systemctl is-enabled worker\nExecStart=sleep infinity\nStateDirectory=worker
[Install]\nWantedBy=multi-user.target\n' >/etc/systemd/system/worker.service; systemctl daemon-reload"""


def groups(office: Office) -> dict[str, dict[str, object]]:
    return {
        group["name"]: group
        for group in json.loads(office["n1"].machine.run("hasys", "status", "-o", "json"))["groups"]
    }


def move(office: Office, node: str, group: str = "shop") -> None:
    """Move a group as soon as the node's replica is in sync."""
    until(lambda: office.type("n1", f"hasys switchover {group} --to {node}").status == 0, 90, f"a move to {node}")


def fetch(office: Office, path: str = "/") -> str:
    script = f"exec 3<>/dev/tcp/{VIP}/80; printf 'GET {path} HTTP/1.0\\r\\n\\r\\n' >&3; cat <&3"
    return office["n1"].machine.run("bash", "-c", script).splitlines()[-1]


def refusal(office: Office, node: str, command: str) -> str:
    result = office.sh(node, command, check=False)
    assert result.status == 1
    return " ".join(result.output.split())


def test_paths_join_and_leave_with_the_right_data(images: Images) -> None:
    with open_office(images, STATIC_SITE, second=STATIC_SITE) as office:
        office.sh("n1", f"{INSTALL_SITE}; mkdir -p /data/wiki; echo old >/data/wiki/page; echo outer >/data/note")
        move(office, "n2")
        add = f"{CHANGE} --path /data/wiki"
        assert has_message(refusal(office, "n2", f"mkdir -p /data/wiki; {add}"), "group_change.data_elsewhere")
        assert has_message(refusal(office, "n1", f"cd /data/wiki; {add}"), "group_change.path_in_use")
        office.sh("n1", add)
        office.sh("n1", f"{CHANGE} --path /data")
        office.sh("n1", "hasys unprotect shop --path /etc/nginx --yes && hasys module upgrade shop --yes")
        move(office, "n2")
        assert office.sh("n2", "cat /data/wiki/page /data/note; ls -A /data/wiki").output.split() == [
            "old",
            "outer",
            "page",
        ]
        office.sh("n1", "touch /etc/nginx && test ! -e /etc/nginx/.hasys")

        office.sh("n1", "hasys unprotect shop --path /data --path /var/www --yes")
        move(office, "n1")
        office.sh("n1", f"echo new >/data/wiki/page; {add}")
        move(office, "n2")
        assert office.sh("n2", "cat /data/wiki/page").output.split() == ["new"]


def test_groups_on_different_nodes_become_one_application(images: Images) -> None:
    with open_office(images, SHOP, second=SHOP) as office:
        office.sh("n1", "sed -i 's/^bind-address.*/bind-address = 0.0.0.0/' /etc/mysql/*/50-server.cnf")
        office.sh("n1", "systemctl restart mariadb")
        # A script for version 0.3.0 protects the units one by one.
        output = office.sh("n1", f"hasys protect nginx --group shop --address {VIP} --yes").output
        advice = "hasys protect php8.2-fpm.service --group shop"
        assert "hasys protect mariadb.service php8.2-fpm.service --group shop" in output
        assert has_message(output, "proof.plan_none")
        assert not has_message(output, "protect.redundant")
        office.sh("n1", f"hasys protect mariadb --group db --address {SECOND_ADDRESS} --yes")
        office.wait_success("n1", f"hasys doctor diff shop -o json | grep -F '{advice}'")
        office.sh("n1", f"hasys status shop | grep 'not redundant' && {advice} --dry-run")
        office.sh("n1", "hasys protect php8.2-fpm --group php --path /data/invoices --yes")
        for group, module in (("shop", "website"), ("db", "mariadb")):
            office["n1"].run(f"hasys config get group {group} -o yaml | grep 'name: {module}'")
        assert "orders=1 uploads=1 invoices=1" in fetch(office, "/?add=1")
        move(office, "n2", "db")
        office.sh("n2", "mariadb -e 'insert into shop.orders values (2)'")

        office.sh("n1", "hasys protect --group shop --merge php --merge db", "y")

        office.sh("n1", "hasys module upgrade shop --yes")
        assert list(groups(office)) == ["shop"]
        move(office, "n2")
        assert "host=n2 orders=3 uploads=2 invoices=2" in fetch(office, "/?add=3")
        starts = office.sh("n2", "systemctl show -P ExecMainStartTimestampMonotonic mariadb php8.2-fpm nginx | cat")
        assert (times := list(map(int, re.findall(r"\d{4,}", starts.output))))[-1] > max(times[:-1])
        office.sh("n2", f"ip address | grep {SECOND_ADDRESS} && hasys data verify shop; hasys data quarantine list")
        removal = refusal(office, "n1", "hasys unprotect shop --unit mariadb --yes")
        office.sh("n1", f"{removal[removal.index('hasys unprotect') :]} --yes")
        office.sh("n2", "systemctl is-enabled mariadb && mariadb-dump --all-databases >/dev/null")
        assert "orders=3" in fetch(office)


def test_failed_merge_is_undone_and_postgresql_keeps_its_replica(images: Images) -> None:
    def query(node: str, statement: str) -> str:
        return office.sh(node, f"cd /; runuser -u postgres -- psql -qAtc '{statement}' | cat").output.strip()

    with open_office(images, SITE_AND_DATABASE, second=SITE_AND_DATABASE) as office:
        office.sh(
            "n1", f"{INSTALL_SITE} && hasys protect postgresql --group db --address {SECOND_ADDRESS} --proof none --yes"
        )
        query("n1", "create table orders as select 1")
        office.sh("n1", f"echo '0 3 * * * root true' >{JOB}; hasys protect {JOB} --group db --proof none --yes")
        office.sh("n2", STARTS_ONLY_IF_ENABLED)
        office.sh("n1", f"{STARTS_ONLY_IF_ENABLED}; systemctl enable --now worker")

        assert has_message(refusal(office, "n1", f"{CHANGE} worker --merge db"), "group_change.undone")
        office.sh("n1", "systemctl is-active worker && test ! -e /var/lib/worker/.hasys")
        office.sh("n1", f"grep -w db {JOB}")
        assert [(g["phase"], g["failoverMode"]) for g in groups(office).values()] == [("Running", "Auto")] * 2

        office.sh("n1", f"{CHANGE} --merge db")
        query("n1", "insert into orders values (2)")
        move(office, "n2")
        assert query("n2", "insert into orders values (3); select count(*) from orders") == "3"
        office.sh("n2", f"grep -w shop {JOB}")
        office.sh("n1", f"hasys unprotect shop --unit postgresql --unit {JOB} --yes")
        assert office.sh("n2", f"cat {JOB}").output.strip() == "0 3 * * * root true"
        assert query("n2", "insert into orders values (4); select count(*) from orders") == "4"
