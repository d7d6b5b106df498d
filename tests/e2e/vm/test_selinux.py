"""hasys in guests with SELinux enforcing or with AppArmor. Run with ``make selinux``."""

import itertools
import json
import time
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from typing import Any

import pytest

from hasys.lab.cluster import hasys_command
from hasys.lab.played import Play
from hasys.lab.shell import LabError, run, until
from hasys.linux.selinux import type_of
from hasys.modules.builtin import builtin_modules
from hasys.modules.test_spec import parse_tests
from tests.e2e.vm.confined_guests import PYTHON, ConfinedLab, ConfinedMachine, build_disk
from tests.e2e.vm.guests import NODES, READY_TIMEOUT, missing_prerequisite
from tests.e2e.vm.servers import GuestCluster
from tests.proofs import proves
from tests.support.lab.environment import VIP

pytestmark = [
    pytest.mark.long,
    pytest.mark.timeout(3600),
    pytest.mark.filterwarnings("ignore::ResourceWarning", "ignore::pytest.PytestUnraisableExceptionWarning"),
]

SLOW_DETECTION = ("--heartbeat-interval", "5s", "--heartbeat-misses", "6")
"""These guests run at normal priority, so a busy host can stall one for longer than the lease of any profile."""
MARIADB = """apiVersion: hasys/v1
kind: Group
metadata: {name: mariadb}
spec: {nodes: [{name: n1, priority: 100}, {name: n2, priority: 50}], failover: {stopTimeout: 2m}}
---
apiVersion: hasys/v1
kind: VirtualIP
metadata: {name: ip, group: mariadb}
spec: {address: ADDRESS}
---
apiVersion: hasys/v1
kind: ReplicatedDirectory
metadata: {name: data, group: mariadb}
spec: {path: /var/lib/mysql, firstCopy: n1}
---
apiVersion: hasys/v1
kind: SystemdUnit
metadata: {name: server, group: mariadb}
spec: {unit: mariadb.service, after: [data, ip], startTimeout: 10m}
"""
CREATE_TABLE = "create database d; create table d.t (n int); create user w@'%'; grant all on d.* to w@'%'"
LABELED_FILES = """apiVersion: hasys/v1
kind: Group
metadata: {name: files}
spec: {nodes: [{name: n1}]}
---
apiVersion: hasys/v1
kind: ReplicatedDirectory
metadata: {name: images, group: files}
spec: {path: /srv/images, standby: Hidden}
---
apiVersion: hasys/v1
kind: ReplicatedDirectory
metadata: {name: pages, group: files}
spec: {path: /var/www}
---
apiVersion: hasys/v1
kind: ConfigFile
metadata: {name: settings, group: files}
spec: {path: /etc/my.cnf, content: "[client]\\n"}
---
apiVersion: hasys/v1
kind: SharedDisk
metadata: {name: disk, group: files}
spec: {device: /dev/vdb, mountPoint: /var/lib/pgsql/data, fsType: ext4}
"""
IMAGE_LABEL = "system_u:object_r:virt_image_t:s0:c1,c5"
READER = """apiVersion: hasys/v1
kind: Group
metadata: {name: app}
spec: {nodes: [{name: n1}]}
---
apiVersion: hasys/v1
kind: ReplicatedDirectory
metadata: {name: allowed, group: app}
spec: {path: /srv/allowed}
---
apiVersion: hasys/v1
kind: ReplicatedDirectory
metadata: {name: other, group: app}
spec: {path: /srv/other}
---
apiVersion: hasys/v1
kind: SystemdUnit
metadata: {name: server, group: app}
spec: {unit: app.service, after: [allowed, other]}
"""
CONFINE_READER = """mkdir /srv/allowed /srv/other; echo secret >/srv/other/file; cp /bin/dash /usr/local/bin/app
apparmor_parser -r <<END
profile app /usr/{,local/}bin/app { /usr/** rmix, /etc/ld.so.cache r, signal, /srv/allowed/** rwk, }
END
cat >/etc/systemd/system/app.service <<END
[Service]
ExecStart=/usr/local/bin/app -c 'echo started >/srv/allowed/log; sleep infinity; exit'
END
systemctl daemon-reload
"""


@pytest.fixture(scope="module", autouse=True)
def disk() -> None:
    if unmet := missing_prerequisite(shares_checkout=False):
        pytest.skip(unmet)
    if not PYTHON.exists():
        pytest.skip(f"{PYTHON} is missing: sh tools/guest-python.sh")
    build_disk()


