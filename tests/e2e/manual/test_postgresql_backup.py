"""Follow the guide to backups of PostgreSQL, and restore from the repository with plain pgBackRest."""

import json

import pytest

from tests.e2e.manual.expectations import expect_phrases, run_inline
from tests.e2e.manual.reader import Reader
from tests.e2e.manual.servers import Servers

pytestmark = [pytest.mark.lab, pytest.mark.long]

AS_POSTGRES = "cd / && runuser -u postgres --"
LOCAL_PSQL = f"{AS_POSTGRES} psql -At -v ON_ERROR_STOP=1"
CONFIG = "/etc/pgbackrest-db.conf"
CIPHER = "[global]\ncompress-type=zst\nrepo1-cipher-type=aes-256-cbc\nrepo1-cipher-pass=PASSPHRASE\n"
PGBACKREST = f"{AS_POSTGRES} pgbackrest --config={CONFIG} --stanza=db --repo1-path=/mnt/backup/pgbackrest"
MOUNT = "mount /dev/sdb /mnt/backup"


@pytest.mark.page(
    "guides/postgresql-backup.md", "Set up pgBackRest", "Check the backups", "Change the schedule", "Turn backups off"
)
@pytest.mark.page("reference/postgresql-backup.md", "Use another backup tool")
def test_postgresql_backup(share: str, servers: Servers, pages: Reader) -> None:
    servers.boot("n1", "n2", software=["postgresql", "pgbackrest"], shared_devices={"n1": share, "n2": share})
    servers.create_cluster()
    n1, n2 = servers["n1"], servers["n2"]
    n1.run(f"{LOCAL_PSQL} -c 'create database shop' -c \"alter role postgres password 'secret'\"")
    n1.run(f"{LOCAL_PSQL} shop -c \"create table orders as select 'keyboard' as item\"")
    run_inline(servers, "n1", "hasys protect --module postgresql --group db --set address=192.0.2.120/24")
    servers.wait_redundant("db")
    n1.run(f"mkdir /mnt/backup && {MOUNT}")
    n2.run("mkdir /mnt/backup")

    for name in ("n1", "n2"):
        servers.write(name, CONFIG, CIPHER)
        servers[name].run(f"chgrp postgres {CONFIG} && chmod 640 {CONFIG}")
    pages.run_until("backup setup")
    setup = pages.remaining[0].text
    expect_phrases(pages, run_inline(servers, "n1", setup, status=1), "n2: ", "same repository", "--force")
    n2.run(MOUNT)
    expect_phrases(pages, pages.run_through("backup setup"), "hasys postgresql restart db")
    pages.run_through("hasys postgresql restart", answers="y")
    servers.wait_success("n1", "hasys events | grep 'completed a backup'")
    n1.run("hasys config get postgresql -o yaml | grep 'keepFull: 2'")
    servers.wait_redundant("db")
    pages.run_through("hasys postgresql status")
    expect_phrases(pages, pages.outputs[-1], "Working", "Last backup: 20")
    servers.wait_success("n1", "hasys events | grep 'D, read from'")
    pages.run_through("--start-at")
    run_inline(servers, "n1", "hasys module upgrade db")
    n1.run("hasys config get postgresql -o yaml | grep 'keepFull: 4'")

    if servers.wait_redundant("db")["active"] != "n1":
        run_inline(servers, "n1", "hasys switchover db --to n1")
        servers.wait_redundant("db")
    _lose_the_primary_while_it_cannot_archive(servers)
    n1.power_on()
    n1.wait_booted()
    servers.wait_success("n2", "hasys status | grep 'n1: the backup repository'")
    n1.run(MOUNT)
    servers.wait_redundant("db")
    run_inline(servers, "n1", "hasys switchover db --to n1")
    servers.wait_redundant("db")

    pages.run_through("backup disable")
    servers.wait_success("n1", "hasys events | grep 'no longer archives'")
    _back_up_from_another_machine(servers, pages)


def _lose_the_primary_while_it_cannot_archive(servers: Servers) -> None:
    n1, n2 = servers["n1"], servers["n2"]
    n1.run("umount --lazy /mnt/backup")
    n1.run(f"{LOCAL_PSQL} shop -c \"insert into orders values ('mouse')\" -c 'select pg_switch_wal()'")
    n1.power_off()
    servers.wait_success(
        "n2", "hasys postgresql status db | grep -E 'on n2: Working, last file [0-9A-F]{24} at [^,]*$'"
    )
    listing = json.loads(n2.run("hasys postgresql backup list db -o json").output)
    assert [backup["type"] for backup in listing["backups"]] == ["full", "diff"]
    assert listing["warning"] == ""
    n2.run("pg_createcluster 15 check --port 5440 --start-conf manual && rm -r /var/lib/postgresql/15/check/*")
    n2.run(f"{PGBACKREST} --pg1-path=/var/lib/postgresql/15/check --archive-mode=off restore")
    n2.run("pg_ctlcluster 15 check start")
    servers.wait_success("n2", f"{LOCAL_PSQL} -p 5440 -c 'select pg_is_in_recovery()' | grep -x f")
    assert n2.run(f"{LOCAL_PSQL} -p 5440 shop -c 'table orders'").output.split() == ["keyboard", "mouse"]
    n2.run("pg_dropcluster --stop 15 check")


def _back_up_from_another_machine(servers: Servers, page: Reader) -> None:
    """Take a dump and a base backup through the virtual IP, and another base backup after a switchover."""
    servers.boot("backup", software=["postgresql"], addresses={"backup": "192.0.2.50"})
    backup = servers["backup"]
    page.run_through("pg_dump", answers="secret")
    rows = backup.run("pg_restore --data-only -f - /root/shop.dump").output.splitlines()
    assert {"keyboard", "mouse"} <= set(rows)

    page.run_through("createuser", answers="secret\nsecret")
    base_backup = next(step.text for step in page.remaining if "pg_basebackup" in step.label)
    expect_phrases(page, run_inline(servers, "backup", base_backup, status=1), "no pg_hba.conf entry")
    verify = "/usr/lib/postgresql/15/bin/pg_verifybackup /backup/db"
    page.run_through("pg_basebackup", answers="secret")
    backup.run(f"{verify} && rm -r /backup/db")

    run_inline(servers, "n1", "hasys switchover db --to n2")
    run_inline(servers, "backup", base_backup, answers="secret")
    backup.run(verify)
    backup.power_off()
    servers.wait_redundant("db")
    run_inline(servers, "n1", "hasys switchover db --to n1")
    servers.wait_redundant("db")
