"""Test that each lasting fault has its effect on one machine, and that the effect ends with the block."""

import socket
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

import pytest

from hasys.lab.lab import missing
from hasys.lab.machine import Machine
from hasys.lab.shell import LabError, in_netns, run, until
from tests.support.lab.faults import certificates, clocks, disks, memory, network, processes
from tests.support.lab.faults.disks import DATA, SYSTEM
from tests.support.lab.faults.machines import FaultLab
from tests.support.lab.instrumented import Cluster

pytestmark = [pytest.mark.lab, pytest.mark.deep]


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    """Yield a cluster that is configured, but does not run. Only the machine n1 exists."""
    if reason := missing():
        pytest.skip(reason)
    with FaultLab() as lab:
        configured = Cluster(lab)
        lab.machine("n1", 1)
        yield configured


@pytest.fixture
def machine(cluster: Cluster) -> Machine:
    return cluster.machine("n1")


def write_command(file: Path) -> tuple[str, ...]:
    return "dd", "if=/dev/zero", f"of={file}", "bs=4k", "count=1", "oflag=append", "conv=notrunc,fsync"


def delivered(cluster: Cluster, size: int = 10) -> int:
    """Return how many of 50 datagrams from the client reach n1."""
    client, machine = cluster.lab.client, cluster.machine("n1")
    client.run("ip", "neigh", "replace", machine.address(), "lladdr", machine.mac(), "dev", "eth0")
    sender, receiver = (in_netns(m.netns, lambda: socket.socket(type=socket.SOCK_DGRAM)) for m in (client, machine))
    count = 0
    with sender, receiver, suppress(TimeoutError):
        receiver.bind((machine.address(), 0))
        receiver.settimeout(0.3)
        for _ in range(50):
            sender.sendto(bytes(size), receiver.getsockname())
        while count < 50:
            count += bool(receiver.recv(size))
    return count


@pytest.mark.parametrize(("broken", "healthy"), [(SYSTEM, DATA), (DATA, SYSTEM)])
@pytest.mark.parametrize(
    ("fault", "error"),
    [("full", "No space"), ("without_inodes", "No space"), ("failing", "Input/output"), ("read_only", "Read-only")],
)
def test_broken_disk_refuses_a_new_file(
    cluster: Cluster, machine: Machine, fault: str, error: str, broken: disks.Disk, healthy: disks.Disk
) -> None:
    name, lab = f"{fault}-{broken.name}", [cluster.lab] if fault in ("failing", "read_only") else []
    with getattr(disks, fault)(*lab, machine, broken):
        with pytest.raises(LabError, match=error):
            machine.run(*write_command(disks.mount_point(machine, broken) / name))
        machine.run(*write_command(disks.mount_point(machine, healthy) / name))
    machine.run(*write_command(disks.mount_point(machine, broken) / name))
    assert (disks.mount_point(machine, healthy) / name).stat().st_size == 4096


def test_disk_fault_refuses_a_machine_whose_files_are_on_the_host(cluster: Cluster) -> None:
    with pytest.raises(AssertionError, match="no disks of its own"):
        disks.mount_point(cluster.lab.client, DATA)


def test_disk_stays_slow_after_a_power_loss(cluster: Cluster, machine: Machine) -> None:
    with disks.slow(machine, DATA, latency=0.1):
        with processes.away(cluster.lab, machine):
            assert not machine.on
        began = time.monotonic()
        machine.run(*write_command(machine.disk / "slow"))
        assert time.monotonic() - began > 0.2


def test_write_to_a_hung_disk_completes_afterward(machine: Machine) -> None:
    with disks.hung(machine, DATA):
        writer = machine.spawn(*write_command(machine.disk / "hung"))
        with pytest.raises(subprocess.TimeoutExpired):
            writer.wait(0.5)
    assert writer.wait(30) == 0


def test_network_faults_drop_their_share(cluster: Cluster, machine: Machine) -> None:
    with network.lossy(machine, 50):
        assert 0 < delivered(cluster) < 50
    with network.small_mtu(machine):
        assert (delivered(cluster, 1100), delivered(cluster, 1300)) == (50, 0)
    with processes.stunned(machine):
        assert delivered(cluster) == 0
        until(lambda: "frozen 1" in (machine.cgroup / "cgroup.events").read_text(), 10, "the processes to stop")
    assert delivered(cluster, 1300) == 50
    with network.switch_off(cluster.lab):
        assert machine.run("cat", "/sys/class/net/eth1/carrier") == "0\n"
    assert machine.run("cat", "/sys/class/net/eth1/carrier") == "1\n"


def test_process_hangs_and_then_fails_at_each_start(machine: Machine) -> None:
    program = (sys.executable, "-ISc", "import time; time.sleep(60)", "victim")
    first = machine.spawn("sh", "-c", '"$0" "$1" "$2" victim; exit $?', *program[:3])
    (pid,) = until(lambda: machine.processes("victim"), 10, "the program to start")
    status = Path(f"/proc/{pid}/status")
    with processes.hung(machine, "victim"):
        until(lambda: "(stopped)" in status.read_text(), 10, "the program to stop")
    assert "(stopped)" not in status.read_text()
    with processes.failing(machine, "victim"):
        assert first.wait(10) != 0
        assert machine.spawn(*program).wait(10) != 0


@pytest.mark.skipif(not memory.CONTROLLER.is_dir(), reason="needs the memory controller of cgroup v1")
def test_memory_pressure_reaches_the_limit_of_the_machine(machine: Machine) -> None:
    with memory.pressure(machine) as cgroup:
        peak = cgroup / "memory.max_usage_in_bytes"
        until(lambda: int(peak.read_text()) >= memory.LIMIT_BYTES, 30, "the memory to run out")
        assert str(machine.init) in (cgroup / "cgroup.procs").read_text().split()
    assert not cgroup.exists()


def test_clock_stays_wrong_after_a_power_loss(cluster: Cluster, machine: Machine) -> None:
    date = (*clocks.boot_prefix(cluster.lab), "date", "+%s")
    with clocks.wrong(machine, -86400):
        cluster.lab.power_off("n1")
        cluster.lab.power_on("n1")
        assert int(machine.run(*date)) == pytest.approx(time.time() - 86400, abs=60)
    assert int(machine.run(*date)) == pytest.approx(time.time(), abs=60)


def test_expired_certificate_has_no_other_defect(cluster: Cluster) -> None:
    verify = ("openssl", "verify", "-CAfile", str(cluster.folder / "w/ca.crt"))
    file = str(cluster.folder / "w/node.crt")
    with certificates.expired(cluster, "w"):
        run(*verify, "-no_check_time", file)
        with pytest.raises(LabError, match="has expired"):
            run(*verify, file)
    run(*verify, file)
