"""Follow the guides to backups and to rebuilding a replica, with a database and a directory that have data."""

import pytest

from tests.e2e.manual.reader import Reader
from tests.e2e.manual.servers import Servers
from tests.support.backups.repositories import PASSPHRASE

pytestmark = [pytest.mark.lab, pytest.mark.long]

FILES = "/srv/files"
DATA = "/var/lib/postgresql/15/main"
WAL, TABLESPACE = "/srv/wal", "/srv/tablespace"
BASE_BACKUP = "/usr/lib/postgresql/15/bin/pg_basebackup"
MOVE_ORDERS = "alter table orders set tablespace fast"
LOCAL_PSQL = "cd / && runuser -u postgres -- psql -At -v ON_ERROR_STOP=1"
CLIENT_PSQL = "PGPASSWORD=secret PGCONNECT_TIMEOUT=5 psql -h 192.0.2.120 -U app shop -At -c"
FILES_MANIFEST = f"""\
apiVersion: hasys/v1
kind: Group
metadata: {{name: files}}
spec: {{nodes: [{{name: n1, priority: 2}}, {{name: n2, priority: 1}}]}}
---
apiVersion: hasys/v1
kind: ReplicatedDirectory
metadata: {{name: data, group: files}}
spec: {{path: {FILES}, firstCopy: n1}}
"""


def _create_groups(servers: Servers) -> None:
    """Create the groups ``db`` and ``files`` on n1. Both contain the order ``keyboard``."""
    servers.boot("n1", "n2", software=["postgresql"], native_directories=["/srv"])
    servers.create_cluster()
    n1 = servers["n1"]
    n1.run(f"{LOCAL_PSQL} -c \"create user app password 'secret'\" -c 'create database shop owner app'")
    n1.run(f"{LOCAL_PSQL} shop -c 'set role app' -c 'create table orders (item text)'")
    for name in ("n1", "n2"):
        servers[name].run(f"mkdir -p {FILES}")
    servers.write("n1", "files.yaml", FILES_MANIFEST)
    n1.run("hasys apply -f /root/files.yaml --wait")
    servers.create_database()
    _order(servers, "keyboard", "n1")


def _order(servers: Servers, item: str, machine: str) -> None:
    """Store an order in the database and in the directory, whose Active is ``machine``."""
    servers[machine].run(f"{CLIENT_PSQL} \"insert into orders values ('{item}')\"")
    servers[machine].run(f"echo {item} >{FILES}/{item} && sync {FILES}/{item} {FILES}")


def _expect_orders(servers: Servers, machine: str, *items: str) -> None:
    assert servers.wait_success(machine, f"{CLIENT_PSQL} 'select item from orders order by item'").split() == [*items]
    assert servers[machine].run(f"cat {FILES}/*").output.split() == [*items]


def _wait_redundant(servers: Servers, machine: str = "n1") -> None:
    for group in ("db", "files"):
        servers.wait_redundant(group, machine)


def _wait_status(servers: Servers, machine: str, text: str) -> None:
    servers.wait_success(machine, f'hasys status -o json | grep -F "{text}"')


def _make_n1_outdated(servers: Servers, item: str) -> None:
    """Store an order on n2 while n1 is off."""
    servers["n1"].power_off()
    servers.wait_success("n2", f"{CLIENT_PSQL} 'select 1' && grep ' {FILES} fuse' /proc/mounts")
    _order(servers, item, "n2")


@pytest.mark.page("guides/backup.md", "Back up the cluster")
@pytest.mark.page("advanced/cluster-restore.md", "Restore the cluster state", "Check the result")
def test_restore_starts_from_the_newest_replica(servers: Servers, pages: Reader) -> None:
    _create_groups(servers)
    _wait_redundant(servers)
    pages.run_through("hasys cluster backup", answers=f"{PASSPHRASE}\n{PASSPHRASE}")
    assert servers["n1"].run("stat -c %a /root/shop.backup").output.strip() == "600"

    # The backup names n1 as the primary. n1 then misses an order, and never learns of it before the restore.
    servers["n1"].run("systemctl disable hasys-shop-n1 && sync")
    _make_n1_outdated(servers, "mouse")
    servers["n1"].power_on()
    pages.run_through("hasys cluster restore shop.backup", answers=PASSPHRASE)
    _wait_status(servers, "n1", "n2 may have newer data")
    pages.run_through("w# hasys cluster restore --rejoin")
    _wait_redundant(servers)
    pages.run_rest()
    _expect_orders(servers, "n1", "keyboard", "mouse")
    assert "nothing to do" in servers["n2"].run("hasys cluster restore --rejoin").output

    # The same file again, after the groups were deleted by mistake.
    servers["n1"].run("hasys switchover db && hasys config delete group db && hasys config delete group files")
    again = Reader(servers, "advanced/cluster-restore.md", ["Restore the cluster state"])
    again.run_through("hasys cluster restore shop.backup", answers=PASSPHRASE)
    again.run_rest()
    again.assert_finished()
    _wait_redundant(servers)
    _expect_orders(servers, "n2", "keyboard", "mouse")


