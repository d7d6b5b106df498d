"""Undo ransomware and the loss of every server, with the commands that a new user would type."""

import json
import re
import shlex
import time

import pytest

from hasys.lab.shell import LabError, until
from tests.e2e.applications.browser import PASSWORD, Browser
from tests.e2e.applications.catalog.base import postgresql
from tests.e2e.applications.catalog.wordpress import WordPress
from tests.e2e.applications.checks import WAIT_SECONDS, job_times, wait_for, wait_for_data
from tests.e2e.applications.disaster import (
    ACCESS,
    BLOG,
    BLOG_SOFTWARE_PATHS,
    REPOSITORY,
    count_questions,
    open_disaster,
)
from tests.e2e.applications.images import Software
from tests.e2e.applications.office import VIP, Office
from tests.e2e.manual.reader import Reader
from tests.e2e.manual.servers import ADDRESSES
from tests.support.lab.manager import Receiver
from tests.support.messages import has_message

pytestmark = [pytest.mark.lab, pytest.mark.long]

NEW_VIP = "192.0.2.126"
CHECKED_PATHS = (*BLOG_SOFTWARE_PATHS, "/var/lib/wordpress")
_LEDGER_SETUP = rf"""
{postgresql("ledger")}
pg_conftool 15 main set work_mem 7MB
adduser -q --system --group ledger
install -d -m 750 -o ledger -g ledger /data/ledger /data/ledger/receipts
mkdir /opt/ledger
printf 'database=postgresql://ledger:{PASSWORD}@localhost:5432/ledger\nurl=http://{VIP}:8080\n' >/etc/ledger.conf
psql postgresql://ledger:{PASSWORD}@localhost/ledger -c 'create table entries (id int)'
install /dev/stdin /opt/ledger/serve <<'END'
#!/usr/bin/python3
import http.server, os, subprocess
database = open("/etc/ledger.conf").readline().strip().partition("=")[2]
def sql(text):
    return subprocess.check_output(["psql", database, "-Atc", text], text=True).strip()
class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        if self.path[1:].isdecimal():
            sql("insert into entries values (%s)" % self.path[1:])
            open(self.path[1:], "w").close()
        counts = sql("select count(*) from entries"), sum(map(str.isdecimal, os.listdir())), sql("show work_mem")
        self.send_response(200)
        self.end_headers()
        self.wfile.write(("entries=%s receipts=%s work_mem=%s" % counts).encode())
http.server.HTTPServer(("", 8080), Handler).serve_forever()
END
cat >/etc/systemd/system/ledger.service <<'END'
[Unit]
After=postgresql.service
[Service]
User=ledger
WorkingDirectory=/data/ledger/receipts
ExecStart=/opt/ledger/serve
[Install]
WantedBy=multi-user.target
END
systemctl enable ledger
"""
LEDGER = Software(["postgresql pgbackrest restic"], _LEDGER_SETUP)
"""A program without a package. ``/N`` stores a row and a file, and every response counts them."""


def subscribe(office: Office, node: str) -> Receiver:
    """Install the web manager, and give it a webhook on the client with the default rules."""
    receiver = Receiver(office.lab, "192.0.2.200")
    (link,) = re.findall(r"/enter#(\S+)", office[node].run("hasys manager install --start --ceiling viewer").output)

    def call(method: str, session: str, **request: object) -> dict:
        options = f"-b cookies -c cookies -H 'Hasys-Token: {session}' --json {shlex.quote(json.dumps(request))}"
        url = f"https://{ADDRESSES[node]}:7443/api/hasys.manager.v1.{method}"
        return json.loads(office[node].run(f"curl -ksS --fail-with-body {options} {url}").output)

    session = call("Door/Enter", "", token=link, name="kim", password=PASSWORD)["token"]
    call("Notifications/PutContact", session, name="on-call", language="en", webhook={"url": {"value": receiver.url}})
    return receiver


