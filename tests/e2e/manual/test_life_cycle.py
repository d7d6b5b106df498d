"""Take MariaDB and PostgreSQL through their whole life under hasys, with the commands of the manual and no manifest.

Both start with data and settings of their own. They are protected, failed over, upgraded, moved to a replacement
server, restored from a backup and unprotected, and hasys is then purged. A client inserts rows all the time, and every
row that was acknowledged must exist after each step.
"""

import shlex
from dataclasses import dataclass

import pytest

from tests.e2e.manual.administration import run
from tests.e2e.manual.servers import ADDRESSES, Servers
from tests.proofs import proves

pytestmark = [pytest.mark.lab, pytest.mark.long]

SOFTWARE = ("mariadb-server", "postgresql")
NATIVE_DIRECTORIES = ("/var/lib", "/etc/mysql")
CLIENT = "w"
"""The machine on which the clients run. It never loses power."""
VERSION_SUFFIX = "+later1"
LOCAL_PSQL = "cd / && runuser -u postgres -- psql -v ON_ERROR_STOP=1"
LIST_LEFTOVERS = (
    "find /etc /run/systemd/system /var/lib/mysql /var/lib/postgresql -iname '*hasys*'; grep fuse.hasys /proc/mounts"
)

MARIADB_SETTINGS = "[mysqld]\nbind-address = 0.0.0.0\nmax_allowed_packet = 48M\n"
MARIADB_DATA = """
create database shop; create table shop.orders (id int primary key); insert into shop.orders values (0);
create user app identified by 'secret'; grant all on shop.* to app
"""
POSTGRESQL_SETTINGS = "listen_addresses = '*'\nwork_mem = 7MB\n"
POSTGRESQL_ACCESS = "host shop app 192.0.2.0/24 scram-sha-256"

WRITER = """\
#!/bin/sh
# Insert one row after another, and append the ID of each acknowledged row to the file $1.
for id in $(seq 1 100000); do
  timeout 10 {client} "insert into orders values ($id)" >/dev/null 2>&1 && echo $id >>"$1"
  sleep 1
done
"""
REPACK = f"""
set -e; mkdir /root/later; cd /root/later
for package in mariadb-server postgresql-15; do
  apt-get -qq download $package; dpkg-deb --raw-extract "$package"_*.deb tree; rm "$package"_*.deb
  sed -i 's/^Version: .*/&{VERSION_SUFFIX}/' tree/DEBIAN/control
  dpkg-deb -Znone --build tree $package.deb; rm -r tree
done
"""
"""Builds the packages of both servers again with a higher version. Their maintainer scripts are Debian's."""


@dataclass(frozen=True, slots=True)
class Database:
    """A protected database, as its client sees it."""

    unit: str
    address: str
    client_template: str
    setting_query: str
    setting: str
    """The result of ``setting_query``, which differs from Debian's default."""
    dump_command: str
    """The command with which an administrator backs up all databases on the server."""

    def client(self, address: str = "") -> str:
        """Return the command that runs the statement in its next argument."""
        return self.client_template.format(address or self.address)

    @property
    def acknowledged_file(self) -> str:
        return f"/root/{self.unit}.acknowledged"


DATABASES = (
    Database(
        "mariadb",
        "192.0.2.125",
        "mariadb --connect-timeout 3 -h {} -u app -psecret -N shop -e",
        "select @@max_allowed_packet",
        str(48 << 20),
        "mariadb-dump --all-databases --no-data",
    ),
    Database(
        "postgresql",
        "192.0.2.120",
        "env PGPASSWORD=secret PGCONNECT_TIMEOUT=3 psql -h {} -U app shop -At -c",
        "show work_mem",
        "7MB",
        "cd / && runuser -u postgres -- pg_dumpall",
    ),
)


@proves("K2")
def test_life_cycle(servers: Servers) -> None:
    _set_up_existing_services(servers)
    servers.create_cluster()
    for step in (_protect, _fail_over, _upgrade_packages, _replace_first_server, _restore_backup):
        print(f"=== {step.__name__}", flush=True)
        first = step(servers)
        for database in DATABASES:
            servers.wait_redundant(database.unit, first)
            _wait_for_new_row(servers, database)
            _expect_all_rows_and_settings(servers, database)
    _unprotect_and_purge(servers)


def _set_up_existing_services(servers: Servers) -> None:
    servers.boot("n1", "n2", CLIENT, software=SOFTWARE, native_directories=NATIVE_DIRECTORIES)
    servers[CLIENT].run("systemctl disable --now mariadb && pg_dropcluster --stop 15 main")
    for name in ("n1", "n2"):
        _configure_postgresql(servers, name)
    n1 = servers["n1"]
    servers.write("n1", "/etc/mysql/mariadb.conf.d/90-shop.cnf", MARIADB_SETTINGS)
    n1.run(f'systemctl restart mariadb && mariadb -e "{MARIADB_DATA}"')
    n1.run(f"{LOCAL_PSQL} -c \"create user app password 'secret'\" -c 'create database shop owner app'")
    n1.run(f"{LOCAL_PSQL} shop -c 'set role app' -c 'create table orders as select 0 as id'")


def _configure_postgresql(servers: Servers, name: str) -> None:
    """Configure PostgreSQL on one server. The manual says to do so on each, because hasys does not copy the files."""
    servers.write(name, "/etc/postgresql/15/main/conf.d/shop.conf", POSTGRESQL_SETTINGS)
    servers[name].run(
        f"echo '{POSTGRESQL_ACCESS}' >>/etc/postgresql/15/main/pg_hba.conf && pg_ctlcluster 15 main restart"
    )


