"""Tests for the proof that ends ``hasys protect``, and for its warnings about settings."""

import json
import re

import pytest

from hasys.lab.shell import until
from tests.e2e.applications.images import Software
from tests.e2e.applications.office import VIP, Office, open_office
from tests.e2e.applications.shop import SHOP, STATIC_SITE

pytestmark = [pytest.mark.lab, pytest.mark.long]

PROTECT_SHOP = f"hasys protect --group shop --address {VIP} --path /data/invoices --yes"
BREAK_ON_N2 = """sed -i '1a if (gethostname() == "n2") die("Database error");' /var/www/shop/public/index.php"""
REPAIR = "sed -i /Database.error/d /var/www/shop/public/index.php"
PORTAL = Software(
    ["nginx postgresql postfix dovecot-imapd gunicorn python3-psycopg2 redis-server ssl-cert"],
    r"""
cd /; runuser -u postgres -- psql -c 'create user "www-data"' -c 'create database portal' \
  -c 'alter system set fsync = off' -c 'alter database portal set synchronous_commit = off'
runuser -u postgres -- psql portal -c 'create unlogged table "Carts" (id int)'
postconf -e smtpd_peername_lookup=no
mkdir /opt/portal; cat >/opt/portal/portal.py <<'END'
import imaplib, smtplib, psycopg2
def application(environment, start):
    psycopg2.connect("dbname=portal").close()
    smtplib.SMTP("127.0.0.1", local_hostname="portal").quit()
    imaplib.IMAP4("127.0.0.1").logout()
    start("200 OK", [])
    return [b"<title>Portal</title>"]
END
printf '[Socket]\nListenStream=/run/portal.sock\n[Install]\nWantedBy=sockets.target' >/etc/systemd/system/portal.socket
cat >/etc/systemd/system/portal.service <<'END'
[Service]
Type=notify
User=www-data
PrivateTmp=true
WorkingDirectory=/opt/portal
ExecStart=/usr/bin/gunicorn portal
END
systemctl enable portal.socket
cat >/etc/nginx/conf.d/portal.conf <<'END'
server { listen 80; server_name portal.example; return 301 https://portal.example$request_uri; }
server {
    listen 443 ssl;
    include snippets/snakeoil.conf;
    location /portal/ { proxy_pass http://unix:/run/portal.sock; }
    add_header X-Origin 192.0.2.11;
}
END
""",
    "postfix postfix/main_mailer_type select Internet Site\npostfix postfix/mailname string portal.example",
)


def read_group(office: Office) -> dict:
    return json.loads(office["n1"].run("hasys status -o json 2>/dev/null", check=False).output)["groups"][0]


def proof_on_n2(office: Office) -> tuple[str, str] | None:
    return next(((p["method"], p["outcome"]) for p in read_group(office)["proofs"] if p["node"] == "n2"), None)


def paste_fixes(office: Office, count: int) -> None:
    """Run the commands that the doctor advises on a narrow terminal, after which it must advise none."""

    def read_commands() -> list[str]:
        output = office.sh("n1", "TERM=xterm COLUMNS=80 NO_COLOR=1 hasys doctor", check=False).output
        return re.findall(r"(?m)^  ((?:runuser|mariadb) .*)", output)

    commands = read_commands()
    assert len(commands) == count
    for command in commands:
        office["n1"].run(command)
    assert not read_commands()


def test_drill_proves_a_stack_with_mail_and_a_socket_unit(images) -> None:
    with open_office(images, PORTAL, second=PORTAL) as office:
        office["n1"].run("systemctl start portal")
        units = "nginx portal postgresql postfix dovecot redis-server"
        output = office.sh("n1", f"hasys protect {units} --group portal --address {VIP} --yes --proof drill").output
        paste_fixes(office, 3)
        (proof,) = read_group(office)["proofs"]
        assert proof["url"] == "https://portal.example/portal/"
        assert {re.split("[@.]", unit)[0] for unit in proof["reaches"]} >= set(units.split()[:5])
        assert "append-only" in output
        assert "portal.conf:6" in output


def test_failed_switchover_returns_and_does_not_prevent_a_failover(images) -> None:
    with open_office(images, SHOP, second=SHOP) as office:
        office["n1"].run(f"{BREAK_ON_N2}; mariadb shop -e 'create table `old list` (id int) engine=MyISAM'")
        assert office.sh("n1", f"{PROTECT_SHOP} --proof switchover", check=False).status == 1
        until(lambda: read_group(office).get("onlyDifferences"), 90, "the replicas to be in sync", every=2)
        office.sh("n1", "hasys status")
        group = read_group(office)
        assert (group["active"], group["redundant"], proof_on_n2(office)) == ("n1", False, ("Move", "Failed"))
        office["n1"].run(REPAIR)
        paste_fixes(office, 1)

        def visit(query: str = "") -> str:
            curl = f"curl -s -m 20 --noproxy '*' -b PHPSESSID=example 'http://{VIP}/{query}'; true"
            return office.lab.client.run("sh", "-c", curl)

        assert visit("?add=1") == "host=n1 orders=1 uploads=1 invoices=1 visits=1"
        office["n1"].power_off()  # PHP has synced neither the session nor the files.
        page = until(lambda: re.search("host=n2 (.*) visits=(.*)", visit()), 120, "the failover", every=1)
        print(page[0])
        assert page[1] == "orders=1 uploads=1 invoices=1"
        assert int(page[2]) > 1
        office["n1"].power_on()
        until(lambda: office["n1"].run("hasys status", check=False).status == 0, 90, "the quorum", every=2)
        until(lambda: read_group(office)["redundant"], 120, "redundancy", every=3)
        assert proof_on_n2(office) == ("Move", "Passed")


def test_failed_drill_keeps_the_exit_status_and_a_later_drill_clears_it(images) -> None:
    with open_office(images, SHOP, second=SHOP) as office:
        office["n1"].run(BREAK_ON_N2)
        office.sh("n1", PROTECT_SHOP)
        assert (read_group(office)["redundant"], proof_on_n2(office)) == (False, ("Drill", "Failed"))
        office.sh("n1", f"{REPAIR}; hasys protect --group shop --proof drill --yes && hasys status")
        assert (read_group(office)["redundant"], proof_on_n2(office)) == (True, ("Drill", "Passed"))
        office.sh("n1", f"hasys protect --group shop --url http://{VIP}/index.php --proof none --yes")
        assert "index.php" in office["n1"].run("hasys config get monitor/shop-proof -o yaml").output


def test_standby_drills_by_itself(images) -> None:
    with open_office(images, STATIC_SITE, second=STATIC_SITE) as office:
        office.sh("n1", f"hasys protect nginx --address {VIP} --url http://{VIP}/ --proof none --yes")
        assert read_group(office)["proofs"] == []
        office.sh(
            "n1", "hasys config get monitor/nginx-proof -o yaml | sed '/automatic/s/false/true/' | hasys apply -f -"
        )
        assert until(lambda: proof_on_n2(office), 120, "the automatic drill", every=3) == ("Drill", "Passed")
