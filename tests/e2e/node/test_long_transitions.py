"""Test with a real systemd that starts and stops outlast their timeouts while they make progress, and only then."""

import shutil
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from hasys.lab import booted, database
from hasys.lab.cluster import group_of
from tests.support.lab.booted import skip_without_systemd
from tests.support.lab.environment import lab_or_skip
from tests.support.lab.instrumented import Cluster
from tests.support.messages import has_message

pytestmark = [pytest.mark.lab, pytest.mark.deep, pytest.mark.timeout(400)]

MANIFEST = """
apiVersion: hasys/v1
kind: Group
metadata: {{name: {group}}}
spec: {{nodes: [{{name: n1, priority: 100}}, {{name: n2, priority: 50}}], failover: {{stopTimeout: {limit}s}}}}
---
apiVersion: hasys/v1
kind: SystemdUnit
metadata: {{name: server, group: {group}}}
spec: {{unit: "{unit}", startTimeout: {start}s, stopTimeout: 4s, restart: {{startTime: 100ms}}}}
"""
NOTIFYING_SERVICE = """
import os, signal, socket, time
from pathlib import Path

def notify(text):
    socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM).sendto(text.encode(), os.environ["NOTIFY_SOCKET"])

def work(name):
    for _ in range(int(Path("/run/seconds").read_text())):
        notify(f"STATUS={name}\\nEXTEND_TIMEOUT_USEC=4000000")
        time.sleep(1)

signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGTERM])
work("recovering")
notify("READY=1")
signal.sigwait([signal.SIGTERM])
work("flushing")
if Path("/run/hang").exists():
    signal.pause()
Path("/run/flushed").touch()
"""
SLOW_DISK = """
#include <sys/syscall.h>
#include <unistd.h>
static ssize_t transfer(long call, int fd, const void *data, size_t size, off_t offset) {
    if (!access("/run/slow", F_OK)) usleep(size < 500000 ? size : 500000);
    return syscall(call, fd, data, size, offset);
}
ssize_t pwrite(int fd, const void *data, size_t size, off_t at) { return transfer(SYS_pwrite64, fd, data, size, at); }
ssize_t pwrite64(int fd, const void *data, size_t size, off_t at) { return pwrite(fd, data, size, at); }
"""
"""A library that limits each thread to writing 1 MB/s while /run/slow exists."""


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    with lab_or_skip() as lab:
        cluster = Cluster(lab, profile="wan")
        with skip_without_systemd():
            booted.start(cluster, whole=True)
        cluster.wait_ready()
        yield cluster


def shell(cluster: Cluster, script: str, node: str = "n1", feed: str | None = None) -> str:
    return cluster.machine(node).run("sh", "-ec", f"cd /; {script}", feed=feed, timeout=120).strip()


def install_slow_disk(cluster: Cluster) -> None:
    if not shutil.which("cc"):
        pytest.skip("needs a C compiler")
    shell(cluster, "rm -f /run/slow; cc -shared -fPIC -x c -o /opt/slow.so -", feed=SLOW_DISK)


def wait_for_progress(cluster: Cluster, group: str, state: str, code: str) -> None:
    cluster.wait(
        lambda status: any(
            resource["state"] == state and has_message(resource["message"], code)
            for resource in group_of(status, group)["resources"]
        ),
        60,
        f"progress while {state}",
    )


def list_trouble(cluster: Cluster, group: str) -> list[str]:
    events = cluster.hasys("events", "-g", group, "-o", "json")
    return [reason for reason in ("StopOverdue", "StopFailed", "ResourceRestarted") if f'"{reason}"' in events]