def _wait_for_new_row(servers: Servers, database: Database) -> None:
    count = f"$(wc -l <{database.acknowledged_file})"
    before = servers[CLIENT].run(f"echo {count}").output.strip()
    servers.wait_success(CLIENT, f"test {count} -gt {before}")


def _expect_all_rows_and_settings(servers: Servers, database: Database, address: str = "") -> None:
    acknowledged = {"0", *servers[CLIENT].run(f"cat {database.acknowledged_file}").output.split()}
    stored = servers.wait_success(CLIENT, f"{database.client(address)} 'select id from orders'").split()
    assert not acknowledged - set(stored), f"{database.unit} has lost rows"
    setting = servers[CLIENT].run(f"{database.client(address)} {shlex.quote(database.setting_query)}").output
    assert setting.strip() == database.setting
    print(f"{database.unit}: all {len(acknowledged)} acknowledged rows exist", flush=True)


# Each step returns the name of a server that is running at its end.
def _protect(servers: Servers) -> str:
    for database in DATABASES:
        run(servers, "n1", f"hasys protect {database.unit} --address {database.address} --yes")
        writer, file = f"/root/{database.unit}-writer", database.acknowledged_file
        servers.write(CLIENT, writer, WRITER.format(client=database.client()))
        servers[CLIENT].run(f"touch {file} && systemd-run --unit writer-{database.unit} sh {writer} {file}")
    return "n1"


def _cut_power_of_n1(servers: Servers) -> None:
    """Cut the power of n1 while it runs both databases, and check that n2 takes over."""
    for database in DATABASES:
        if servers.wait_redundant(database.unit)["active"] != "n1":
            run(servers, "n1", f"hasys switchover {database.unit} --to n1")
        assert servers.wait_redundant(database.unit)["active"] == "n1"
    servers["n1"].power_off()
    for database in DATABASES:
        _expect_all_rows_and_settings(servers, database)
        _wait_for_new_row(servers, database)


def _fail_over(servers: Servers) -> str:
    servers["n1"].run("sync")  # The files of the operating system would be on disk long before a real outage.
    _cut_power_of_n1(servers)
    servers["n1"].power_on()
    return "n2"


def _upgrade_packages(servers: Servers) -> str:
    """Upgrade with plain apt, first on the Standby and then on the Active."""
    servers["n2"].run(REPACK)
    servers["n2"].run(f"scp -qr /root/later {ADDRESSES['n1']}:")
    for name in ("n1", "n2"):
        _install_later_packages(servers, name)
        for database in DATABASES:
            servers.wait_redundant(database.unit, "n2")
    return "n2"


def _install_later_packages(servers: Servers, name: str) -> None:
    run(servers, name, "apt install -y ./later/mariadb-server.deb ./later/postgresql-15.deb")
    assert servers[name].run("dpkg --audit").output == ""
    versions = servers[name].run("dpkg-query -W -f '${Version}\\n' mariadb-server postgresql-15").output.split()
    assert [version.endswith(VERSION_SUFFIX) for version in versions] == [True, True]


def _replace_first_server(servers: Servers) -> str:
    """Lose n1, on which the cluster was created, for good, and replace it with n4."""
    _cut_power_of_n1(servers)
    servers.boot("n4", software=SOFTWARE, native_directories=NATIVE_DIRECTORIES)
    servers["n2"].run(f"scp -qr /root/later {ADDRESSES['n4']}:")
    _install_later_packages(servers, "n4")
    _configure_postgresql(servers, "n4")
    replace = f"hasys node replace n1 n4 --address {ADDRESSES['n4']}"  # It prints a token and waits for its use.
    servers.write("n2", "replace", f"{replace} >/root/screen 2>&1\necho $? >/root/status\n")
    servers["n2"].run("systemd-run --setenv HOME=/root sh /root/replace")
    run(servers, "n4", servers.wait_success("n2", "grep -o 'hasys join [0-9].*' /root/screen").splitlines()[0])
    servers["n2"].run("for i in $(seq 300); do test -s /root/status || sleep 1; done")
    screen = servers["n2"].run("cat /root/screen /root/status").output
    print(screen)
    assert screen.split()[-1] == "0"
    return "n2"


def _restore_backup(servers: Servers) -> str:
    """Take a backup, move the databases to the new server, and restore the state in which they ran on the old one."""
    run(servers, "n2", "hasys cluster backup shop.backup --no-encryption")
    for database in DATABASES:
        run(servers, "n2", f"hasys switchover {database.unit} --to n4")
        _wait_for_new_row(servers, database)
    for name in ("n2", "n4", "w"):
        run(servers, name, f"systemctl stop hasys-shop-{name}")
    run(servers, "n2", "hasys cluster restore shop.backup --yes")
    for name in ("n4", "w"):
        run(servers, name, "hasys cluster restore --rejoin")
    return "n2"


def _unprotect_and_purge(servers: Servers) -> None:
    """Give both databases back to systemd, purge hasys, and check that they serve after a reboot."""
    actives = {database: servers.wait_redundant(database.unit, "n2")["active"] for database in DATABASES}
    for database in DATABASES:
        run(servers, "n2", f"hasys unprotect {database.unit} --yes")
    for name in ("n2", "n4", "w"):
        run(servers, name, "apt purge -y hasys")
        assert (found := servers[name].run(LIST_LEFTOVERS, check=False).output) == "", found
    for name in set(actives.values()):
        servers.type(name, "reboot")
    for database, name in actives.items():
        _expect_all_rows_and_settings(servers, database, ADDRESSES[name])
        servers[CLIENT].run(f"{database.client(ADDRESSES[name])} 'insert into orders values (-1)'")
        assert "orders" in servers[name].run(database.dump_command).output
