"""Test that lab machines boot, lose power and lose cables like real ones, and that a lab leaves nothing behind."""

import os
import signal
import socket
import subprocess
import sys
import time
from pathlib import Path

import pytest

from hasys.lab import registry
from hasys.lab.shell import LabError, in_netns, until
from hasys.lab.switch import Direction
from hasys.model.icmp import build_echo_request
from tests.support.lab.instrumented import Lab

pytestmark = pytest.mark.lab

IDLE_COMMAND = ("tail", "-f", "/dev/null")


def can_ping(lab: Lab, source: str, address: str) -> bool:
    """Return whether one echo request from ``source`` is answered within half a second."""
    v6 = ":" in address
    family, protocol = (socket.AF_INET6, socket.IPPROTO_ICMPV6) if v6 else (socket.AF_INET, socket.IPPROTO_ICMP)
    ident = int.from_bytes(os.urandom(2), "big")
    with in_netns(lab.machines[source].netns, lambda: socket.socket(family, socket.SOCK_RAW, protocol)) as s:
        deadline = time.monotonic() + 0.5
        try:
            s.sendto(build_echo_request(128 if v6 else 8, ident, 1), (address, 0))
            while (remaining := deadline - time.monotonic()) > 0:
                s.settimeout(remaining)
                data = s.recv(512)
                message = data if v6 else data[(data[0] & 15) * 4 :]
                if message[0] == (129 if v6 else 0) and message[4:6] == ident.to_bytes(2, "big"):
                    return True
        except OSError:  # No route, no neighbor, or a timeout.
            pass
    return False


def test_machines_reach_each_other_on_both_networks(lab: Lab) -> None:
    lab.machine("n1", 1)
    lab.machine("n2", 2)
    for address in ("10.77.0.2", "10.78.0.2", "fd77::2", "fd78::2"):
        assert can_ping(lab, "n1", address), address


def test_machine_has_own_hostname_processes_run_directory_and_cgroups(lab: Lab) -> None:
    n1 = lab.machine("n1", 1, IDLE_COMMAND)
    assert n1.run("hostname").strip() == "n1"
    assert n1.run("cat", "/run/hostname", "/etc/hostname").split() == ["n1", "n1"]
    assert n1.run("cat", "/proc/self/cgroup").splitlines()[-1] == "0::/"
    n1.run("mkdir", "/sys/fs/cgroup/mine")
    assert (n1.cgroup / "mine").is_dir()
    assert "1" in n1.run("ps", "-e", "-o", "pid=").split()


def test_machine_does_not_see_its_links_go_down_when_it_loses_power(lab: Lab) -> None:
    n1 = lab.machine("n1", 1, IDLE_COMMAND)
    watch = "echo up; while read -r carrier </sys/class/net/eth0/carrier && [ $carrier = 1 ]; do :; done; echo down"
    with n1.spawn("sh", "-c", watch, output=subprocess.PIPE).stdout as seen:
        assert seen.readline() == b"up\n"
        lab.power_off("n1")
        assert seen.read() == b""


def test_machine_has_own_shared_memory_and_loses_it_with_its_power(lab: Lab) -> None:
    n1, n2 = lab.machine("n1", 1, IDLE_COMMAND), lab.machine("n2", 2, IDLE_COMMAND)
    namespaces = {os.readlink(f"/proc/{pid}/ns/ipc") for pid in (os.getpid(), n1.init, n2.init)}
    assert len(namespaces) == 3
    n1.run("ipcmk", "--shmem", "4096")
    assert "4096" in n1.run("ipcs", "-m")
    lab.power_off("n1")
    lab.power_on("n1")
    assert "4096" not in n1.run("ipcs", "-m")


