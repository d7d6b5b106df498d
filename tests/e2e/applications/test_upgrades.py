"""Upgrade an application whose package migrates a protected database with dbconfig-common."""

from dataclasses import replace

import pytest

from hasys.lab.shell import until
from hasys.reconciler.upgrades.follower import VERSION_CHECK_SECONDS
from tests.e2e.applications.checks import wait_for
from tests.e2e.applications.images import Software
from tests.e2e.applications.office import COMMAND_SECONDS, VIP, Office, open_office
from tests.e2e.applications.releases import prevent_copies
from tests.e2e.manual.images import Images
from tests.support.messages import has_message

pytestmark = [pytest.mark.lab, pytest.mark.long]

BUILD = r"""
set -e; mkdir -p /srv/updates; cd /srv/updates; rm -rf ./*
kind=$(cat /root/kind); data=tree/usr/share/dbconfig-common/data/ledger
mkdir -p tree/DEBIAN tree/lib/systemd/system $data/install $data/upgrade/$kind
echo 'create table runs (version int);' >$data/install/$kind
for version in $(seq 2 $1); do echo "insert into runs values ($version);" >$data/upgrade/$kind/$version; done
printf '[Service]\nExecStart=/bin/sleep infinity\n[Install]\nWantedBy=multi-user.target\n' \
    >tree/lib/systemd/system/ledger.service
printf 'Package: ledger\nVersion: %s\nArchitecture: all\nMaintainer: root\nDescription: test\n' $1 >tree/DEBIAN/control
echo "Depends: dbconfig-$kind${2:+, $2}" >>tree/DEBIAN/control
for script in config postinst prerm; do
    printf '#!/bin/sh\nset -e\n. /usr/share/debconf/confmodule\n. /usr/share/dbconfig-common/dpkg/%s.%s\n%s\n' \
        $script $kind 'dbc_go ledger "$@"' >tree/DEBIAN/$script
    chmod +x tree/DEBIAN/$script
done
dpkg-deb -b tree ledger.deb; rm -r tree
if [ -n "$2" ]; then
    dpkg-deb -R /srv/mirror/$2_*.deb tree; sed -i "s/^Version: .*/&+$1/" tree/DEBIAN/control
    dpkg-deb -Znone -b tree $2.deb; rm -r tree
fi
for file in *.deb; do
    dpkg-deb -f $file
    printf 'Filename: ./%s\nSize: %s\nSHA256: %.64s\n\n' $file $(stat -c %s $file) "$(sha256sum $file)"
done >Packages
echo 'deb [trusted=yes] file:/srv/updates ./' >/etc/apt/sources.list.d/updates.list
"""
"""Offers a version of the application, and optionally a later revision of another package."""
UPGRADE = "apt-get -qq update && DEBIAN_FRONTEND=noninteractive apt-get -y -o Dpkg::Options::=--force-confold upgrade"
AUTOMATE = """
set -e
DEBIAN_FRONTEND=noninteractive apt-get -y -qq --no-install-recommends install unattended-upgrades needrestart
systemctl mask --now apt-daily.timer apt-daily-upgrade.timer
echo 'Unattended-Upgrade::Origins-Pattern { "o=*"; };' >/etc/apt/apt.conf.d/60updates
echo '$nrconf{restart} = "a"; $nrconf{override_rc}{qr(^unattended-upgrades)} = 0;' >/etc/needrestart/conf.d/auto.conf
"""
"""Lets only the test start unattended-upgrades. needrestart restarts services without asking, as on Ubuntu."""
QUERY = "select version from runs order by version"


def _install(packages: str, kind: str) -> Software:
    setup = f"echo {kind} >/root/kind; cat >/root/build <<'END'{BUILD}END\nsh /root/build 1\n"
    return Software([packages], f"{setup}dpkg -i /srv/updates/ledger.deb; systemctl enable --now ledger")


