"""Test the PostgreSQL module with Debian's PostgreSQL under a real systemd.

The database runs on two fresh servers and is protected with one command. It is then powered off, killed and moved while
a client writes a row every 5 ms. ``make modules`` runs these tests, which takes a long time.
"""

import itertools
import shutil
import time
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path

import pytest

from hasys.lab.database import Writer, install, version
from hasys.lab.machine import Machine
from hasys.lab.played import PROGRESS
from tests.support.databases.harness import FAULT_REPEATS, VIP
from tests.support.lab import booted
from tests.support.lab.disks import TwoKernelDisk
from tests.support.lab.environment import lab_or_skip
from tests.support.lab.exclusive_resources import exclusive_resources_of
from tests.support.lab.instrumented import Cluster

pytestmark = [pytest.mark.timeout(3600), pytest.mark.skipif(not version(), reason="needs PostgreSQL: make test-setup")]

SYSTEMD_DIR = Path("/usr/lib/systemd")
GENERATOR = "system-generators/postgresql-generator"
"""Debian's systemd generator, which starts at each boot the clusters that start.conf enables."""
UNITS = ("system/postgresql.service", "system/postgresql@.service")
AS_POSTGRES = ("setpriv", "--reuid=postgres", "--regid=postgres", "--init-groups", "psql", "-XAtqc")
CERTIFICATE_SCRIPT = """
cd "/etc/postgresql/$0/main"
openssl req -x509 -newkey rsa:2048 -nodes -days 30 -subj "/CN=$(hostname)" -keyout key -out certificate 2>/dev/null
chown postgres key
chmod 600 key
for one in "ssl on" "ssl_cert_file $PWD/certificate" "ssl_key_file $PWD/key"; do pg_conftool "$0" main set $one; done
systemctl restart "postgresql@$0-main"
"""
"""Creates a certificate for each server, as Debian's ssl-cert package does on installation."""
PASSWORD = "chosen-long-ago"
FAULTS = ("power", "kill", "switchover")


def install_postgresql(machine: Machine) -> None:
    """Reproduce the result of ``apt install postgresql``: a running database that starts at each boot."""
    unit_dir = machine.disk / "systemd"
    for file in (*UNITS, GENERATOR):
        (unit_dir / file).parent.mkdir(exist_ok=True)
        shutil.copy(SYSTEMD_DIR / file, unit_dir / file)
    wants = unit_dir / "system/multi-user.target.wants"
    wants.mkdir(exist_ok=True)
    (wants / "postgresql.service").symlink_to("/etc/systemd/system/postgresql.service")
    machine.run("systemctl", "daemon-reload")
    install(machine)
    machine.run("sh", "-ec", CERTIFICATE_SCRIPT, version())
    assert machine.run("systemctl", "is-active", f"postgresql@{version()}-main").strip() == "active"


def move_to_shared_disk(cluster: Cluster) -> Iterator[str]:
    """Move the data to a shared disk as an administrator would, and yield the module parameters for it."""
    data_dir, unit = f"/var/lib/postgresql/{version()}/main", f"postgresql@{version()}-main"
    machines = [cluster.machine(name) for name in cluster.nodes]
    disk = TwoKernelDisk(cluster.lab.record.data / "storage", machines, megabytes=512)
    cluster.lab.on_close(disk.close)
    machines[0].run("systemctl", "stop", unit)
    move = 'mount "$0" /mnt && cp -a "$1/." /mnt && umount /mnt && mount "$0" "$1"'
    machines[0].run("sh", "-ec", move, disk.device, data_dir, timeout=60)
    machines[0].run("systemctl", "start", unit)
    yield from ("data=disk", f"device={disk.device}")


