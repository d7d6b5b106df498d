"""Protect MariaDB, whose data is on a disk that both servers reach, and return the disk to /etc/fstab.

Each machine has its own loop device on one image. A boot service adds the WWID and the link that a LUN would have.
"""

import shlex
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest

from hasys.lab import booted
from hasys.lab.shell import LabError, run, until
from tests.support.lab.booted import skip_without_systemd
from tests.support.lab.instrumented import Cluster, Lab
from tests.support.messages import has_message

pytestmark = [
    pytest.mark.lab,
    pytest.mark.deep,
    pytest.mark.timeout(900),
    pytest.mark.skipif(not Path("/usr/sbin/mariadbd").exists(), reason="needs the package mariadb-server"),
]

WAIT_SECONDS = 120.0
ADDRESS = "10.77.0.100"
PROTECT = f"protect mariadb --address {ADDRESS}"
DEVICE, POINT = "/dev/disk/by-id/wwn-0x6001405000000001", "/srv/san"
FSTAB = f"# The database\n{DEVICE}  {POINT}  ext4  noatime,_netdev  0 2\n"
ATTACH = """\
set -e
disk=/sys/devices/virtual/block/{name}
mkdir -p /run/lun/holders
for file in dev size diskseq; do cat $disk/$file >/run/lun/$file; done
echo naa.6001405000000001 >/run/lun/wwid
mount --bind /run/lun $disk
mount -t tmpfs tmpfs /dev/disk
mkdir /dev/disk/by-id
ln -s /dev/{name} {link}
"""
ATTACH_UNIT = "[Service]\nType=oneshot\nExecStart=/bin/sh /opt/attach.sh\n[Install]\nWantedBy=multi-user.target\n"
SETUP = """create database shop; create table shop.orders (name text) engine=InnoDB;
create user clerk identified by 'secret'; grant all on shop.* to clerk"""


class Database:
    """A cluster in which n1 runs MariaDB from the disk, through a link. n2 has the package's own data directory."""

    def __init__(self, lab: Lab, devices: dict[str, str]) -> None:
        self.cluster = Cluster(lab)
        lab.record.data.chmod(0o711)
        with skip_without_systemd():
            booted.start(self.cluster, whole=True)
        for node, device in devices.items():
            booted.disk_at(self.cluster.machine(node), "/etc/mysql")
            self.write(node, "/opt/attach.sh", ATTACH.format(name=Path(device).name, link=DEVICE))
            self.write(node, "/etc/systemd/system/attach.service", ATTACH_UNIT)
            self.write(node, "/etc/fstab", FSTAB)
            self.shell(node, f"systemctl enable --now attach && mkdir -p {POINT}")
        self.write("n1", "/etc/mysql/mariadb.conf.d/99-listen.cnf", "[mysqld]\nbind-address = 0.0.0.0\n")
        self.shell("n1", f"mount {POINT} && install -d -o mysql -g mysql {POINT}/mysql")
        self.shell("n1", f"rm -rf /var/lib/mysql && ln -s {POINT}/mysql /var/lib/mysql")
        self.shell("n1", "mariadb-install-db --user=mysql --skip-test-db && systemctl enable --now mariadb")
        self.shell("n1", f"mariadb -e {shlex.quote(SETUP)}")
        self.cluster.wait_ready()

    def shell(self, node: str, command: str) -> str:
        return self.cluster.machine(node).run("sh", "-c", f"cd / && ({command}) 2>&1", timeout=400)

    def write(self, node: str, path: str, text: str) -> None:
        self.shell(node, f"printf %s {shlex.quote(text)} >{path} && systemctl daemon-reload")

    def command(self, arguments: str) -> str:
        return shlex.join(self.cluster.command(*arguments.split()))

    def hasys(self, node: str, arguments: str, *, fails: bool = False) -> str:
        output = self.shell(node, f"{'! ' if fails else ''}{self.command(arguments)}")
        print(output)
        return " ".join(output.split())

    def order(self, host: str, name: str) -> list[str]:
        """Commit a row as soon as the server accepts connections, and return all rows."""
        client = ("mariadb", "-h", host, "-u", "clerk", "-psecret", "--connect-timeout=2", "-N", "shop", "-e")

        def is_up() -> bool:
            try:
                return bool(self.cluster.lab.client.run(*client, "select 1"))
            except LabError:
                return False

        until(is_up, WAIT_SECONDS, f"MariaDB at {host}")
        return self.cluster.lab.client.run(*client, f"insert orders values ('{name}'); select * from orders").split()

    def host(self, node: str) -> str:
        return self.shell(node, "ip -4 -o address show eth0").split()[3].partition("/")[0]

    def state(self, node: str) -> list[str]:
        """Return what a node has of the service and its disk."""
        checks = {
            "enabled": "systemctl is-enabled mariadb",
            "fstab": f"findmnt --fstab {POINT}",
            "mounted": f"findmnt {POINT}",
        }
        return self.shell(node, "".join(f"! {c} >/dev/null || echo {name}; " for name, c in checks.items())).split()