class Ledger:
    def __init__(self, office: Office, kind: str, client: str) -> None:
        self.office, self._kind, self._client = office, kind, client

    def protect(self, units: str) -> None:
        self.office.sh("n1", f"hasys protect {units} --group app --address {VIP} --yes --proof none")
        self.office.write("n2", "build", BUILD)
        self.office.write("n2", "kind", self._kind)
        self.office.wait_redundant("app")

    def publish(self, arguments: str, *nodes: str) -> None:
        for node in nodes:
            self.office[node].run(f"sh /root/build {arguments}")

    def version(self, node: str) -> str:
        return self.office[node].run("dpkg --audit; dpkg-query -Wf '${Version}' ledger").output.strip()

    def check(self, node: str, version: int) -> None:
        """Check that the node serves with this version, and that each migration has run once."""
        wait_for(lambda: self.office[node].run("systemctl is-active ledger"), f"the service on {node}")
        runs = self.office.wait_success(node, f"{self._client} '{QUERY}'").split()
        assert (self.version(node), runs) == (str(version), [str(number) for number in range(2, version + 1)])


def test_upgrades_of_an_application_with_mariadb(images: Images) -> None:
    with open_office(images, _install("mariadb-server dbconfig-mysql", "mysql")) as office:
        ledger = Ledger(office, "mysql", "mariadb ledger -NBe")
        office.sh(
            "n1", "sed -i s/127.0.0.1/0.0.0.0/ /etc/mysql/mariadb.conf.d/50-server.cnf; systemctl restart mariadb"
        )
        ledger.protect("ledger mariadb")

        office.sh("n1", "apt-mark hold ledger")
        office.wait_success("n2", "apt-mark showhold | grep ledger")
        office.sh("n1", "apt-mark unhold ledger")
        office.wait_success("n2", "! apt-mark showhold | grep ledger")

        # The database server's own upgrade stops it, and the application needs it later in the same run.
        ledger.publish("2 mariadb-server", "n1", "n2")
        office.sh("n1", f"{UPGRADE.replace('upgrade', 'install mariadb-server ledger')}")
        ledger.check("n1", 2)
        office["n1"].power_off()
        office.wait_success("n2", "systemctl is-active ledger")
        ledger.check("n2", 2)
        office["n1"].power_on()
        office.wait_redundant("app")

        ledger.publish("3 mariadb-server", "n1", "n2")
        office.sh("n1", f"hasys cluster patch --yes --no-reboot -- sh -c '{UPGRADE}'")
        ledger.check("n1", 3)
        assert ledger.version("n2") == "3"
        office.wait_redundant("app")

        ledger.publish("4", "n1")
        prevent_copies(office, "n2")
        office.sh("n1", UPGRADE)
        office["n1"].power_off()
        print(office.wait_success("n2", "hasys status 2>&1 | tr -s ' \\n' ' ' | grep 'hasys data downgrade app'"))
        office["n2"].run("! systemctl is-active mariadb ledger")
        office.sh("n2", "hasys data downgrade app --yes")
        office.wait_success("n2", "systemctl is-active ledger")
        assert ledger.version("n2") == "3"
        office["n1"].power_on()
        office.wait_success("n2", "hasys doctor diff app -o json | grep 'migrate the data again'")
        office.sh("n2", "hasys doctor diff app --accept package:ledger")
        office.wait_redundant("app")
        office.sh("n2", "hasys events --limit 200 | grep -A2 Package; journalctl -t hasys-packages -o cat | tail -50")