@pytest.mark.page("advanced/cluster-restore.md", "Restore while a server is down", "Restore the CA")
def test_restore_without_the_first_server_and_on_new_machines(servers: Servers, page: Reader) -> None:
    _create_groups(servers)
    _wait_redundant(servers)
    n1, n2, w = servers["n1"], servers["n2"], servers["w"]
    n1.run("cd /root && hasys cluster backup shop.backup --no-encryption && scp -q shop.backup 192.0.2.12:")
    n2.run("systemctl stop hasys-shop-n2")
    n2.run("systemctl disable hasys-shop-n2")
    servers.type("n2", "reboot")  # The replicas would keep following n1 without the agent.
    _order(servers, "cable", "n1")
    n1.power_off()
    w.run("systemctl stop hasys-shop-w")

    n2.run("rm -rf /etc/hasys/shop/ca")
    page.run_only("--ca-only")
    assert servers.type("n2", "hasys cluster restore shop.backup", "y").status == 0
    w.run("hasys cluster restore --rejoin")
    _wait_status(servers, "n2", "hasys failover db --force --accept-loss --to n2")
    _wait_status(servers, "n2", "hasys failover files --force --accept-loss --to n2")
    page.run_rest()
    n2.run("hasys failover files --force --accept-loss --to n2")
    _order(servers, "mouse", "n2")

    n1.power_on()
    print(n2.run("hasys status; hasys node list").output)
    n1.run("hasys cluster restore --rejoin")
    _wait_redundant(servers, "n2")
    _expect_orders(servers, "n1", "keyboard", "mouse")
    servers.wait_success("n1", "hasys data quarantine list | grep db/ && hasys data quarantine list | grep files/")

    # Every member loses its keys and its log, and n2 is restored from the backup of n1.
    for name in ("n1", "n2", "w"):
        servers[name].run(f"systemctl stop hasys-shop-{name} 'hasys-shop-{name}-*'")
        servers[name].run("rm -r /etc/hasys/shop /etc/systemd/system/hasys-* /etc/systemd/system/*/hasys-*")
    for name in ("n1", "n2", "w"):
        servers.type(name, "reboot")
    print(n2.run("hasys cluster restore /root/shop.backup --yes").output)
    tokens = n2.run("hasys node invite n1 w").output
    for name in ("n1", "w"):
        servers[name].run(tokens.partition(f"on {name}:")[2].splitlines()[0])
    _wait_redundant(servers, "n2")
    _expect_orders(servers, "n1", "keyboard", "mouse")


@pytest.mark.page("advanced/cluster-restore.md", "Restore a backup that is older than a member")
def test_restore_finds_the_newest_replica_on_a_replacement_server(servers: Servers, page: Reader) -> None:
    _create_groups(servers)
    _wait_redundant(servers)
    n2, w = servers["n2"], servers["w"]
    n2.run("hasys cluster backup shop.backup --no-encryption")
    _make_n1_outdated(servers, "mouse")
    servers.boot("n4", software=["postgresql"], native_directories=["/srv"])
    n4, replace = servers["n4"], "hasys node replace n1 n4 --address 192.0.2.15"
    n4.run(f"mkdir {FILES}")
    n4.run(n2.run(f"{replace} --timeout 1s", check=False).output.partition("on n4:")[2].splitlines()[0])
    n2.run(replace)
    _wait_redundant(servers, "n2")
    n2.run("systemctl disable hasys-shop-n2")
    servers.type("n2", "reboot")
    servers.wait_success("n4", f"{CLIENT_PSQL} 'select 1' && grep ' {FILES} fuse' /proc/mounts")
    _order(servers, "cable", "n4")
    n4.run("systemctl stop hasys-shop-n4")
    w.run("systemctl stop hasys-shop-w")

    assert "may have the newest data" in n2.run("hasys cluster restore shop.backup --yes").output
    w.run("hasys cluster restore --rejoin")
    page.run_through("hasys cluster restore --rejoin")
    page.run_through("hasys node include", status=4)
    assert n2.run("hasys node include n4 files --timeout 10s", check=False).status == 4
    for group in ("db", "files"):
        _wait_status(servers, "n2", f"hasys failover {group} --force --accept-loss --to n4")
    n2.run("hasys failover files --force --accept-loss --to n4")
    page.run_rest()
    _wait_redundant(servers, "n2")
    _expect_orders(servers, "n4", "cable", "keyboard", "mouse")