@contextmanager
def protected_database(
    settings: Callable[[Cluster], Iterable[str]] = lambda cluster: (),
) -> Iterator[tuple[Cluster, Writer]]:
    """Protect a database that is in use on n1, with an empty one on n2, by a single command.

    ``settings`` returns additional module parameters.
    """
    with lab_or_skip() as lab:
        cluster = Cluster(lab)
        booted.start(cluster)
        lab.record.data.chmod(0o711)  # The database user must be able to traverse it.
        for name in cluster.nodes:
            install_postgresql(cluster.machine(name))
        first = cluster.machine("n1")
        first.run(*AS_POSTGRES, f"alter role postgres password '{PASSWORD}'")
        first.run(*AS_POSTGRES, "create table before as select generate_series(1, 1000) as n")
        cluster.wait_ready()
        args = [arg for setting in (f"address={VIP}/24", "cloud=", *settings(cluster)) for arg in ("--set", setting)]
        command, manifest = (
            cluster.command("protect", "--module", "postgresql", "--group", "db", *args),
            lab.record.data / "made",
        )
        first.run(*command, "--save-to", str(manifest), timeout=60)
        start = time.monotonic()
        print(first.run(*command, "--yes", timeout=300))
        print(f"protected after {time.monotonic() - start:.1f} s", flush=True)
        resources = list(exclusive_resources_of(manifest.read_text()))
        lab.holders.track(resources)  # Before the installation, the database ran on both nodes.
        watch = lab.watch([VIP], cluster.nodes)
        passwords = lab.record.data / "passwords"
        passwords.write_text(f"*:*:*:postgres:{PASSWORD}\n")
        passwords.chmod(0o600)
        cluster.wait_redundant("db", PROGRESS)
        writer = Writer(lab, VIP, passwords)
        assert writer.ask("select count(*) from before").strip() == "1000"
        writer.wait_answer(PROGRESS)
        yield cluster, writer
        watch.assert_never_two()
        if resources:
            lab.holders.assert_never_two()


def inject_fault(cluster: Cluster, fault: str, active: str) -> None:
    match fault:
        case "power":
            cluster.lab.power_off(active)
        case "kill":
            cluster.machine(active).kill("postgres")
        case "switchover":
            cluster.hasys("switchover", "db", timeout=PROGRESS)


def run_faults(cluster: Cluster, writer: Writer, faults: Sequence[str] = FAULTS) -> None:
    """Inject each fault in turn, and assert that every acknowledged row survives."""
    outages = defaultdict[str, list[float]](list)
    for number, fault in zip(range(FAULT_REPEATS), itertools.cycle(faults), strict=False):
        active = cluster.wait_redundant("db", PROGRESS)
        writer.wait_answer(PROGRESS)
        fault_time = time.monotonic()
        inject_fault(cluster, fault, active)
        writer.wait_answer(PROGRESS)
        cluster.restore()
        cluster.wait_redundant("db", PROGRESS)
        outages[fault].append(writer.outage(fault_time).longest)
        print(f"{number + 1}: {fault} of {active}: {outages[fault][-1]:.2f} s without an answer", flush=True)
        assert not writer.lost(), f"after fault {number + 1}, {fault} of {active}"
    for fault, durations in outages.items():
        print(f"{fault}: {len(durations)} times, {min(durations):.2f} to {max(durations):.2f} s without an answer")
    print(f"{len(writer.confirmed())} rows confirmed, none lost")


def test_running_postgresql_is_protected_by_one_command_and_loses_no_commit() -> None:
    with protected_database() as (cluster, writer):
        run_faults(cluster, writer)


def test_postgresql_in_a_replicated_directory_loses_no_commit() -> None:
    """With this option, hasys replicates the files, and the other server starts PostgreSQL on them."""
    with protected_database(lambda cluster: ["data=directory"]) as (cluster, writer):
        run_faults(cluster, writer)


def test_postgresql_on_a_shared_disk_loses_no_commit() -> None:
    """With this option, the other server mounts the disk and starts PostgreSQL on it."""
    with protected_database(move_to_shared_disk) as (cluster, writer):
        run_faults(cluster, writer)
