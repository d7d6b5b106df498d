"""Upgrade the packages of a protected MariaDB with plain apt and dpkg, on the Standby and on the Active."""

from collections.abc import Iterator

import pytest

from tests.e2e.manual.images import Images
from tests.e2e.manual.servers import Servers
from tests.support.lab.environment import lab_or_skip
from tests.support.messages import has_message

pytestmark = [pytest.mark.lab, pytest.mark.long]

ADDRESS = "192.0.2.125"
CONFIG_FILE = "/etc/mysql/mariadb.conf.d/50-mysqld_safe.cnf"
REPACK_SCRIPT = f"""
set -e
cd /root; rm -rf tree; dpkg-deb -R $(find /srv/debian -name 'mariadb-server_*.deb') tree
sed -i "s/^Version: .*/&+$1/" tree/DEBIAN/control
echo "# A new default of build $1" >>tree{CONFIG_FILE}
sed -i "2i $2" tree/DEBIAN/postinst
dpkg-deb -Znone -b tree /tmp/server.deb
"""
"""Builds a later mariadb-server with a changed conffile. The arguments are a number and a line for its postinst."""
PAUSE = "touch /run/paused; timeout 200 sh -c 'until [ -e /run/continue ]; do sleep 0.1; done'"
NEEDRESTART = "systemctl restart mariadb && systemctl restart mariadb && touch /run/restarted"
APT = "DEBIAN_FRONTEND=noninteractive apt-get -y -o Dpkg::Options::=--force-confold install /tmp/server.deb"
DPKG = "DEBIAN_FRONTEND=noninteractive dpkg --force-confold -i /tmp/server.deb"


@pytest.fixture(scope="module")
def servers(images: Images) -> Iterator[Servers]:
    with lab_or_skip() as lab:
        servers = Servers(lab, images)
        servers.boot("n1", "n2", software=["mariadb-server"], native_directories=["/var/lib/mysql", "/etc/mysql"])
        servers.create_cluster()
        for name in ("n1", "n2"):
            servers.write(name, "repack", REPACK_SCRIPT)
            servers[name].run("sed -i s/127.0.0.1/0.0.0.0/ /etc/mysql/mariadb.conf.d/50-server.cnf")
        servers["n1"].run(
            "systemctl restart mariadb && mariadb -e \"create database d; create table d.t (n int); create user w@'%';"
            " grant all on d.* to w@'%'; insert into d.t values (0)\""
        )
        servers["n1"].run(f"hasys protect --module mariadb --group db --set address={ADDRESS}/24 --set cloud= --yes")
        servers.wait_redundant("db")
        yield servers


def _add_row(servers: Servers, machine: str) -> int:
    """Insert a row through the virtual IP, and return the number of rows."""
    query = "insert into t values (1); select count(*) from t"
    return int(servers.wait_success(machine, f"mariadb -h {ADDRESS} -u w --connect-timeout=2 d -NBe '{query}'"))


def _roles(servers: Servers) -> tuple[str, str]:
    """Wait until the replicas are in sync, and return the Active and the Standby."""
    servers.wait_success("n1", "hasys data status | grep InSync && hasys status | grep '^db *Running'")
    active = servers.status()["groups"][0]["active"]
    return active, "n2" if active == "n1" else "n1"


def _count_events(servers: Servers, *reasons: str) -> int:
    events = servers["n1"].run("hasys events --limit 1000").output
    return sum(events.count(reason) for reason in reasons)


def _assert_clean(servers: Servers, name: str) -> None:
    """Check that dpkg has finished its work, and that nothing of the hook is left."""
    assert servers[name].run("dpkg --audit").output.strip() == ""
    servers[name].run("! ls /usr/local/sbin | grep invoke")
    leftovers = (
        "grep scratch /proc/self/mountinfo; find /run/systemd/system /run/hasys/*/package-holds/ -name '*upgrade*'"
    )
    assert servers[name].run(f"{leftovers} -o -name '[0-9]*-[0-9]*'").output.strip() == ""


def _start_paused_upgrade(servers: Servers, name: str, build: float, first: str = "true", command: str = APT) -> None:
    """Start the command as the unit ``upgrade``, and return once the package's postinst waits for /run/continue."""
    line = f"[ -e /run/paused ] || {{ {first}; {PAUSE}; }}"  # debconf runs the script again from its beginning.
    servers[name].run(f'rm -f /run/paused /run/continue; sh repack {build} "{line}"')
    servers[name].run(f"systemd-run --collect --unit upgrade sh -c '{command} >/root/apt.log 2>&1'")
    servers.wait_success(name, "test -e /run/paused")


def _finish_upgrade(servers: Servers, name: str) -> None:
    servers[name].run("touch /run/continue")
    servers.wait_success(name, "! systemctl is-active upgrade")
    print(servers[name].run("cat /root/apt.log").output)
    _assert_clean(servers, name)