def test_power_off_kills_all_processes_and_clears_kernel_state(lab: Lab) -> None:
    n1 = lab.machine("n1", 1, IDLE_COMMAND)
    n1.run("ip", "addr", "add", "10.77.0.100/24", "dev", "eth0")
    n1.run("nft", "add", "table", "inet", "mine")
    n1.run("touch", str(n1.disk / "kept"))
    pids = until(lambda: n1.processes("tail"), 2, "the boot command")
    lab.power_off("n1")
    assert not any(registry.started_at(pid) for pid in pids)
    lab.power_on("n1")
    assert "10.77.0.100" not in n1.run("ip", "addr")
    assert n1.run("nft", "list", "tables").strip() == ""
    assert (n1.disk / "kept").exists()


@pytest.mark.parametrize("directory", ["n1", "cluster/n1"])
@pytest.mark.parametrize(("is_graceful", "expected"), [(False, "synced"), (True, "cached")])
def test_only_a_power_cut_discards_unsynced_writes(lab: Lab, directory: str, is_graceful: bool, expected: str) -> None:
    (lab.record.data / "cluster/n1").mkdir(parents=True)
    n1, file = lab.machine("n1", 1, IDLE_COMMAND), str(lab.record.data / directory / "file")
    boot_id = n1.run("cat", "/proc/sys/kernel/random/boot_id")
    until(lambda: n1.processes("tail"), 10, "the boot command")
    assert n1.spawn("sh", "-ec", 'printf synced >"$0"; sync "$0"; printf cached 1<>"$0"', file).wait() == 0
    if is_graceful:
        lab.shutdown("n1", "tail")
    else:
        lab.power_off("n1")
    lab.power_on("n1")
    assert n1.run("cat", file) == lab.client.run("cat", file) == expected
    assert n1.run("cat", "/proc/sys/kernel/random/boot_id") != boot_id


def test_boot_command_is_restarted_when_it_dies(lab: Lab) -> None:
    n1 = lab.machine("n1", 1, IDLE_COMMAND)
    first = until(lambda: n1.processes("tail"), 2, "the boot command")
    n1.kill("tail")
    until(lambda: n1.processes("tail") not in ([], first), 2, "its restart")


def test_forked_child_is_not_listed_separately_but_is_killed(lab: Lab) -> None:
    """A child that has not called exec has the same command line as its parent."""
    n1 = lab.machine("n1", 1)
    with n1.spawn("sh", "-c", "(echo forked; sleep 4711; :); :", "twins", output=subprocess.PIPE) as twins:
        assert twins.stdout is not None
        assert twins.stdout.readline()
        until(lambda: n1.processes("4711"), 10, "the child's child")
        listed, killed = n1.processes("twins"), n1.kill("twins")
    assert (len(listed), len(killed)) == (1, 2)


def test_graceful_shutdown_does_not_restart_boot_command(lab: Lab) -> None:
    n1 = lab.machine("n1", 1, IDLE_COMMAND)
    until(lambda: n1.processes("tail"), 2, "the boot command")
    n1.shutdown("tail", timeout=5)
    assert not n1.on


def test_machine_stops_when_boot_command_running_as_pid_1_dies(lab: Lab) -> None:
    n1 = lab.machine("n1", 1, IDLE_COMMAND, pid1=True)
    until(lambda: n1.run("cat", "/proc/1/comm").strip() == "tail", 5, "init to become the boot command")
    os.kill(n1.init, signal.SIGKILL)
    until(lambda: not n1.on, 2, "the machine's end")


def test_unplugged_cable_shows_as_no_carrier(lab: Lab) -> None:
    n1 = lab.machine("n1", 1)
    n1.cable(plugged=False, networks=[0])
    assert "NO-CARRIER" in n1.run("ip", "link", "show", "eth0")
    assert "NO-CARRIER" not in n1.run("ip", "link", "show", "eth1")
    n1.cable(plugged=True)
    until(lambda: can_ping(lab, "client", "10.77.0.1"), 3, "the network to return")