@contextmanager
def running_cluster(
    security: str, first_node_setup: str, nodes: Sequence[str] = NODES
) -> Iterator[tuple[GuestCluster, dict[str, Any]]]:
    """Yield a cluster of guests, with a witness if there are two, and the guests by name."""
    with ConfinedLab(security) as lab:
        witness = "w" if len(nodes) == 2 else None
        cluster = GuestCluster(lab, nodes=nodes, witness=witness, profile="wan", options=SLOW_DETECTION)
        guests = {name: lab.machine(name, host) for host, name in enumerate(nodes, 1)}
        if cluster.witness:
            lab.machine("w", 3, (*hasys_command(), "witness", "run", "--config", str(cluster.folder / "w/node.yaml")))

        def install(name: str) -> None:
            guest, home = guests[name], f"/etc/hasys/demo/{name}"
            archive = run("sh", "-c", f"tar -C {cluster.folder} -cz {name} client | base64")
            guest.sh("mkdir -p /etc/hasys/demo; base64 -d | tar -C /etc/hasys/demo -xz", archive)
            report(f"{name} has booted")
            guest.sh(first_node_setup if name == "n1" else "true")
            guest.sh(f"modprobe fuse; hasys install --config {home}/node.yaml --start; sync")

        with ThreadPoolExecutor() as executor:
            list(executor.map(install, guests))
        report("hasys is installed")
        cluster.wait_ready()
        report("the cluster is ready")
        yield cluster, guests


def report(text: str) -> None:
    print(time.strftime("%T"), text, flush=True)


def denials(guest: ConfinedMachine) -> list[str]:
    """Return the SELinux denials that a guest has logged in any boot."""
    return guest.sh("grep -h 'avc: *denied' /var/log/audit/audit.log || true").splitlines()


def doctor(guest: ConfinedMachine, prefix: str) -> list[tuple[str, str]]:
    """Return the state and the text of the findings whose check starts with ``prefix``."""
    findings = json.loads(guest.sh("hasys doctor -o json 2>/dev/null || true"))
    return [(finding["state"], finding["found"]) for finding in findings if finding["check"].startswith(prefix)]


@proves("K6")
def test_confined_mariadb_fails_over_without_a_denial_or_a_lost_row() -> None:
    module = builtin_modules()["mariadb"]
    with running_cluster("selinux", "true") as (cluster, guests):
        play = Play(cluster, module, module.name, parse_tests(module)[0])

        denied: set[str] = set()

        def check_serves(node: str) -> None:
            cluster.wait_running("mariadb", node, READY_TIMEOUT)
            play.served()
            acknowledged = set(play.acknowledged())
            assert acknowledged <= play.there()
            facts = (
                "getenforce; ps -C mariadbd -o label=; stat -c %C /var/lib/mysql/d/t.ibd; stat -fc %T /var/lib/mysql"
            )
            mode, domain, label, file_system = guests[node].sh(facts).split()
            assert (mode, type_of(domain), type_of(label)) == ("Enforcing", "mysqld_t", "mysqld_db_t")
            assert file_system.startswith("fuse")
            found = denials(guests[node])
            denied.update(found)
            report(f"{node} serves all {len(acknowledged)} acknowledged rows; denials: {found}")

        cluster.apply(MARIADB.replace("ADDRESS", play.answers["address"]))
        cluster.wait_running("mariadb", "n1", READY_TIMEOUT)
        guests["n1"].sh("mariadb", CREATE_TABLE)
        play.begin()
        check_serves("n1")
        cluster.lab.power_off("n1")
        check_serves("n2")
        assert guests["n2"].sh("hasys directory relabel /var/lib/mysql").endswith("labels changed: 0")
        cluster.settle("mariadb", timeout=2 * READY_TIMEOUT)
        cluster.hasys("switchover", "mariadb", timeout=READY_TIMEOUT)
        check_serves("n1")
        assert denied.union(denials(guests["n2"])) == set()


@proves("K6")
def test_confined_postgresql_fails_over_without_a_denial_or_a_lost_row() -> None:
    with running_cluster("selinux", "systemctl start postgresql@15-main") as (cluster, guests):
        cluster.apply(
            guests["n1"].sh(f"hasys new postgresql --address {VIP}/24 --save-to db.yaml >/dev/null; cat db.yaml")
        )
        cluster.wait_redundant("db", timeout=READY_TIMEOUT)
        (passwords := cluster.lab.record.data / "pgpass").touch(0o600)
        passwords.write_text(guests["n1"].sh("cat /root/.pgpass"))
        numbers, acknowledged = itertools.count(), set()

        def sql(statement: str) -> str:  # The lab's continuous writer would overload a guest.
            connection = f"host={VIP} user=postgres passfile={passwords} connect_timeout=10"
            return cluster.lab.client.run("psql", "-qXtA", connection, "-c", statement)

        def insert() -> bool:
            with suppress(LabError):
                sql(f"insert into t values ({(number := next(numbers))})")
                acknowledged.add(number)
                return True
            return False

        def check_serves(node: str) -> None:
            cluster.wait_running("db", node, READY_TIMEOUT)
            for _ in range(10):
                until(insert, READY_TIMEOUT, "the client to commit", every=1)
            assert acknowledged <= set(map(int, sql("select n from t").split()))
            assert set(map(type_of, guests[node].sh("ps -C postgres -o label=").split())) == {"postgresql_t"}
            report(f"{node} serves all {len(acknowledged)} acknowledged rows")

        sql("create table t (n int)")
        check_serves("n1")
        assert denials(guests["n1"]) == []
        cluster.lab.power_off("n1")
        check_serves("n2")
        cluster.lab.power_on("n1")
        cluster.wait_redundant("db", timeout=2 * READY_TIMEOUT)
        cluster.hasys("switchover", "db", timeout=READY_TIMEOUT)
        check_serves("n1")
        assert denials(guests["n1"]) + denials(guests["n2"]) == []


