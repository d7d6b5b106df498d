"""Let the real unattended-upgrades and needrestart upgrade MariaDB, PostgreSQL and a library on both servers."""

import pytest

from tests.e2e.manual.servers import Servers

pytestmark = [pytest.mark.lab, pytest.mark.long]

ADDRESS = "192.0.2.125"
PACKAGES = "libssl3 mariadb-server postgresql-15 postgresql-common"
PUBLISH_SCRIPT = f"""
set -e
mkdir /srv/updates; cd /srv/updates
for package in {PACKAGES}; do
    dpkg-deb -R $(find /srv/debian -name "${{package}}_*.deb") tree
    sed -i "s/^Version: .*/Version: $(dpkg-query -Wf '${{Version}}' $package)+update/" tree/DEBIAN/control
    dpkg-deb -Znone -b tree $package.deb; rm -r tree
    dpkg-deb -f $package.deb >>Packages
    printf 'Filename: ./%s.deb\\nSize: %s\\nSHA256: %s\\n\\n' \\
        $package $(stat -c %s $package.deb) $(sha256sum $package.deb | cut -c -64) >>Packages
done
echo 'deb [trusted=yes] file:/srv/updates ./' >/etc/apt/sources.list.d/updates.list
echo 'Unattended-Upgrade::Origins-Pattern {{ "o=*"; }};' >/etc/apt/apt.conf.d/60updates
echo '$nrconf{{restart}} = "a";' >/etc/needrestart/conf.d/automatic.conf
# A restart of this unit would end the upgrade halfway.
echo '$nrconf{{override_rc}}{{qr(^unattended-upgrades)}} = 0;' >>/etc/needrestart/conf.d/automatic.conf
echo 'Dpkg::Use-Pty "false";' >/etc/apt/apt.conf.d/60plain-output
apt-get -qq update
"""
"""Offers a later version of each package, and makes needrestart restart services without asking, as on Ubuntu."""


def _add_rows(servers: Servers) -> tuple[int, int]:
    """Insert a row into each database, and return the numbers of rows."""
    query = "insert into t values (1); select count(*) from t"
    active = servers.wait_redundant("db")["active"]
    mariadb = servers.wait_success("n1", f"mariadb -h {ADDRESS} -u w --connect-timeout=2 d -NBe '{query}'")
    return int(mariadb), int(servers[active].run(f"cd /; runuser -u postgres -- psql -qAtc '{query}'").output)


def test_unattended_upgrades_move_no_group_and_lose_no_row(servers: Servers) -> None:
    software = ["mariadb-server", "needrestart", "postgresql", "unattended-upgrades"]
    servers.boot("n1", "n2", software=software, native_directories=["/var/lib/mysql", "/etc/mysql"])
    servers.create_cluster()
    for name in ("n1", "n2"):
        servers.write(name, "publish", PUBLISH_SCRIPT)
        servers[name].run("sh publish && sed -i s/127.0.0.1/0.0.0.0/ /etc/mysql/mariadb.conf.d/50-server.cnf")
    servers["n1"].run(
        "systemctl restart mariadb && mariadb -e \"create database d; create table d.t (n int); create user w@'%';"
        " grant all on d.* to w@'%'\" && cd / && runuser -u postgres -- psql -c 'create table t (n int)'"
    )
    servers.create_database()
    servers["n1"].run(f"hasys protect mariadb --address {ADDRESS}/24 --yes")
    assert _add_rows(servers) == (1, 1)
    moves = servers["n1"].run("hasys events --limit 1000").output.count("MoveStarted")

    for name in ("n2", "n1"):
        show_processes = f"systemctl show --property=MainPID 'hasys-shop-{name}*' | sort"
        processes = servers[name].run(show_processes).output
        print(servers[name].run("unattended-upgrade --verbose").output)
        assert servers[name].run(f"dpkg-query -W {PACKAGES}").output.count("+update") == len(PACKAGES.split())
        assert servers[name].run("dpkg --audit").output.strip() == ""
        assert servers[name].run(show_processes).output == processes
        print(servers[name].run("hasys status").output)

    assert _add_rows(servers) == (2, 2)
    assert servers["n1"].run("hasys events --limit 1000").output.count("MoveStarted") == moves
    servers.wait_redundant("mariadb")
    servers["n1"].run("hasys maintenance on --evacuate n1")
    servers["n1"].run("hasys maintenance off --evacuate n1")
    assert _add_rows(servers) == (3, 3)