def test_takeover_without_a_repository_installs_the_copy_of_the_package(images: Images) -> None:
    with open_office(images, _install("mariadb-server dbconfig-mysql", "mysql")) as office:
        ledger = Ledger(office, "mysql", "mariadb ledger -NBe")
        office.sh(
            "n1", "sed -i s/127.0.0.1/0.0.0.0/ /etc/mysql/mariadb.conf.d/50-server.cnf; systemctl restart mariadb"
        )
        ledger.protect("ledger mariadb")
        ledger.publish("2 mariadb-server", "n1")
        office.sh("n1", "cd /srv/updates; DEBIAN_FRONTEND=noninteractive dpkg -i mariadb-server.deb ledger.deb")
        office.sh("n1", "! systemctl is-enabled mariadb ledger && ! ls /usr/local/sbin | grep invoke")
        ledger.check("n1", 2)
        office.wait_success("n1", "hasys events -o json | grep 'has a copy.*ledger 2'")
        assert ledger.version("n2") == "1"
        office["n1"].power_off()
        office.wait_success("n2", "systemctl is-active ledger")
        ledger.check("n2", 2)


def test_upgrades_of_an_application_with_postgresql(images: Images) -> None:
    with open_office(images, _install("postgresql dbconfig-pgsql", "pgsql")) as office:
        ledger = Ledger(office, "pgsql", "cd /; runuser -u postgres -- psql ledger -Atc")
        ledger.protect("ledger postgresql@15-main")

        ledger.publish("2", "n1", "n2")
        office.sh("n2", UPGRADE)
        ledger.check("n1", 1)
        drill = office.sh("n1", "hasys doctor drill app", check=False)
        assert has_message(" ".join(drill.output.split()), "upgrades.drill_inconclusive")
        office.sh("n1", "hasys switchover app --to n2 --timeout 5m")
        ledger.check("n2", 2)

        until(lambda: ledger.version("n1") == "2", 3 * VERSION_CHECK_SECONDS, "the Standby to follow", every=5)
        office.wait_redundant("app")
        office.sh("n1", "hasys switchover app --to n1 --timeout 5m")
        ledger.check("n1", 2)


def test_unattended_upgrades_migrate_once_and_respect_a_hold(images: Images) -> None:
    software = replace(_install("mariadb-server dbconfig-mysql", "mysql"), mirrored=["unattended-upgrades needrestart"])
    with open_office(images, software) as office:
        ledger = Ledger(office, "mysql", "mariadb ledger -NBe")
        for node in ("n1", "n2"):
            office[node].run(AUTOMATE, timeout=COMMAND_SECONDS)
        office.sh(
            "n1", "sed -i s/127.0.0.1/0.0.0.0/ /etc/mysql/mariadb.conf.d/50-server.cnf; systemctl restart mariadb"
        )
        ledger.protect("ledger mariadb")
        show_server = "dpkg-query -Wf '${Version} ${Status}' mariadb-server"
        held = office["n1"].run(f"apt-mark hold mariadb-server >/dev/null; {show_server}").output
        office.wait_success("n2", "apt-mark showhold | grep mariadb-server")
        ledger.publish("2 mariadb-server", "n1", "n2")

        office.sh("n2", "apt-get -qq update && unattended-upgrade --verbose")
        assert ledger.version("n2") == "2"
        office["n2"].run("! systemctl is-active mariadb ledger")
        ledger.check("n1", 1)

        # The package does not restart its service. needrestart does, because the program's file has been replaced.
        show_process = "systemctl show --value --property=MainPID ledger"
        process = office["n1"].run(f"cp /bin/sleep /bin/sleep.new; mv /bin/sleep.new /bin/sleep; {show_process}").output
        office.sh("n1", "apt-get -qq update && unattended-upgrade --verbose")
        ledger.check("n1", 2)
        assert office.wait_redundant("app")["active"] == "n1"
        assert office["n1"].run(show_process).output != process

        for node in ("n2", "n1"):
            office.sh("n1", f"hasys switchover app --to {node} --timeout 5m")
            ledger.check(node, 2)
            office.wait_redundant("app")
            assert office[node].run(show_server).output == held
            office[node].run("apt list --upgradable | grep ^mariadb-server/")
        assert "PackageUpdateFailed" not in office.sh("n1", "hasys events --limit 200").output