def test_packet_drop_affects_one_network_keeps_carrier_and_can_be_healed(lab: Lab) -> None:
    n1 = lab.machine("n1", 1)
    lab.machine("n2", 2)
    assert can_ping(lab, "n2", "10.77.0.1")
    n1.drop(Direction.OUT, networks=[0])
    assert not can_ping(lab, "n2", "10.77.0.1")
    assert can_ping(lab, "n2", "10.78.0.1")
    assert "NO-CARRIER" not in n1.run("ip", "link")
    lab.heal()
    assert can_ping(lab, "n2", "10.77.0.1")


def test_one_way_loss_passes_packets_in_other_direction(lab: Lab) -> None:
    n1 = lab.machine("n1", 1)
    n2 = lab.machine("n2", 2)
    assert can_ping(lab, "n1", "10.77.0.2")
    n1.drop(Direction.IN)
    n2.run("nft", "-f", "-", feed=_COUNT_ECHO_RULES)
    assert not can_ping(lab, "n1", "10.77.0.2")
    assert "packets 1 " in n2.run("nft", "list", "table", "inet", "count")


_COUNT_ECHO_RULES = """
table inet count {
  chain in {
    type filter hook input priority 0
    icmp type echo-request counter
  }
}
"""


def test_partition_cuts_only_traffic_between_its_sides(lab: Lab) -> None:
    for host, name in enumerate(("n1", "n2", "w"), start=1):
        lab.machine(name, host)
    lab.partition(["n1"], ["n2"])
    assert not can_ping(lab, "n1", "10.77.0.2")
    assert not can_ping(lab, "n2", "10.78.0.1")
    assert can_ping(lab, "n1", "10.77.0.3")
    assert can_ping(lab, "n2", "10.77.0.3")


def test_cpu_usage_grows_with_work(lab: Lab) -> None:
    n1 = lab.machine("n1", 1)
    before = n1.usage()
    n1.run("sh", "-c", "i=0; while [ $i -lt 200000 ]; do i=$((i+1)); done")
    after = n1.usage()
    assert after.cpu - before.cpu > 0.02


def test_two_labs_run_side_by_side(lab: Lab) -> None:
    lab.machine("n1", 1)
    with Lab() as other:
        other.machine("n1", 1)
        other.machine("n2", 2)
        assert not can_ping(lab, "n1", "10.77.0.2")
        assert can_ping(other, "n1", "10.77.0.2")
    assert lab.machines["n1"].on


def test_lab_leaves_nothing_behind() -> None:
    with Lab() as lab:
        lab.machine("n1", 1, IDLE_COMMAND)
        record = lab.record
    assert leftovers_of(record) == []


def test_killed_lab_is_cleaned_up_by_next_lab(lab: Lab) -> None:
    script = (
        "from hasys.lab.lab import Lab\n"
        "import signal\n"
        "with Lab() as lab:\n"
        "    lab.machine('n1', 1, ('sleep', '600'))\n"
        "    print(lab.record.id, flush=True)\n"
        "    signal.pause()\n"
    )
    with subprocess.Popen([sys.executable, "-c", script], stdout=subprocess.PIPE, text=True) as victim:
        assert victim.stdout is not None
        record = registry.Record(victim.stdout.readline().strip())
        victim.kill()
    assert leftovers_of(record)
    registry.clear_stale()
    assert leftovers_of(record) == []
    assert lab.client.on, "a living lab must not be touched"


def leftovers_of(record: registry.Record) -> list[str]:
    """Return the namespaces and directories of a lab that still exist."""
    namespaces = [str(p) for p in Path("/run/netns").glob(f"hl-{record.id}-*")]
    return namespaces + [str(p) for p in (record.folder, record.cgroup, record.data) if p.exists()]


def test_powered_off_machine_cannot_be_powered_off_again(lab: Lab) -> None:
    n1 = lab.machine("n1", 1)
    lab.power_off("n1")
    with pytest.raises(LabError, match="already off"):
        n1.power_off()
