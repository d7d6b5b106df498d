"""Follow the short guides about data and services. They share one cluster whose servers have PostgreSQL and a disk."""

import json
from collections.abc import Iterator

import pytest
import yaml

from tests.e2e.install.machines import shared_disk
from tests.e2e.manual.expectations import expect_phrases, leave_only_outdated_replica, run_inline
from tests.e2e.manual.images import Images
from tests.e2e.manual.reader import Reader
from tests.e2e.manual.servers import Servers
from tests.support.lab.environment import lab_or_skip

pytestmark = [pytest.mark.lab, pytest.mark.long]

LOCAL_PSQL = "cd / && runuser -u postgres -- psql -At -v ON_ERROR_STOP=1"
PSQL = "psql -h 192.0.2.120 -U postgres -At"
FILES = "/srv/files"


@pytest.fixture(scope="module")
def cluster(images: Images, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Servers]:
    with shared_disk(tmp_path_factory.mktemp("disk") / "image") as devices, lab_or_skip() as lab:
        servers = Servers(lab, images)
        native = [FILES, "/srv/notes", "/var/tmp"]
        servers.boot("n1", "n2", software=["postgresql"], shared_devices=devices, native_directories=native)
        servers.create_cluster()
        yield servers


@pytest.fixture
def servers(cluster: Servers) -> Iterator[Servers]:
    """Yield the shared cluster, and delete the groups that the test leaves."""
    yield cluster
    for name in ("n1", "n2"):
        if not cluster[name].machine.on:
            cluster[name].power_on()
    for group in cluster.status()["groups"]:
        cluster["n1"].run(f"hasys config delete group {group['name']}")


def _entry_id(servers: Servers, kind: str) -> str:
    entries = json.loads(servers["n2"].run("hasys data quarantine list -o json").output)
    return str(next(entry["id"] for entry in entries if entry["kind"] == kind))


def _wait_for_owner(servers: Servers, address: str, name: str) -> None:
    servers.wait_success("w", f"ssh -o ConnectTimeout=3 {address} hostname | grep -x {name}")


@pytest.mark.page(
    "advanced/postgresql-layouts.md",
    "Create a database on a shared disk",
    "Settings and access rules on the disk",
    "Import existing data to the disk",
    "Release the disk",
)
def test_shared_disk(servers: Servers, page: Reader) -> None:
    servers.boot("old", software=["postgresql"], addresses={"old": "192.0.2.50"})
    old = servers["old"]
    old.run(
        f"{LOCAL_PSQL} -c \"alter user postgres password 'old'\" -c \"create user app password 'secret'\" "
        "-c 'create database shop owner app' -c \"alter system set listen_addresses = '*'\" "
        "-c '\\c shop' -c 'set role app' -c \"create table orders as select 'keyboard' as item\""
    )
    old.run("echo 'host all all samenet scram-sha-256' >>/etc/postgresql/15/main/pg_hba.conf")
    old.run("pg_ctlcluster 15 main restart")
    old.run("ip address add 198.51.100.50/24 dev eth0 && ip route add 192.0.2.120 dev eth0 src 198.51.100.50")

    page.run_through("hasys switchover")
    assert "PostgreSQL" in page.run_through("select version()")
    assert servers.wait_redundant("db")["active"] == "n2"

    remote_client = "PGPASSWORD=secret psql -h 192.0.2.120 -U app shop -At -c 'select item from orders'"
    assert "no pg_hba.conf entry" in old.run(remote_client, check=False).output
    servers["n2"].run("test -d /srv/db/data/log")
    servers["n2"].run("echo 'host all all 198.51.100.0/24 scram-sha-256' >>/srv/db/data/pg_hba.conf")
    page.run_through("pg_dumpall", answers="old")
    page.run_through("pg_dump -h", answers="old")
    assert old.run(remote_client).output.strip() == "keyboard"
    assert servers["n1"].run(f"{PSQL} -w shop -c 'select item from orders'").output.strip() == "keyboard"

    page.run_rest()
    assert old.run(f"PGCONNECT_TIMEOUT=2 {remote_client}", check=False).status != 0
    servers["n2"].run("! mountpoint /srv/db && mount /dev/sdb /mnt && test -f /mnt/data/PG_VERSION && umount /mnt")
    old.power_off()


@pytest.mark.page(
    "guides/split-brain.md",
    "Recover quarantined data",
    "Export files",
    "Read a PostgreSQL database",
    "Read a DRBD image",
    "Delete quarantined data",
)
def test_quarantine(servers: Servers, page: Reader) -> None:
    n1, n2 = servers["n1"], servers["n2"]
    n2.run(f"{LOCAL_PSQL} -c 'create database shop' -c '\\c shop' -c 'create table orders (item text)'")
    n2.run("hasys new postgresql --group orders --address 192.0.2.121/24 --apply")
    servers.wait_redundant("orders")
    leave_only_outdated_replica(
        servers, "orders", "n2", "n1", f"{LOCAL_PSQL} shop -c \"insert into orders values ('only on n2')\""
    )
    n1.run("hasys failover orders --force --accept-loss --to n1")
    n2.power_on()
    servers.wait_redundant("orders")

    n1.run(f"echo current >{FILES}/invoice")
    n2.run(f"echo 'only on n2' >{FILES}/invoice && chown postgres {FILES}/invoice && chmod 640 {FILES}/invoice")
    n1.run(f"hasys new directory {FILES} --group files && hasys apply -f files.yaml --wait")
    servers.wait_redundant("files")
    servers.wait_success("n1", "hasys events | grep DataQuarantined")
    expect_phrases(
        page, run_inline(servers, "n1", "hasys node exec n2 -- hasys data quarantine list"), "STATE", "Complete"
    )

    page.values["ID"] = _entry_id(servers, "ReplicatedDirectory")
    assert "ReplicatedDirectory" in page.run_through("hasys data quarantine inspect").splitlines()[0]
    page.run_through("hasys data quarantine export")
    exported = n2.run("cat /var/tmp/found/invoice && stat -c '%U %a' /var/tmp/found/invoice").output
    assert exported.splitlines() == ["only on n2", "postgres 640"]

    page.values["ID"] = _entry_id(servers, "PostgreSQL")
    page.run_until("mount -o loop")
    assert "only on n2" in n2.run("cat /root/orders.sql").output

    # The lab's kernel has no DRBD, so an ordinary image stands in for the image of a volume.
    page.values["IMAGE"] = "/var/tmp/volume.img"
    n2.run("mkfs.ext4 -q -d /var/tmp/found /var/tmp/volume.img 8M")
    assert "invoice" in page.run_through("ls /mnt")

    expect_phrases(page, servers.type("n2", "hasys doctor").output, "quarantine")
    page.run_through("hasys data quarantine delete", answers="y")
    assert page.values["ID"] not in n2.run("hasys data quarantine list").output
    n2.run(f"test ! -e /var/lib/postgresql/15/main.quarantine/{page.values['ID']}")


