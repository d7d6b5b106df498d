"""Find the units of an idle application, move them together, and give them back."""

import json

import pytest

from hasys.lab.shell import until
from tests.e2e.applications.images import Software
from tests.e2e.applications.office import VIP, Office, open_office
from tests.e2e.applications.shop import SHOP
from tests.e2e.manual.reader import Reader
from tests.e2e.manual.steps import missing_output

pytestmark = [pytest.mark.lab, pytest.mark.long]

UNITS = ["mariadb.service", "php8.2-fpm.service", "nginx.service"]


LEDGER = r"""
set -e; cd /etc/systemd/system; mkdir /srv/ledger
runuser -u postgres -- psql -c 'create user "www-data" superuser' -c 'create table visits (id int)'
cat >/srv/ledger/server.py <<'END'
import socket, subprocess
DATABASE = "postgresql:///postgres"
control = socket.socket(socket.AF_UNIX)
subprocess.run(["rm", "-f", "/run/ledger/control.sock"])
control.bind("/run/ledger/control.sock")
control.listen()
server = socket.socket(fileno=3)
while True:
    with server.accept()[0] as client:
        change = "insert into visits values (1);" * (b"/add" in client.recv(9999))
        count = subprocess.check_output(["psql", DATABASE, "-qAtc", change + "select count(*) from visits"])
        client.sendall(b"HTTP/1.0 200 OK\r\n\r\nvisits=" + count)
END
cat >ledger.service <<'END'
[Service]
User=www-data
WorkingDirectory=/srv/ledger
ExecStartPre=test ! -e /run/refuse -o ! -e /run/systemd/system/ledger.service.d/zzz-hasys.conf
ExecStart=/usr/bin/python3 /srv/ledger/server.py
END
printf '[Socket]\nListenStream=/run/ledger.sock\n[Install]\nWantedBy=sockets.target\n' >ledger.socket
printf '[Unit]\nPartOf=ledger.target\nRequires=postgresql.service\n[Service]\nExecStart=sleep 1d\n' >mailer.service
printf '[Unit]\nWants=mailer.service\n[Install]\nWantedBy=multi-user.target\n' >ledger.target
echo 'd /run/ledger 0777 - -' >/etc/tmpfiles.d/runtime.conf; systemd-tmpfiles --create runtime.conf
echo 'server { listen 80; location / { proxy_pass http://unix:/run/ledger.sock; } }' >/etc/nginx/sites-enabled/default
systemctl enable --now ledger.socket ledger.target; systemctl reload nginx
"""
"""A socket-activated server that has had no client, and a worker that only a target starts."""
LEDGER_UNITS = ["postgresql", "postgresql@15-main", "ledger.socket", "ledger.target", "mailer", "nginx"]


DEPENDENTS = r"""
cd /etc/systemd/system
for item in mailer:Requires indexer:BindsTo exporter:Requires; do
  printf '[Unit]\n%s=mariadb.service\nAfter=mariadb.service\n[Service]\nExecStart=sleep 1d\n' \
    ${item#*:} >${item%:*}.service
done
systemctl daemon-reload
"""
"""Workers that systemd stops together with the database, and never restarts."""


def check_dependents_return(office: Office) -> None:
    """Let the monitor restart the database, and then crash it. The exporter is outside the group."""
    n2 = office["n2"]
    n2.run(f"{DEPENDENTS}systemctl start mailer indexer")
    office.sh("n2", "hasys protect mailer indexer --group shop --proof none --yes")
    n2.run("systemctl start exporter")
    office.wait_success("n2", "hasys config get monitors | grep 'shop-mariadb-answers.*Ok'")
    for fault in ("rm /run/mysqld/mysqld.sock", "systemctl kill -s KILL mariadb"):
        pid = n2.run(f"systemctl show -P MainPID mariadb; {fault}").output.split()[0]
        units = " && ".join(f"systemctl is-active {name}" for name in ("mariadb", "mailer", "indexer", "exporter"))
        office.wait_success("n2", f"test ! -e /proc/{pid} && {units}")
        office.wait_success("n2", "hasys config get group shop -o yaml | grep 'phase: Running'")
    assert "restarting together with mariadb.service" in n2.run("hasys events --reason ResourceRestarted").output


