"""Follow the guide to backups with an SSH server that knows only a password, and restore with plain restic."""

import re

import pytest

from tests.e2e.manual.expectations import run_inline
from tests.e2e.manual.reader import Reader
from tests.e2e.manual.servers import Servers
from tests.support.messages import has_message

pytestmark = [pytest.mark.lab, pytest.mark.long]


@pytest.mark.page(
    "guides/backup.md",
    "Set up backups",
    "Check the backups",
    "Change the schedule and the retention",
    "Read the backups without hasys",
    "Turn backups off",
)
def test_data_backup(servers: Servers, page: Reader) -> None:
    servers.boot("n1", "n2", software=["mariadb-server"], native_directories=["/var/lib/mysql", "/etc/mysql"])
    servers.create_cluster()
    servers.boot("backup", addresses={"backup": "192.0.2.50"})
    n1, n2, backup = servers["n1"], servers["n2"], servers["backup"]
    for name in ("n1", "n2", "backup"):
        servers.add_to_mirror(name, "restic")
    backup.run("apt-get -y install restic && useradd -m vault && echo vault:secret | chpasswd")
    for node in (n1, n2):
        node.run("dpkg --remove restic && rm -r /root/.ssh")
    n1.run("mariadb -e 'create database crm; create table crm.customers (id int)'")
    Reader(servers, "guides/mariadb.md", ["Protect MariaDB"]).run_through("systemctl restart")

    protect = "hasys protect mariadb --group crm --address 192.0.2.125 --proof none"
    offer = run_inline(servers, "n1", protect, answers="y\n/mnt/backup")
    assert has_message(offer, "data_backup.not_shared", node="n2")
    assert has_message(offer, "data_backup.not_set_up", group="crm")

    output = page.run_through("--repository", answers="y\ny\nsecret")
    (passphrase,) = re.findall(r"^ +((?:\w{5}-){5}\w{5})\s*$", output, re.MULTILINE)
    assert has_message(n2.run("hasys doctor", check=False).output, "doctor.backups_deletable")
    listing = page.run_through("snapshots", answers=passphrase)
    page.values["ID"] = re.findall(r"^([0-9a-f]{8}) ", listing, re.MULTILINE)[-1]
    page.run_through("restore ID", answers=passphrase)
    backup.run("test -f /root/restored/var/lib/mysql/crm/customers.ibd")

    backup.run("rm /etc/ssh/ssh_host_* && ssh-keygen -A && systemctl restart ssh")
    setup = "hasys data backup crm --repository sftp:vault@192.0.2.50:crm"
    assert has_message(run_inline(servers, "n1", f"{setup} --yes", status=1), "cli_data.new_key_refused")
    assert passphrase not in run_inline(servers, "n1", setup, answers="y")
    page.run_rest()