def test_standby_upgrade_changes_neither_replica_nor_service(servers: Servers) -> None:
    (active, standby), rows = _roles(servers), _add_row(servers, "n1")
    servers[standby].run("sh repack 1 'systemctl start mariadb && ! systemctl is-active mariadb || exit 1'")
    output = servers[standby].run(APT).output
    print(output)
    _assert_clean(servers, standby)
    assert has_message(output, "package_hook.changes_kept")
    servers[standby].run(
        f"! grep 'new default' {CONFIG_FILE} && grep -r 'new default' /etc/hasys/*/*/data/package-changes"
    )
    assert "db/db-config" in servers[standby].run("hasys data quarantine list").output
    servers[standby].run("sh repack 2 true && dpkg --force-confold -i /tmp/server.deb && ! touch /var/lib/mysql/x")
    _assert_clean(servers, standby)
    servers[active].run("hasys data verify db/db-data")
    servers[active].run(f"hasys switchover db --to {standby}")
    assert _add_row(servers, "n1") == rows + 1


def test_active_upgrade_is_not_disturbed(servers: Servers) -> None:
    (active, _), rows = _roles(servers), _add_row(servers, "n1")
    reactions = ("ResourceRestarted", "MonitorRestart", "MonitorFailed", "MoveStarted")
    before = _count_events(servers, *reactions)
    # needrestart restarts services from such a hook, after dpkg has exited.
    servers.write(active, "/etc/apt/apt.conf.d/99needrestart", f'DPkg::Post-Invoke {{ "{NEEDRESTART}"; }};')
    _start_paused_upgrade(servers, active, 3)
    status = servers.wait_success(
        active, "hasys status -o wide | tr -s ' \\n' ' ' | grep 'suspended for a package upgrade'"
    )
    assert "waiting for the package upgrade to finish" in status
    servers[active].run("! systemctl is-active mariadb")
    _finish_upgrade(servers, active)
    servers[active].run("rm /run/restarted /etc/apt/apt.conf.d/99needrestart")
    assert _add_row(servers, "n1") == rows + 1
    assert (_roles(servers)[0], _count_events(servers, *reactions)) == (active, before)


@pytest.mark.parametrize(("build", "command"), [(3.1, APT), (3.2, DPKG)], ids=["apt", "dpkg"])
def test_script_cannot_start_the_unit_of_a_group_that_has_left(servers: Servers, build: float, command: str) -> None:
    (active, standby), rows = _roles(servers), _add_row(servers, "n1")
    servers[standby].run(f"sh repack {build} true && {APT}")
    _start_paused_upgrade(servers, active, build, command=command)
    servers[active].run(f"hasys switchover db --to {standby}")
    count_starts = "journalctl -u mariadb | grep -c 'Starting mariadb.service'"
    before = servers[active].run(count_starts).output
    _finish_upgrade(servers, active)
    assert servers[active].run(count_starts).output == before
    assert _add_row(servers, "n1") == rows + 1


def test_killed_dpkg_leaves_nothing_behind(servers: Servers) -> None:
    (active, standby), rows = _roles(servers), _add_row(servers, "n1")
    for name, command in ((standby, APT), (active, APT), (active, DPKG)):
        _start_paused_upgrade(servers, name, 4, command=command)
        servers[name].run("systemctl kill --signal=KILL upgrade")
        servers.wait_success(name, "! grep scratch /proc/self/mountinfo")
        rows += 1
        assert _add_row(servers, "n1") == rows
        servers[name].run("touch /run/continue; dpkg --force-confold --configure -a")
        _assert_clean(servers, name)
    assert _add_row(servers, "n1") == rows + 1


def test_failover_during_dpkg_serves_the_replica(servers: Servers) -> None:
    active, standby = _roles(servers)
    _start_paused_upgrade(servers, standby, 5, first="rm -r /var/lib/mysql/d; echo junk >/var/lib/mysql/junk")
    rows = _add_row(servers, "n1")
    servers[active].power_off()
    assert _add_row(servers, standby) == rows + 1
    servers[standby].run("test ! -e /var/lib/mysql/junk")
    _finish_upgrade(servers, standby)
    assert _add_row(servers, standby) == rows + 2
    servers[active].power_on()


def test_upgrade_needs_neither_quorum_nor_agent(servers: Servers) -> None:
    (active, standby), rows = _roles(servers), _add_row(servers, "n1")
    for name in ("w", active):
        servers[name].power_off()
    servers[standby].run(f"systemctl stop hasys-shop-{standby}-agent; sh repack 6 true && {APT}")
    _assert_clean(servers, standby)
    servers[standby].run(f"systemctl start hasys-shop-{standby}-agent")
    for name in ("w", active):
        servers[name].power_on()
    assert _add_row(servers, standby) == rows + 1