@pytest.fixture
def devices(tmp_path: Path) -> Iterator[dict[str, str]]:
    image, links = str(tmp_path / "lun.img"), Path("/dev/disk")
    run("mkfs.ext4", "-q", image, "400M")
    with ExitStack() as stack:
        if not links.exists():  # The machines need it as a mount point, and only udev creates it.
            links.mkdir()
            stack.callback(links.rmdir)
        loops = {node: run("losetup", "--find", "--show", image).strip() for node in ("n1", "n2")}
        for loop in loops.values():
            stack.callback(run, "losetup", "--detach", loop)
        yield loops


@pytest.fixture
def database(devices: dict[str, str], lab: Lab) -> Database:
    return Database(lab, devices)


def test_database_keeps_its_rows_through_protect_switchover_power_loss_and_unprotect(database: Database) -> None:
    cluster = database.cluster
    database.order(database.host("n1"), "before")
    scripted = database.hasys("n1", f"{PROTECT} --dry-run")
    assert f"({DEVICE})" not in scripted
    assert has_message(scripted, "protect_disk.available")

    print(
        database.shell(
            "n1", f"printf 'y\\nn\\nn\\nn\\n' | script -qec {shlex.quote(database.command(PROTECT))} /dev/null"
        )
    )

    assert (database.state("n1"), database.state("n2")) == (["mounted"], [])
    assert database.order(ADDRESS, "protected") == ["before", "protected"]
    assert cluster.wait_redundant("mariadb", WAIT_SECONDS) == "n1"
    cluster.hasys("switchover", "mariadb", "--to", "n2", timeout=WAIT_SECONDS)
    database.order(ADDRESS, "moved")
    assert (database.state("n1"), database.state("n2")) == ([], ["mounted"])
    cluster.wait_redundant("mariadb", WAIT_SECONDS)
    cluster.lab.power_off("n2")
    assert database.order(ADDRESS, "failed-over") == ["before", "protected", "moved", "failed-over"]
    cluster.lab.power_on("n2")
    cluster.wait_ready(WAIT_SECONDS)
    cluster.wait_redundant("mariadb", WAIT_SECONDS)
    cluster.hasys("switchover", "mariadb", "--to", "n2", timeout=WAIT_SECONDS)

    database.hasys("n1", "unprotect mariadb --yes")

    assert database.order(database.host("n2"), "after") == ["before", "protected", "moved", "failed-over", "after"]
    assert (database.state("n1"), database.state("n2")) == ([], ["enabled", "fstab", "mounted"])
    assert database.shell("n2", "cat /etc/fstab") == FSTAB


def test_standby_gets_the_link_to_data_that_is_replicated(database: Database) -> None:
    database.order(database.host("n1"), "before")
    booted.disk_at(database.cluster.machine("n2"), POINT)
    database.hasys("n1", f"{PROTECT} --yes --proof none")
    database.cluster.wait_redundant("mariadb", WAIT_SECONDS)
    database.cluster.hasys("switchover", "mariadb", "--to", "n2", timeout=WAIT_SECONDS)
    assert database.order(ADDRESS, "moved") == ["before", "moved"]

    database.shell("n1", "rm /var/lib/mysql && mariadb-install-db --user=mysql --skip-test-db")
    until(lambda: "link:/var/lib/mysql" in database.hasys("n2", "status"), WAIT_SECONDS, "the difference", every=2.0)
    database.hasys("n2", "doctor diff mariadb --fix --yes")
    database.cluster.wait_redundant("mariadb", WAIT_SECONDS)
    database.cluster.hasys("switchover", "mariadb", "--to", "n1", timeout=WAIT_SECONDS)
    assert database.order(ADDRESS, "repaired") == ["before", "moved", "repaired"]


def test_failed_attempt_returns_the_disk_and_leaves_every_fstab_as_it_was(database: Database) -> None:
    protect, host = f"{PROTECT} --no-module --set data=disk --yes", database.host("n1")
    database.shell("n1", f"cd {POINT} && setsid --fork sh -c 'echo $$ >/run/user.pid; exec sleep 600' >/dev/null 2>&1")
    assert has_message(database.hasys("n1", protect, fails=True), "protect_disk.other_users")
    database.shell("n1", "kill $(cat /run/user.pid)")
    database.write("n1", "/etc/mysql/mariadb.conf.d/99-listen.cnf", f"[mysqld]\nbind-address = {host}\n")
    database.shell("n1", "systemctl restart mariadb")
    database.order(host, "before")

    assert "runs on n1 again" in database.hasys("n1", f"{protect} --force --timeout 30s", fails=True)

    assert database.order(host, "after") == ["before", "after"]
    assert database.state("n1") == ["enabled", "fstab", "mounted"]
    assert database.shell("n1", "cat /etc/fstab") == database.shell("n2", "cat /etc/fstab") == FSTAB