@pytest.mark.page("guides/restore.md", "Restore onto new servers")
def test_wordpress_returns_after_ransomware_and_after_the_loss_of_both_servers(images, tmp_path):
    with open_disaster(images, BLOG, tmp_path) as disaster:
        office, site = disaster.office, WordPress(Browser(disaster.office.lab, VIP))
        office.sh("n1", f"hasys protect --address {VIP}", "y")
        receiver = subscribe(office, "n1")
        wait_for(site.log_in, "the login")
        site.store("before")
        office.sh("n1", f"hasys data backup wordpress {ACCESS}", "y")
        files = disaster.describe_files("n1", *CHECKED_PATHS)

        attacked = time.monotonic()
        disaster.overwrite("n1", *BLOG_SOFTWARE_PATHS)
        with pytest.raises((LabError, AssertionError, ValueError)):
            site.verify("before")
        office.sh("n1", "hasys data backup wordpress")  # It stands for the next scheduled one.
        print(receiver.wait("MassChangeDetected", attacked, WAIT_SECONDS).subject)
        assert count_questions(office.sh("n1", "hasys data restore wordpress", "y").output) == 1
        wait_for_data(site, "before")
        assert disaster.describe_files("n1", *CHECKED_PATHS) == files

        site.store("after")
        office.sh("n1", "hasys data backup wordpress")
        files = disaster.describe_files("n1", *CHECKED_PATHS)
        disaster.lose("n1", "n2")
        disaster.create_new_cluster("wordpress", "nginx-common", "mariadb-server")
        office.sh("n3", "apt-get -qq -y --no-install-recommends install restic")
        (step,) = Reader(office, "guides/restore.md", ["Restore onto new servers"]).remaining
        assert count_questions(office.sh("n3", step.text, "y").output) == 1
        wait_for_data(site, "before", "after")
        assert disaster.describe_files("n3", *CHECKED_PATHS) == files

        office.wait_redundant("wordpress", "n3")
        site.store("rebuilt")
        disaster.lose("n3")
        lost = time.time()
        wait_for_data(site, "before", "after", "rebuilt")
        until(lambda: job_times(office, "n4", "succeeded", lost), WAIT_SECONDS, "the job", every=3)


def test_program_with_postgresql_returns_at_another_address(images, tmp_path):
    with open_disaster(images, LEDGER, tmp_path) as disaster:
        office = disaster.office
        office["n2"].run("systemctl stop ledger; pg_dropcluster --stop 15 main; pg_createcluster 15 main")
        office.wait_page(f"http://{ADDRESSES['n1']}:8080/", "entries=0")
        office.sh("n1", f"hasys protect ledger postgresql --group ledger --address {VIP} --yes")
        assert "entries=1" in office.get(f"http://{VIP}:8080/1")
        office.sh("n1", f"hasys data backup ledger {ACCESS} --yes")
        paths = ("/data/ledger", "/opt/ledger", "/etc/ledger.conf")
        files = disaster.describe_files("n1", *paths)

        disaster.lose("n1")
        disaster.create_new_cluster()
        command = f"hasys data restore ledger {ACCESS} --address {NEW_VIP} --yes"
        assert has_message(
            office["n3"].run(command, check=False).output, "bare_restore.old_cluster_running", names="n2"
        )
        disaster.lose("n2")
        old_backups = disaster.describe_files("n3", REPOSITORY)
        print(transcript := office["n3"].run(command).output)

        office.wait_page(f"http://{NEW_VIP}:8080/", "entries=1 receipts=1 work_mem=7MB")
        assert has_message(transcript, "bare_restore.old_address", names="/etc/ledger.conf")
        assert disaster.describe_files("n3", *paths) == files
        office.wait_redundant("ledger", "n3")
        office.sh("n3", "hasys data backup ledger")
        changed = old_backups - disaster.describe_files("n3", REPOSITORY)
        assert [line for line in changed if not line.startswith("/") and "/locks/" not in line] == []
