"""Follow the guides that need DRBD, IPVS or a watchdog. Run with ``make vm-test``.

The tests share one cluster, because its guests are slow to start. Each test leaves the cluster without groups.
"""

from collections.abc import Iterator

import pytest

from hasys.lab.shell import until
from tests.e2e.manual.images import Images
from tests.e2e.manual.prose import run_inline
from tests.e2e.manual.reader import Reader
from tests.e2e.vm.guests import NODES, SLOW_TIMEOUT, missing_prerequisite
from tests.e2e.vm.manual_servers import GuestServers
from tests.support.lab.environment import lab_or_skip

pytestmark = [
    pytest.mark.long,
    pytest.mark.timeout(1500),
    pytest.mark.filterwarnings("ignore::ResourceWarning", "ignore::pytest.PytestUnraisableExceptionWarning"),
]

BACKENDS = {"b1": "192.0.2.181", "b2": "192.0.2.182"}
FRONT, WEB = "http://192.0.2.180/", "http://192.0.2.100:8080/"
START_BACKEND = "systemd-run --collect --unit site python3 -m http.server 80 --directory /srv"
SQL = "mariadb --defaults-file=/root/.my.orders.cnf -NBe"
PARTITION_MIB, GROWN_PARTITION_MIB = 320, 400


@pytest.fixture(scope="module")
def servers(images: Images, tmp_path_factory: pytest.TempPathFactory) -> Iterator[GuestServers]:
    """Yield the cluster ``shop``. MariaDB is preinstalled, because its installation takes minutes in a guest."""
    if unmet := missing_prerequisite(shares_checkout=False):
        pytest.skip(unmet)
    with lab_or_skip() as lab:
        servers = GuestServers(lab, images, tmp_path_factory.mktemp("image"))
        servers.create_cluster(["mariadb-server"])
        yield servers


def responding_backends(servers: GuestServers) -> set[str]:
    """Return the answers to so many requests that every backend in service gets one."""
    return {servers.get(FRONT) for _ in range(40)}


@pytest.mark.page(
    "guides/load-balancing.md", "Prepare the backend servers", "Create the load balancer", "Remove the load balancer"
)
def test_load_balancing(servers: GuestServers, page: Reader) -> None:
    servers.boot(*BACKENDS, addresses=BACKENDS)
    for name, address in BACKENDS.items():
        servers[name].run(f"echo {name} >/srv/index.html && {START_BACKEND}")
        servers.wait_page(f"http://{address}/", name)
    settings = page.remaining[0]
    servers.write("b2", settings.text, settings.content)
    assert page.run_through("curl") in BACKENDS
    assert "2/2" in page.run_through("hasys config get loadbalancers")
    assert page.run_through("ipvsadm -Ln").count("Route") == 2
    assert responding_backends(servers) == {"b1", "b2"}

    servers["b1"].run("systemctl stop site")
    servers.wait_success("w", "hasys events --reason ServerExcluded | grep 192.0.2.181")
    assert responding_backends(servers) == {"b2"}
    print(servers.wait_success("w", "hasys config get loadbalancers -o wide | grep '1/2.*192.0.2.181'"))
    servers["b1"].run(START_BACKEND)
    servers.wait_success("w", "hasys events --reason ServerIncluded | grep 192.0.2.181")
    assert responding_backends(servers) == {"b1", "b2"}

    servers["n1"].run("sed 's/192.0.2.181}/192.0.2.181, drain: true}/' front.yaml | hasys apply -f -")
    servers.wait_success("n1", "ipvsadm -Ln | grep -E '192.0.2.181:80 +Route +0 +0 '")
    assert responding_backends(servers) == {"b2"}
    servers["n1"].run("hasys apply -f front.yaml")
    servers.wait_page(FRONT, "b1")

    servers["n1"].run("hasys switchover front --to n2")
    assert responding_backends(servers) == {"b1", "b2"}

    page.run_through("hasys config delete")
    assert servers.get(FRONT) == ""
    for name in NODES:
        assert "TCP" not in servers[name].run("cat /proc/net/ip_vs").output
    page.run_rest()
    for name, address in BACKENDS.items():
        assert servers.get(f"http://{address}/") == name
        servers[name].power_off()


def wait_in_sync(servers: GuestServers) -> None:
    """Wait until both replicas of the volume are up to date, and the other server can take over."""
    servers.wait_success("n1", "grep 'cs:Connected .* ds:UpToDate/UpToDate' /proc/drbd")
    servers.wait_redundant("orders", "w")


def cause_split_brain(servers: GuestServers) -> None:
    """Write to both replicas while they are disconnected. On n2, this is an administrator's mistake."""
    servers["n2"].run(
        "systemctl stop hasys-shop-n2 && drbdadm disconnect data && drbdadm primary data && mount /dev/drbd0 /mnt"
        " && echo discarded >/mnt/note && umount /mnt && drbdadm secondary data && systemctl start hasys-shop-n2"
    )
    servers["n1"].run(f"{SQL} 'insert into shop.orders values (2)'")
    servers.wait_success("w", "hasys status -o wide | grep -E '^n2 +Voter +Ready'")