def states(office: Office, node: str, units: list[str] = UNITS) -> list[str]:
    names = " ".join(units)
    return office[node].run(f"systemctl is-enabled {names}; systemctl is-active {names}", check=False).output.split()


def test_idle_stack_moves_together_and_is_given_back(images):
    with open_office(images, SHOP) as office:

        def get(host: str, query: str = "") -> str:
            options = ("-sS", "--noproxy", "*", "-H", "Cookie: PHPSESSID=" + "a" * 26)
            return office.lab.client.run("curl", *options, f"http://{host}/{query}")

        office.sh("n1", "systemctl disable -q php8.2-fpm")
        before = states(office, "n1")
        (application,) = json.loads(office["n1"].run("hasys protect --list -o json").output)["applications"]
        assert sorted(application["units"]) == sorted(UNITS)
        assert "visits=1" in get("192.0.2.11", "?add=1")

        (step,) = Reader(office, "guides/protect-a-service.md", ["Protect an application"]).remaining
        assert not missing_output(step, office.sh(step.machine, step.text).output)
        office.wait_redundant("shop")
        for name in ("mariadb", "php8-2-fpm", "nginx"):
            office.wait_success("n1", f"hasys config get monitors | grep 'shop-{name}-answers.*Ok'")
        office.sh("n1", "hasys switchover shop --to n2 --yes")
        assert {"host=n2", "orders=1", "uploads=1", "visits=2"} <= set(get("192.0.2.127").split())
        check_dependents_return(office)

        office.sh("n1", "hasys unprotect shop --yes")
        assert {"orders=1", "visits=3"} <= set(get("192.0.2.12").split())
        assert states(office, "n2") == before
        assert states(office, "n1") == ["disabled"] * 3 + ["inactive"] * 3


def test_wrapped_and_socket_activated_units_survive_a_rollback_and_a_power_loss(images):
    software = Software(["postgresql nginx python3-venv"])
    with open_office(images, software) as office:

        def get(url: str) -> str:
            return office["n2"].run(f"curl -s -m 5 http://{url}", check=False).output.strip()

        office["n1"].run(f"{LEDGER}touch /run/refuse")
        before = states(office, "n1", LEDGER_UNITS)
        assert "run on n1 again" in " ".join(
            office.sh("n1", f"hasys protect --address {VIP} --yes", check=False).output.split()
        )
        assert states(office, "n1", LEDGER_UNITS) == before
        assert get("192.0.2.11/add") == "visits=1"

        office.sh("n1", f"rm /run/refuse; hasys protect postgresql --group ledger --address {VIP} --proof none", "y")
        office.wait_redundant("ledger")
        assert get(f"{VIP}/add") == "visits=2"
        office["n2"].run("test ! -e /var/lib/postgresql/15/main/postmaster.pid")
        office["n1"].power_off()
        until(lambda: get(VIP) == "visits=2", 120, "the application on n2", every=1)
        office["n1"].power_on()
        office.wait_redundant("ledger")
        assert "active" not in states(office, "n1", LEDGER_UNITS[1:])

        office["n2"].run("systemctl kill -s STOP postgresql@15-main")  # Its package allows an hour for a stop.
        office.sh("n1", "hasys switchover ledger --to n1 --yes --timeout 4m")
        assert get(VIP) == "visits=2"
        office.wait_redundant("ledger")
        office.sh("n1", "hasys switchover ledger --to n2 --yes")

        office.sh("n2", "hasys unprotect ledger --yes")
        assert get("192.0.2.12/add") == "visits=3"
        assert states(office, "n2", LEDGER_UNITS) == before