@pytest.mark.skipif(not database.version(), reason="needs PostgreSQL")
def test_debian_postgresql_finishes_its_checkpoint_and_its_recovery(cluster: Cluster) -> None:
    """pg_ctl gives up long before the server is done, as it does after a minute with the default settings."""
    version = database.version()
    config, unit = f"/etc/postgresql/{version}/slow", f"postgresql@{version}-slow.service"
    psql = f"runuser -u postgres -- psql --cluster {version}/slow -XAtc"
    fill = "as select repeat('x', 1000) from generate_series(1, 14000)"
    install_slow_disk(cluster)
    shell(cluster, f"pg_createcluster --start-conf=manual {version} slow -- --no-sync")
    shell(cluster, f"echo \"LD_PRELOAD = '/opt/slow.so'\" >{config}/environment")
    shell(cluster, f"echo \"pg_ctl_options = '-t 2'\" >{config}/pg_ctl.conf")
    cluster.apply(MANIFEST.format(group="pg", unit=unit, start=8, limit=8))
    cluster.wait_running("pg", "n1")

    shell(cluster, f'{psql} "create table a {fill}"; touch /run/slow')
    cluster.hasys("stop", "pg", "--yes", timeout=120)
    assert "database system is shut down" in shell(cluster, f"tail /var/log/postgresql/postgresql-{version}-slow.log")
    assert list_trouble(cluster, "pg") == []

    shell(cluster, "rm /run/slow")
    cluster.hasys("start", "pg")
    shell(cluster, f'{psql} "create table b {fill}"; touch /run/slow; systemctl kill --signal=KILL {unit}')
    wait_for_progress(cluster, "pg", "Starting", "application.disk_progress")
    shell(cluster, "systemctl restart hasys-demo-n1-agent")
    cluster.wait_running("pg", "n1", 90)
    assert shell(cluster, f'{psql} "select count(*) from b"') == "14000"
    assert shell(cluster, f"grep -c 'redo starts' /var/log/postgresql/postgresql-{version}-slow.log") == "1"

    shell(cluster, f"systemctl kill --signal=STOP {unit}; echo \"pg_ctl_options = ''\" >{config}/pg_ctl.conf")
    cluster.hasys("stop", "pg", "--yes")
    assert {"StopFailed", "StopOverdue"} & set(list_trouble(cluster, "pg")), "a hung server is still killed"


@pytest.mark.skipif(not Path("/usr/sbin/mariadbd").exists(), reason="needs MariaDB")
def test_mariadb_finishes_flushing_its_buffer_pool(cluster: Cluster) -> None:
    install_slow_disk(cluster)
    booted.disk_at(cluster.machine("n1"), "/var/lib/mysql")
    settings = "[mariadbd]\ninnodb_use_native_aio=0\ninnodb_write_io_threads=2\nlog_error=/var/lib/mysql/log.err\n"
    shell(cluster, "cat >/etc/mysql/mariadb.conf.d/99-test.cnf", feed=settings)
    drop_ins = "/etc/systemd/system/mariadb.service.d"
    shell(cluster, f"mkdir {drop_ins}; cat >{drop_ins}/a.conf", feed="[Service]\nEnvironment=LD_PRELOAD=/opt/slow.so\n")
    shell(cluster, "systemctl daemon-reload")
    cluster.apply(MANIFEST.format(group="maria", unit="mariadb.service", start=60, limit=8))
    cluster.wait_running("maria", "n1", 90)
    fill = "create database d; use d; create table t select repeat('x', 1000) x from seq_1_to_40000"
    shell(cluster, f'mariadb -e "{fill}"; touch /run/slow')
    cluster.hasys("stop", "maria", "--yes", timeout=120)
    assert "Shutdown complete" in shell(cluster, "tail /var/lib/mysql/log.err")
    assert list_trouble(cluster, "maria") == []


def test_service_gets_the_time_that_it_requests_from_systemd(cluster: Cluster) -> None:
    unit = f"[Service]\nType=notify\nExecStart={sys.executable} /opt/service.py\n"
    for node, seconds in (("n1", 30), ("n2", 0)):
        shell(cluster, f"cat >/opt/service.py; echo {seconds} >/run/seconds", node, NOTIFYING_SERVICE)
        shell(cluster, "cat >/etc/systemd/system/app.service; systemctl daemon-reload", node, unit)
    cluster.apply(MANIFEST.format(group="app", unit="app.service", start=4, limit=6))
    wait_for_progress(cluster, "app", "Starting", "systemd_unit.extended")
    assert "recovering" in cluster.hasys("status")
    cluster.wait_running("app", "n1", 60)

    # The stop outlasts the limits of the resource, the group, the hand-over and the node's own unit.
    drop_ins = "/etc/systemd/system/hasys-demo-n1.service.d"
    shell(cluster, f"mkdir -p {drop_ins}; cat >{drop_ins}/a.conf", feed="[Service]\nTimeoutStopSec=25s\n")
    shell(cluster, "systemctl daemon-reload; systemctl stop hasys-demo-n1; test -e /run/flushed")
    cluster.wait_running("app", "n2")
    assert list_trouble(cluster, "app") == []
    assert "TimeoutExtended" in cluster.hasys("events", "-g", "app", "-o", "json")

    shell(cluster, "echo 12 >/run/seconds; touch /run/hang", "n2")
    cluster.hasys("stop", "app", "--yes", timeout=60)
    assert list_trouble(cluster, "app") == ["StopFailed"]
    shell(cluster, "systemctl start hasys-demo-n1")
    cluster.wait_ready()