def test_labels_through_the_life_cycle_of_a_group() -> None:
    setup = f"mkdir -p /srv/images /var/www/html; chcon {IMAGE_LABEL} /srv/images; chcon -R -t var_t /var/www"
    with running_cluster("selinux", f"{setup}; mkfs.ext4 -q /dev/vdb", ["n1"]) as (cluster, guests):
        guest = guests["n1"]

        def types(*paths: str) -> list[str]:
            return [type_of(label) for label in guest.sh(f"stat -c %C {' '.join(paths)}").split()]

        cluster.apply(LABELED_FILES)
        cluster.wait_running("files", timeout=READY_TIMEOUT)
        assert guest.sh("touch /srv/images/disk /var/www/html/page; stat -c %C /srv/images/disk") == IMAGE_LABEL
        assert types("/var/www/html/page", "/etc/my.cnf", "/var/lib/pgsql/data") == [
            "var_t",
            "mysqld_etc_t",
            "postgresql_db_t",
        ]

        guest.sh("hasys directory relabel /var/www")
        assert doctor(guest, "SELinux") == [
            ("ok", "enforcing, with the module of hasys"),
            ("look", "/srv/images is labeled virt_image_t, but the policy assigns var_t"),
            ("look", "/var/www is labeled httpd_sys_content_t, but it is mounted as var_t"),
        ]
        cluster.hasys("stop", "files", timeout=READY_TIMEOUT)
        until(
            lambda: guest.sh("findmnt -no FSTYPE /srv/images | tail -n 1") == "tmpfs",
            READY_TIMEOUT,
            "the view",
            every=2,
        )
        assert guest.sh("stat -c %C /srv/images") == IMAGE_LABEL
        cluster.hasys("start", "files", timeout=READY_TIMEOUT)
        cluster.wait_running("files", timeout=READY_TIMEOUT)  # The relabeling does not count as an outside change.
        assert types("/var/www/html/page") == ["httpd_sys_content_t"]

        guest.sh("touch /var/www/html/new")
        cluster.hasys("config", "delete", "group", "files", timeout=READY_TIMEOUT)
        until(
            lambda: not guest.sh("findmnt /var/www || findmnt /srv/images || true"),
            READY_TIMEOUT,
            "the unmount",
            every=2,
        )
        assert guest.sh("restorecon -nRv /var/www /var/lib/pgsql/data") == ""
        assert types("/var/www/html/new", "/srv/images/disk") == ["httpd_sys_content_t", "virt_image_t"]
        assert denials(guest) == []


def test_apparmor_applies_its_path_rules_to_a_replicated_directory() -> None:
    with running_cluster("apparmor", CONFINE_READER, ["n1"]) as (cluster, guests):
        guest = guests["n1"]
        cluster.apply(READER)
        cluster.wait_running("app", timeout=READY_TIMEOUT)
        until(lambda: guest.sh("cat /srv/allowed/log || true") == "started", READY_TIMEOUT, "the write", every=1)
        assert "Permission denied" in guest.sh("app -c 'read line </srv/other/file' 2>&1 || true")
        assert doctor(guest, "AppArmor") == [
            ("ok", "profile app allows /srv/allowed"),
            ("look", "profile app does not allow /srv/other"),
            ("look", "group app, last 24 hours: app was denied 'r' on /srv/other/file"),
        ]
        findings = json.loads(guest.sh("hasys doctor -o json 2>/dev/null || true"))
        (remedy,) = (finding["mend"] for finding in findings if finding["check"] == "audit log")
        guest.sh(remedy)
        until(lambda: not doctor(guest, "audit log"), READY_TIMEOUT, "the renewals to leave the audit log")

        # AppArmor denies access to a mount that has been detached, so the service must get the new one.
        guest.sh("rm /srv/allowed/log")
        cluster.hasys("stop", "app", timeout=READY_TIMEOUT)
        cluster.hasys("start", "app", timeout=READY_TIMEOUT)
        until(lambda: guest.sh("cat /srv/allowed/log || true") == "started", READY_TIMEOUT, "a new write", every=1)
        assert "disconnected path" not in guest.sh("cat /var/log/audit/audit.log")