@pytest.mark.page(
    "guides/test-failover.md", "Test a failover without downtime (drill)", "Query a copy of the data", "Schedule drills"
)
def test_drills(servers: Servers, page: Reader) -> None:
    servers.create_web()
    servers.follow("guides/own-program.md", "Add a monitor")
    before = servers.wait_redundant("web")
    report = page.run_through("hasys doctor drill")
    expect_phrases(page, report, "RESULT AFTER REASON", "page Monitor Ok", "web started on n2 in")
    expect_phrases(page, run_inline(servers, "n1", "hasys status web"), "last drill passed on n2")

    page.run_through("--for")
    assert "Hello from n2" in page.run_through("--exec")

    page.run_through("drill.every")
    assert "168h" in servers["n1"].run("hasys config get group web -o yaml").output
    page.run_rest()
    assert "168h" not in servers["n1"].run("hasys config get group web -o yaml").output
    assert servers.wait_redundant("web")["epoch"] == before["epoch"]
    assert servers.get("http://192.0.2.100:8080/") == "Hello from n1"


@pytest.mark.page(
    "guides/migrate-from-keepalived.md",
    "Take over from keepalived",
    "Hand the addresses back",
    "Replace keepalived in a maintenance window",
    "Roll back to keepalived",
)
def test_migrate_from_keepalived(servers: Servers, page: Reader) -> None:
    n1, n2, portal = servers["n1"], servers["n2"], "192.0.2.105"
    page.run_through("file /etc/keepalived/keepalived.conf")
    backup = n1.run("sed 's/MASTER/BACKUP/; s/priority 100/priority 50/' /etc/keepalived/keepalived.conf").output
    servers.write("n2", "/etc/keepalived/keepalived.conf", backup)
    for machine in (n1, n2):
        machine.run("apt-get -y -qq --no-install-recommends install keepalived && systemctl enable --now keepalived")
    _wait_for_owner(servers, portal, "n1")

    expect_phrases(page, page.run_through("hasys protect --from keepalived --dry-run"), "without a restart")
    page.run_through("hasys switchover")
    _wait_for_owner(servers, portal, "n2")
    page.run_through("hasys protect --from keepalived --undo")
    _wait_for_owner(servers, portal, "n1")

    page.run_through("hasys config import keepalived")
    expect_phrases(page, run_inline(servers, "n1", "cat imported.yaml"), "Differences in behavior")
    validation = page.run_through("imported.yaml --dry-run", status=1)
    expect_phrases(page, validation, f"{portal} is configured on eth0 of n1 outside of hasys")
    page.run_through("hasys switchover")
    _wait_for_owner(servers, portal, "n2")
    page.run_through("n2# systemctl enable")
    _wait_for_owner(servers, portal, "n1")

    for machine in (n1, n2):
        machine.run("systemctl disable --now keepalived")


@pytest.mark.page("advanced/write-a-module.md")
def test_write_a_module(servers: Servers, page: Reader) -> None:
    n1 = servers["n1"]
    page.run_through("--times 0")
    report = page.run_through("hasys module check")
    expect_phrases(page, report, "FAULT TIMES LOST OUTAGE WORST", "kill 1 0", "move 1 0", "power 1 0")

    setup = yaml.safe_load(n1.run("cat notes/test.yaml").output)["server"]
    for name in ("n1", "n2"):
        servers[name].run(f"set -e\n{setup}")
    page.run_through("hasys protect --module")
    notes = "exec 3<>/dev/tcp/192.0.2.123/7000 && echo {} >&3 && cat <&3"
    assert servers.wait_success("w", notes.format("hello")).strip() == "kept"

    n1.run("""sed -i 's/^version: "1"/version: "2"/' notes/module.yaml""")
    page.run_through("hasys module upgrade")
    assert servers["w"].run(notes.format("all")).output.split() == ["hello"]
    expect_phrases(page, page.run_through("hasys module pack"), "notes-2.hasys: signed by")
    n1.run("test -f /etc/hasys/shop/module.key")

    page.run_rest()
    assert n1.run("cat /srv/notes/all").output.split() == ["hello"]
    installation = run_inline(
        servers, "n1", "hasys protect --module notes-2.hasys --set address=192.0.2.123/24", answers="y"
    )
    expect_phrases(page, installation, "Is that its author's key?")
    assert servers.wait_success("w", notes.format("all")).split() == ["hello"]