@pytest.mark.page("guides/not-redundant.md")
def test_rebuild(servers: Servers, page: Reader) -> None:
    servers.boot("n1", "n2", software=["postgresql"], native_directories=["/srv"])
    servers.create_cluster()
    n1, n2 = servers["n1"], servers["n2"]
    n1.run(f"{LOCAL_PSQL} -c \"create user app password 'secret'\" -c 'create database shop owner app'")
    n1.run(f"{LOCAL_PSQL} shop -c 'set role app' -c \"create table orders as select 'keyboard' as item\"")
    n2.run(f"pg_ctlcluster 15 main stop && mv {DATA}/pg_wal {WAL} && ln -s {WAL} {DATA}/pg_wal")
    n2.run(f"mv {DATA} /srv/disk && mkdir -m 700 {DATA} /srv/disk/lost+found")
    n2.run(f"echo '/srv/disk {DATA} none bind' >>/etc/fstab && mount {DATA} && pg_ctlcluster 15 main start")
    n2.run(f"{LOCAL_PSQL} -c \"create table notes as select 'only on n2' as note\"")
    Reader(servers, "advanced/postgresql-layouts.md").run_only("hasys new postgresql --address")
    _wait_status(servers, "n1", "hasys data rebuild db n2")
    refused = n1.run("hasys data rebuild db n1 --yes", check=False)
    assert (refused.status, "is the primary" in refused.output) == (1, True)
    page.run_rest()
    servers.wait_redundant("db")

    as_postgres, bin_dir = "runuser -u postgres --", "/usr/lib/postgresql/15/bin"
    note = n2.run(
        f"cd {DATA}.quarantine/* && {as_postgres} {bin_dir}/pg_ctl -s -D data -l data/server.log start"
        " && timeout 60 sh -c 'until pg_isready -q -h /tmp -p 55432; do sleep 0.2; done'"
        f" && {as_postgres} psql -At -h /tmp -p 55432 -c 'select note from notes'"
        f" && {as_postgres} {bin_dir}/pg_ctl -s -D data stop"
    )
    assert "only on n2" in note.output

    # The synchronous standby, which the primary must first release. It has a tablespace and a damaged marker file.
    for server in (n1, n2):
        server.run(f"install -d -m 700 -o postgres {TABLESPACE}")
    n1.run(f"{LOCAL_PSQL} shop -c \"create tablespace fast location '{TABLESPACE}'\" -c '{MOVE_ORDERS}'")
    servers.wait_success("n2", f"ls {TABLESPACE}/PG_15_*/*/*")
    n2.run(f"echo damaged >{DATA}.hasys")
    n1.run("hasys data rebuild db n2 --yes")
    servers.wait_redundant("db")
    n2.run(f"test $(readlink {DATA}/pg_wal) = {WAL} && ls {DATA}.quarantine/*/tablespace-*/PG_15_*")
    _cut_power_during_rebuild(servers)
    n1.run("hasys switchover db --to n2")
    assert n1.run(f"{CLIENT_PSQL} 'select item from orders'").output.split() == ["keyboard"]


def _cut_power_during_rebuild(servers: Servers) -> None:
    """Cut the power of n2 when a slow base backup has written to the tablespace, the WAL and the data directory."""
    n1, n2 = servers["n1"], servers["n2"]
    n2.run(f"mv {BASE_BACKUP} {BASE_BACKUP}.real")
    servers.write("n2", BASE_BACKUP, f'#!/bin/sh\nexec {BASE_BACKUP}.real $(cat /run/options 2>/dev/null) "$@"\n')
    n2.run(f"chmod 755 {BASE_BACKUP} && echo --max-rate=100k >/run/options && sync")
    n1.run("systemd-run --setenv HOME=/root hasys data rebuild db n2 --yes")
    servers.wait_success("n2", f"grep -qs 'max-rat[e]' /proc/[0-9]*/cmdline && ls {WAL}/0* {DATA}/backup_label")
    n2.power_off()
    n2.power_on()
    servers.wait_redundant("db")
    n2.run(f"mountpoint {DATA} && test $(readlink {DATA}/pg_wal) = {WAL}")