@pytest.mark.page(
    "guides/storage.md",
    "Create an empty DRBD volume",
    "Verify a volume",
    "Grow a volume",
    "DRBD is StandAlone",
    "Resolve a DRBD split brain",
    "Remove a volume",
)
def test_drbd(servers: GuestServers, page: Reader) -> None:
    for name in NODES:
        servers[name].run(f"apt-get -qq update && echo ,{PARTITION_MIB}M | sfdisk -q /dev/sdb")
    page.run_through("hasys data volume create")
    page.run_through("hasys data status")
    servers.wait_success("n1", "mountpoint /srv/orders")
    for name in NODES:  # DRBD starts a resync slowly, but nothing else competes for this disk.
        servers[name].run("drbdsetup disk-options 0 --c-plan-ahead=0 --resync-rate=200M")

    for name in NODES:
        run_inline(page, f"{name}# apt install mariadb-server")
    servers["n1"].run("systemctl start mariadb")  # A new installation would have started it.
    run_inline(page, "n1# hasys new mariadb --volume data --address 192.0.2.130/24")
    run_inline(page, "n1# hasys apply -f mariadb.yaml --wait")
    run_inline(page, f"n1# {SQL} 'select version()'", "MariaDB")
    servers["n1"].run("systemctl stop mariadb && cd /srv/orders/mysql && ls data my.cnf log.err")
    servers["n1"].run(f"{SQL} 'create database shop; create table shop.orders (n int); insert shop.orders values (1)'")
    wait_in_sync(servers)
    page.run_through("hasys data verify")

    for name in NODES:
        servers[name].run(
            f"echo ,{GROWN_PARTITION_MIB}M | sfdisk -q -N 1 --no-reread --no-tell-kernel /dev/sdb"
            f" && resizepart /dev/sdb 1 {GROWN_PARTITION_MIB * 2048}"
        )
    page.run_through("hasys data volume grow")
    assert int(servers["n1"].run("df --output=size -m /srv/orders | tail -n 1").output) > PARTITION_MIB
    wait_in_sync(servers)

    servers["n2"].run("drbdadm disconnect data")
    assert "hasys data volume connect data" in servers["n1"].run("hasys data status").output
    page.run_through("hasys data volume connect")
    wait_in_sync(servers)

    cause_split_brain(servers)
    refused = servers.type("n1", "hasys data volume connect data")
    assert "hasys data volume resolve data --victim" in refused.output, refused.output
    page.run_through("hasys start")
    image = "modprobe loop && mount -o loop /var/lib/hasys/set-aside/data-*.img /mnt && cat /mnt/note && umount /mnt"
    assert servers["n2"].run(image).output == "discarded"
    wait_in_sync(servers)
    servers["n1"].run("hasys switchover orders --to n2")
    assert servers["n1"].run(f"{SQL} 'select n from shop.orders order by n'").output.split() == ["1", "2"]
    servers["n2"].run("test ! -e /srv/orders/note")

    run_inline(page, "n1# hasys config delete -f mariadb.yaml")
    assert page.run_through("ls /mnt").split() == ["lost+found", "mysql"]
    page.run_rest()
    for name in NODES:
        servers[name].run("test ! -e /etc/drbd.d/data.res -a ! -e /etc/systemd/system/drbd-volume-data.service")


@pytest.mark.page("guides/platforms.md", "Enable a watchdog", "Disable the watchdog", "Find out why a node was reset")
def test_watchdog(servers: GuestServers, page: Reader) -> None:
    n1 = servers["n1"]
    servers.create_web()
    page.run_through("hasys config set")
    assert servers.wait_redundant("web", "w")["active"] == "n1"
    page.run_through("hasys status")

    print(servers["w"].run("hasys status").output)
    n1.run("systemctl stop --no-block hasys-shop-n1-guard")
    until(lambda: "softdog: Initiating system reboot" in n1.console(), SLOW_TIMEOUT, "the reset of n1", every=0.2)
    n1.power_off()  # A power cycle completes the reset in the same way under QEMU and User Mode Linux.
    servers.wait_page(WEB, "Hello from n2")
    n1.power_on()
    servers.wait_redundant("web", "w")
    servers.wait_success("w", "hasys events --reason NodeWentDown | grep 'was armed'")
    assert "NodeWentDown" in page.run_only("hasys events")

    page.run_rest()
    servers.wait_success("w", "hasys status -o wide | grep -E '^n1 +Voter +Ready.* armed '")
    assert "did not stop" not in n1.run("dmesg").output, "the guard has disarmed the watchdog"
    servers["n1"].run("hasys config delete group web")
