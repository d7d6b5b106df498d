"""Tests for the individual monitor checks, against real processes, ports and kernel files where possible."""

import os
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import anyio
import pytest

from hasys.linux.disks import device
from hasys.model.errors import HasysError
from hasys.monitors import cpu_memory_check, default_gateways, host_metrics, interface_throughput_check, ping
from hasys.monitors.base import CheckResult, combine_errors
from hasys.monitors.cpu_memory_check import CpuCheck, MemoryCheck
from hasys.monitors.disk_health_check import VolumeCheck
from hasys.monitors.group_phase_check import GroupCheck
from hasys.monitors.hasys_processes import StoreAndGuardCheck
from hasys.monitors.interface_throughput_check import TrafficCheck
from hasys.monitors.mount import MountCheck, read_mounts
from hasys.monitors.network_interface_check import AddressAssignedCheck, NetworkCheck, VirtualIPCheck
from hasys.monitors.ping import PingCheck
from hasys.monitors.process import ProcessCheck, ProcessCountCheck, ProcessMatcher
from hasys.monitors.process_table import ProcessInfo, ProcessTable
from hasys.monitors.script import ScriptCheck
from hasys.monitors.systemd_unit import ServiceCheck
from hasys.monitors.threads import SerialThreadRunner
from hasys.v1 import monitors_pb2 as mpb
from tests.proofs import proves
from tests.support.messages import english
from tests.support.monitors.fakes import FakeAgentState, StubRunner, SubprocessRunner

pytestmark = pytest.mark.anyio
PROCESS_MARKER = f"hasys-test-{os.getpid()}"


def thread_runner() -> SerialThreadRunner:
    return SerialThreadRunner(anyio.CapacityLimiter(2))


# ---------------------------------------------------------------- processes


@pytest.fixture
def sleeper() -> Iterator[subprocess.Popen[bytes]]:
    """Yield a sleeping process. Wait until it runs, because a process has no command line during ``exec``."""
    program = "import time; print(flush=True); time.sleep(600)"
    with subprocess.Popen([sys.executable, "-c", program, PROCESS_MARKER], stdout=subprocess.PIPE) as child:
        assert child.stdout is not None
        assert child.stdout.readline() == b"\n"
        yield child
        child.kill()


def is_zombie(pid: int) -> bool:
    return "Z" in Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2]


def limiter() -> anyio.CapacityLimiter:
    return anyio.CapacityLimiter(4)


def process_table() -> ProcessTable:
    return ProcessTable(limiter())


@proves("C1")
async def test_process_is_matched_by_command_line_pattern_until_it_dies(
    sleeper: subprocess.Popen[bytes],
) -> None:
    check = ProcessCheck(mpb.ProcessMonitor(patterns=[f"*time.sleep(600)*{PROCESS_MARKER}"]), process_table())
    assert await check.run() == CheckResult()
    sleeper.kill()
    while not is_zombie(sleeper.pid):
        await anyio.lowlevel.checkpoint()
    check = ProcessCheck(mpb.ProcessMonitor(patterns=[f"*time.sleep(600)*{PROCESS_MARKER}"]), process_table())
    assert (await check.run()).error == english(
        "check.process_missing", pattern=f"*time.sleep(600)*{PROCESS_MARKER}"
    )  # a zombie


@pytest.mark.parametrize(
    "pattern",
    ["postgres: main: app shop [local] idle", "postgres: * [local] *", "postgres: main: app shop ?local? idl[a-e]"],
)
def test_pattern_copied_from_ps_matches_despite_brackets(pattern: str) -> None:
    matcher = ProcessMatcher(pattern=pattern)
    assert matcher.matches(ProcessInfo(1, "postgres", "postgres: main: app shop [local] idle"))
    assert not matcher.matches(ProcessInfo(1, "postgres", "postgres: main: checkpointer"))


@pytest.fixture
def own_process_name() -> str:
    """Return the name of the test process."""
    return Path("/proc/self/comm").read_text().strip()


async def test_process_name_is_matched_up_to_kernel_length_limit(own_process_name: str) -> None:
    long_name = (
        own_process_name + "x" * (15 - len(own_process_name))
        if len(own_process_name) < 15
        else own_process_name + "-and-more"
    )
    spec = mpb.ProcessMonitor(names=[own_process_name, "no-such-program"])
    assert (await ProcessCheck(spec, process_table()).run()).error == english(
        "check.process_missing", pattern="no-such-program"
    )
    spec.need = mpb.Any
    assert (await ProcessCheck(spec, process_table()).run()).ok
    assert (await ProcessCheck(mpb.ProcessMonitor(names=[long_name]), process_table()).run()).ok == (
        len(own_process_name) >= 15
    )


async def test_process_count_is_checked_against_bounds(sleeper: subprocess.Popen[bytes]) -> None:
    few = mpb.ProcessCountMonitor(pattern=f"*{PROCESS_MARKER}", minimum=2)
    result = await ProcessCountCheck(few, process_table()).run()
    assert (result.error, result.value) == (
        english(
            "check.process_count",
            bound=english("check.below_minimum", en_less="fewer", limit=2, unit=""),
            pattern=f"*{PROCESS_MARKER}",
        ),
        1.0,
    )
    many = mpb.ProcessCountMonitor(pattern=f"*{PROCESS_MARKER}", maximum=0)
    assert (await ProcessCountCheck(many, process_table()).run()).error == english(
        "check.process_count", bound=english("check.above_maximum", limit=0, unit=""), pattern=f"*{PROCESS_MARKER}"
    )
    assert (
        await ProcessCountCheck(mpb.ProcessCountMonitor(pattern=f"*{PROCESS_MARKER}", minimum=1), process_table()).run()
    ).ok


async def test_concurrent_readers_share_one_process_scan() -> None:
    shared, results = process_table(), []

    async def read_table() -> None:
        results.append(await shared.read())

    async with anyio.create_task_group() as tasks:
        for _ in range(50):
            tasks.start_soon(read_table)
    assert len(results) == 50
    assert all(processes is results[0] for processes in results)


def write_proc_entry(
    procfs: Path, command: bytes, *, state: str = "S", layout: str = "8192", started: str = "100"
) -> None:
    """Write process 7 into a fake ``/proc``.

    ``started`` is its start time in ticks after boot, and ``layout`` is the address of its arguments.
    """
    process = procfs / "7"
    process.mkdir(exist_ok=True)
    fields = [state, *["0"] * 18, started, *["0"] * 3, "4096", *["0"] * 21, layout, "8200", "0"]
    (process / "stat").write_text(f"7 (first) {' '.join(fields)}")
    (process / "cmdline").write_bytes(command)


async def rescan_commands(table: ProcessTable) -> list[str]:
    table._scanned_at = float("-inf")
    return [process.command for process in await table.read()]


async def test_command_is_reread_when_pid_runs_another_program(tmp_path: Path) -> None:
    table = ProcessTable(anyio.CapacityLimiter(1), str(tmp_path))
    write_proc_entry(tmp_path, b"first\0-x\0")
    assert await rescan_commands(table) == ["first -x"]
    write_proc_entry(tmp_path, b"second\0", layout="9000")
    assert await rescan_commands(table) == ["second"]


async def test_command_of_process_in_disk_wait_is_read_once_it_runs(tmp_path: Path) -> None:
    table = ProcessTable(anyio.CapacityLimiter(1), str(tmp_path))
    write_proc_entry(tmp_path, b"first\0-x\0", state="D")
    assert await rescan_commands(table) == [""], "not read now: that may hang"
    write_proc_entry(tmp_path, b"first\0-x\0")
    assert await rescan_commands(table) == ["first -x"]
    write_proc_entry(tmp_path, b"first\0-x\0", state="D")
    assert await rescan_commands(table) == ["first -x"]


async def test_title_changed_during_disk_wait_is_read_once_process_runs(tmp_path: Path) -> None:
    table = ProcessTable(anyio.CapacityLimiter(1), str(tmp_path))
    write_proc_entry(tmp_path, b"first\0-x\0")
    assert await rescan_commands(table) == ["first -x"]
    write_proc_entry(tmp_path, b"first: worker\0", state="D", layout="9000")
    await rescan_commands(table)
    write_proc_entry(tmp_path, b"first: worker\0", layout="9000")
    assert await rescan_commands(table) == ["first: worker"]


# ---------------------------------------------------------------- networks


async def test_network_check_requires_all_or_any_interfaces_and_addresses() -> None:
    spec = mpb.NetworkMonitor(interfaces=["eth0", "eth1", "eth2", "eth9"], addresses=["10.0.1.9", "10.9.9.9"])
    assert (await NetworkCheck(spec, FakeAgentState()).run()).error == (
        "; ".join(
            [
                english("check.interface_down", name="eth1"),
                english("check.interface_no_carrier", name="eth2"),
                english("check.interface_missing", name="eth9"),
                english("check.interface_no_carrier", name="eth2"),
                english("check.address_missing", address="10.9.9.9"),
            ]
        )
    )
    spec.need = mpb.Any
    assert (await NetworkCheck(spec, FakeAgentState()).run()).ok


async def test_ip_checks_require_address_on_node() -> None:
    assert (await AddressAssignedCheck(mpb.IpMonitor(addresses=["10.0.0.9"]), FakeAgentState()).run()).ok
    assert (await VirtualIPCheck(mpb.VirtualIPMonitor(resources=["ip"]), FakeAgentState(), "web").run()).ok
    lost = await VirtualIPCheck(mpb.VirtualIPMonitor(), FakeAgentState(), "web").run()
    assert lost.error == english("check.address_missing", address="10.0.0.8")


async def test_ip_checks_fail_when_interface_of_address_is_unusable() -> None:
    agent = FakeAgentState()
    agent.address_interfaces = {"10.0.0.9": "eth1", "10.0.0.8": "eth2"}
    result = await VirtualIPCheck(mpb.VirtualIPMonitor(), agent, "web").run()
    assert result.error == "10.0.0.9: " + english("check.interface_down", name="eth1") + "; 10.0.0.8: " + english(
        "check.interface_no_carrier", name="eth2"
    )
    assert (await AddressAssignedCheck(mpb.IpMonitor(addresses=["10.0.0.8"]), agent).run()).ok, "it is there"
    down = await AddressAssignedCheck(mpb.IpMonitor(addresses=["10.0.0.9"]), agent).run()
    assert down.error == "10.0.0.9: " + english("check.interface_down", name="eth1")


@pytest.mark.skipif(os.geteuid() != 0, reason="raw sockets need root")
async def test_ping_check_distinguishes_reachable_and_unreachable_hosts(monkeypatch: pytest.MonkeyPatch) -> None:
    real_ping = ping.ping

    async def fake_ping(address: str) -> float | None:  # only loopback is really pinged
        return None if address == "192.0.2.1" else await real_ping(address)

    monkeypatch.setattr(ping, "ping", fake_ping)
    spec = mpb.PingMonitor(addresses=["127.0.0.1", "::1"])
    result = await PingCheck(spec).run()
    assert result.ok
    assert result.value is not None
    spec = mpb.PingMonitor(addresses=["127.0.0.1", "192.0.2.1"], need=mpb.Any)
    assert (await PingCheck(spec).run()).ok
    spec = mpb.PingMonitor(addresses=["192.0.2.1"])
    assert (await PingCheck(spec).run()).error == english("check.no_response", target="192.0.2.1")


async def test_gateway_ping_requires_ipv4_default_gateway(monkeypatch: pytest.MonkeyPatch) -> None:
    check = PingCheck(mpb.PingMonitor(gateway=True))
    monkeypatch.setattr(default_gateways, "read_gateways", lambda: {"eth0": ("127.0.0.1", "fe80::fe")})
    assert (await check.run()).ok
    monkeypatch.setattr(default_gateways, "read_gateways", lambda: {"eth0": ("fe80::fe",)})
    assert (await check.run()).error == english("check.no_default_gateway")


@proves("C7")
async def test_traffic_is_rate_between_two_samples(monkeypatch: pytest.MonkeyPatch) -> None:
    counters = {"eth0": (0, 0)}
    monkeypatch.setattr(interface_throughput_check, "read_interface_counters", lambda: dict(counters))
    over = TrafficCheck(mpb.TrafficMonitor(interface="eth0", maximum=1))
    under = TrafficCheck(mpb.TrafficMonitor(interface="eth0", minimum=10**12))
    missing = TrafficCheck(mpb.TrafficMonitor(interface="eth7", minimum=1))
    counters["eth0"] = (10**9, 10**9)
    await anyio.lowlevel.checkpoint()
    assert (await over.run()).error == english(
        "check.traffic", bound=english("check.above_maximum", limit=1, unit=" B/s"), name="eth0"
    )
    assert (await missing.run()).error == english("check.interface_missing", name="eth7")
    await under.run()
    assert (await under.run()).error == english(
        "check.traffic", bound=english("check.below_minimum", en_less="less", limit=10**12, unit=" B/s"), name="eth0"
    )


# ---------------------------------------------------------------- load


@proves("C4")
async def test_cpu_and_memory_usage_are_compared_with_limits(monkeypatch: pytest.MonkeyPatch) -> None:
    readings = iter([(0.0, 0.0), (100.0, 95.0), (200.0, 100.0), (200.0, 100.0)])
    monkeypatch.setattr(cpu_memory_check, "_read_cpu_times", lambda: next(readings))
    check = CpuCheck(mpb.LoadMonitor(limit=90))
    over, under, again = [await check.run() for _ in range(3)]
    assert (over.error, over.value) == (english("check.usage_limit", metric=english("check.cpu_usage"), limit=90), 95.0)
    assert (under.error, under.value) == ("", 5.0)
    assert again == CheckResult()  # No time has passed, so there is no value.
    monkeypatch.setattr(cpu_memory_check, "memory_percent", lambda: 91.0)
    assert (await MemoryCheck(mpb.LoadMonitor(limit=91)).run()).error == english(
        "check.usage_limit", metric=english("check.memory_usage"), limit=91
    )
    assert (await MemoryCheck(mpb.LoadMonitor(limit=92)).run()).ok


async def test_host_metrics_are_in_range() -> None:
    metrics = host_metrics.HostMetrics().read()
    assert 0 <= metrics.cpu <= 100
    assert 0 < metrics.memory <= 100
    assert metrics.processes > 1
    assert metrics.host.processors >= 1
    assert metrics.host.kernel == os.uname().release
    assert "lo" in metrics.traffic
    assert metrics.disk.read >= 0
    assert metrics.disk.written >= 0


# ---------------------------------------------------------------- storage

MOUNTINFO = """\
22 1 8:1 / / rw,relatime shared:1 - ext4 /dev/sda1 rw
30 22 8:2 / /data rw,relatime - ext4 /dev/sdb1 rw
31 22 8:3 / /hurt rw,relatime - ext4 /dev/sdc1 ro,errors=remount-ro
32 22 8:4 / /with\\040space ro - ext4 /dev/sdd1 rw
33 22 8:5 / /stopped rw - ext4 /dev/sde1 rw,emergency_ro
"""


@pytest.fixture
def mount_table(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> str:
    path = tmp_path / "mountinfo"
    path.write_text(MOUNTINFO)
    monkeypatch.setattr(device, "SYS", tmp_path)
    (tmp_path / "dev/block").mkdir(parents=True)
    for number in range(1, 6):
        (tmp_path / f"dev/block/8:{number}").symlink_to("../../devices/sd")
    return str(path)


async def test_mount_and_volume_checks_fail_when_disk_is_removed(mount_table: str, tmp_path: Path) -> None:
    (tmp_path / "dev/block/8:2").unlink()
    for check in (
        MountCheck(mpb.MountMonitor(paths=["/data"], read_only_allowed=True), thread_runner(), mount_table),
        VolumeCheck(mpb.VolumeMonitor(path="/data"), StubRunner("1000 60 50 100 90"), thread_runner(), mount_table),
    ):
        assert (await check.run()).error == english("check.mount_disk_gone", path="/data")


async def test_mount_check_names_missing_and_read_only_mounts(mount_table: str) -> None:
    spec = mpb.MountMonitor(paths=["/", "/data/", "/hurt", "/with space", "/lost"])
    assert (await MountCheck(spec, thread_runner(), mount_table).run()).error == (
        "; ".join(
            [
                english("check.mount_read_only", path="/hurt"),
                english("check.mount_read_only", path="/with space"),
                english("check.not_mounted", path="/lost"),
            ]
        )
    )
    spec.read_only_allowed = True
    assert (await MountCheck(spec, thread_runner(), mount_table).run()).error == english(
        "check.not_mounted", path="/lost"
    )


async def test_mount_point_can_be_symlink(tmp_path: Path) -> None:
    """Examples are ``/var/run`` and a relocated data directory. The kernel's mount table lists the link's target."""
    (tmp_path / "real").mkdir()
    (tmp_path / "link").symlink_to("real")
    table = tmp_path / "mountinfo"
    table.write_text(f"30 22 0:52 / {tmp_path}/real rw - ext4 /dev/sdb1 rw\n")
    path = f"{tmp_path}/link"
    assert (await MountCheck(mpb.MountMonitor(paths=[path]), thread_runner(), str(table)).run()).ok
    unwanted = await MountCheck(mpb.MountMonitor(paths=[path], unmounted=True), thread_runner(), str(table)).run()
    assert unwanted.error == english("check.unexpectedly_mounted", path=path)
    assert (await VolumeCheck(mpb.VolumeMonitor(path=path), SubprocessRunner(), thread_runner(), str(table)).run()).ok


async def test_checks_fail_when_kernel_stopped_file_system_that_is_listed_rw(mount_table: str) -> None:
    expected_error = english("check.mount_shut_down", path="/stopped")
    for allowed in (False, True):
        mount = mpb.MountMonitor(paths=["/stopped"], read_only_allowed=allowed)
        assert (await MountCheck(mount, thread_runner(), mount_table).run()).error == expected_error
    assert (
        await VolumeCheck(mpb.VolumeMonitor(path="/stopped"), StubRunner(""), thread_runner(), mount_table).run()
    ).error == expected_error


def test_real_mount_table_contains_root() -> None:
    assert "/" in read_mounts()


async def test_volume_check_reports_usage_and_writes_probe(tmp_path: Path) -> None:
    table = tmp_path / "mountinfo"
    table.write_text(f"30 22 0:52 / {tmp_path} rw - ext4 /dev/sdb1 rw\n")
    spec = mpb.VolumeMonitor(path=str(tmp_path), used_limit=100, write=True)
    result = await VolumeCheck(spec, SubprocessRunner(), thread_runner(), str(table)).run()
    assert result.ok or result.error.endswith("full")
    assert result.value is not None
    assert 0 <= result.value <= 100
    assert (tmp_path / ".hasys-probe").stat().st_size == 512


@proves("A6")
async def test_volume_check_distinguishes_full_read_only_and_io_error(mount_table: str) -> None:
    full = StubRunner("1000 60 50 100 90")
    result = await VolumeCheck(mpb.VolumeMonitor(path="/data", used_limit=90), full, thread_runner(), mount_table).run()
    assert (result.error, round(result.value or 0)) == (english("check.file_system_full", path="/data", limit=90), 95)
    inodes = StubRunner("1000 900 900 100 5")
    result = await VolumeCheck(
        mpb.VolumeMonitor(path="/data", used_limit=90), inodes, thread_runner(), mount_table
    ).run()
    assert result.error == english("check.file_system_full", path="/data", limit=90)
    read_only = await VolumeCheck(mpb.VolumeMonitor(path="/hurt"), full, thread_runner(), mount_table).run()
    assert read_only.error == english("check.mount_read_only", path="/hurt")
    with pytest.raises(HasysError, match="Input/output error"):
        await VolumeCheck(
            mpb.VolumeMonitor(path="/data"), StubRunner("stat: Input/output error", 1), thread_runner(), mount_table
        ).run()


CLOSED_PORT_SCRIPT = """
import socket, anyio
from hasys.monitors.http import HttpCheck
from hasys.monitors.base import HostResolver
from hasys.monitors.tcp import TcpCheck
from hasys.monitors.threads import SerialThreadRunner
from hasys.v1 import monitors_pb2 as mpb

async def main():
    threads = SerialThreadRunner(anyio.CapacityLimiter(1))
    resolver = HostResolver("127.0.0.1", 1.0)
    page = mpb.HttpMonitor(url="http://127.0.0.1:40000/")
    for check in (TcpCheck(mpb.TcpMonitor(port=40000), resolver), HttpCheck(page, resolver, threads, 1.0)):
        result = await check.run()
        print(result.error, "|", result.detail)
        socket.socket().bind(("", 40000))  # the service may start

anyio.run(main)
"""


@pytest.mark.skipif(os.geteuid() != 0, reason="a network namespace needs root")
def test_self_connection_counts_as_connection_refused() -> None:
    """The closed port lies in the kernel's ephemeral port range. Here it is the only port in that range."""
    setup = 'ip link set lo up; echo "40000 40000" >/proc/sys/net/ipv4/ip_local_port_range; exec "$0" -c "$1"'
    completed = subprocess.run(
        ["unshare", "-n", "sh", "-c", setup, sys.executable, CLOSED_PORT_SCRIPT],
        capture_output=True,
        text=True,
        check=False,
    )
    assert completed.stdout.splitlines() == [
        english("check.connection_failed", target="127.0.0.1 port 40000") + " | Connection refused",
        english("check.no_response", target="http://127.0.0.1:40000/") + " | [Errno 111] Connection refused",
    ], completed.stderr


@proves("C5")
async def test_device_is_read_with_direct_io(tmp_path: Path) -> None:
    runner = StubRunner("", 0)
    assert (await VolumeCheck(mpb.VolumeMonitor(device="/dev/sdx"), runner, thread_runner()).run()).ok
    assert "iflag=direct" in runner.argv
    (tmp_path / "gone").touch()  # Like a disk whose storage was removed, this has no bytes.
    empty = await VolumeCheck(
        mpb.VolumeMonitor(device=str(tmp_path / "gone")), SubprocessRunner(), thread_runner()
    ).run()
    assert empty.error == english("check.device_empty", device=tmp_path / "gone")
    broken = await VolumeCheck(
        mpb.VolumeMonitor(device=str(tmp_path / "none")), SubprocessRunner(), thread_runner()
    ).run()
    assert broken.error == english("check.device_unreadable", device=tmp_path / "none")


# ---------------------------------------------------------------- scripts, services, groups, hasys


@proves("A15")
@pytest.mark.parametrize(
    ("output", "expected_error", "value"),
    [
        ("checking\n99.5 %\n", "", 99.5),
        ("95", "", 95.0),
        ("94.9", "sync-state: " + english("check.below_minimum", en_less="less", limit=95, unit=""), 94.9),
        ("101", "sync-state: " + english("check.above_maximum", limit=100, unit=""), 101.0),
        ("", english("check.output_not_numeric", command="sync-state"), None),
        ("in sync", english("check.output_not_numeric", command="sync-state"), None),
    ],
)
async def test_a15_script_value_must_be_within_bounds(output: str, expected_error: str, value: float | None) -> None:
    spec = mpb.ScriptMonitor(command=["sync-state"], minimum=95, maximum=100)
    result = await ScriptCheck(spec, StubRunner(output), {}).run()
    assert (result.error.replace("%", ""), result.value) == (expected_error, value)


async def test_a15_mount_check_names_mount_that_must_be_absent(mount_table: str) -> None:
    spec = mpb.MountMonitor(paths=["/data", "/lost"], unmounted=True)
    assert (await MountCheck(spec, thread_runner(), mount_table).run()).error == english(
        "check.unexpectedly_mounted", path="/data"
    )
    spec = mpb.MountMonitor(paths=["/lost"], unmounted=True)
    assert (await MountCheck(spec, thread_runner(), mount_table).run()).ok


async def test_script_check_reports_exit_status_and_last_line() -> None:
    spec = mpb.ScriptMonitor(command=["sh", "-c", 'echo "$A $HASYS_GROUP"; exit 3'], env={"A": "no"})
    result = await ScriptCheck(spec, SubprocessRunner(), {"HASYS_GROUP": "web"}).run()
    assert (result.error, result.detail) == ("sh: " + english("check.exit_status", status=3), "no web")
    assert (await ScriptCheck(mpb.ScriptMonitor(command=["true"]), SubprocessRunner(), {}).run()).ok


async def test_script_not_ready_status_is_inconclusive() -> None:
    for command, code in ((["/opt/ask"], 75), (["pg_isready", "-q"], 1)):
        result = await ScriptCheck(mpb.ScriptMonitor(command=command), StubRunner("", code), {}).run()
        assert result.inconclusive
        assert result.error == f"{command[0]}: " + english(
            "check.still_starting", outcome=english("check.exit_status", status=code)
        )


def systemctl_stub(active: str, sub: str = "", result: str = "success", loaded: str = "loaded") -> StubRunner:
    """Return a runner that prints the given unit state as ``systemctl show`` does."""
    return StubRunner(f"LoadState={loaded}\nActiveState={active}\nSubState={sub}\nResult={result}\n")


@pytest.mark.parametrize(
    ("runner", "expected_error", "action"),
    [
        (systemctl_stub("active", "running"), "", None),
        (
            systemctl_stub("inactive", "dead"),
            english("check.unit_not_started", unit="a.service"),
            mpb.MonitorSpec.Restart,
        ),
        (
            systemctl_stub("inactive", loaded="not-found"),
            english("check.unit_missing", unit="a.service"),
            mpb.MonitorSpec.Restart,
        ),
        (
            systemctl_stub("failed", "failed", "core-dump"),
            english("check.unit_crashed", unit="a.service", result="core-dump"),
            mpb.MonitorSpec.Failover,
        ),
        (
            systemctl_stub("failed", "failed", "watchdog"),
            english("check.unit_hung", unit="a.service", result="watchdog"),
            mpb.MonitorSpec.Stop,
        ),
        (
            systemctl_stub("deactivating", "stop-post", "signal"),
            english("check.unit_crashed", unit="a.service", result="signal"),
            mpb.MonitorSpec.Failover,
        ),
        (
            systemctl_stub("deactivating", "stop-watchdog", "watchdog"),
            english("check.unit_hung", unit="a.service", result="watchdog"),
            mpb.MonitorSpec.Stop,
        ),
        (
            systemctl_stub("deactivating", "stop-sigterm"),
            english("check.unit_not_started", unit="a.service"),
            mpb.MonitorSpec.Restart,
        ),
        (
            systemctl_stub("activating", "auto-restart", "timeout"),
            english("check.unit_restarting", unit="a.service", result="timeout"),
            3,
        ),
        (systemctl_stub("activating", "auto-restart", "exit-code"), "", None),
        (
            systemctl_stub("activating", "auto-restart-queued", "timeout"),
            english("check.unit_restarting", unit="a.service", result="timeout"),
            3,
        ),
        (systemctl_stub("refreshing", "refresh-extensions"), "", None),
        (
            systemctl_stub("maintenance", "cleaning"),
            english("check.unit_not_started", unit="a.service"),
            mpb.MonitorSpec.Restart,
        ),
        (
            systemctl_stub("inactive", loaded="masked"),
            english("check.unit_masked", unit="a.service"),
            mpb.MonitorSpec.Restart,
        ),
        (systemctl_stub("asleep"), english("check.unit_unknown_state", unit="a.service", active_state="asleep"), None),
    ],
)
async def test_each_service_fault_has_its_own_action(
    runner: StubRunner, expected_error: str, action: int | None
) -> None:
    actions = mpb.ServiceMonitor
    spec = mpb.ServiceMonitor(
        unit="a.service",
        not_started=actions.Restart,
        crashed=actions.Failover,
        hung=actions.Stop,
        restarting=actions.Ignore,
    )
    result = await ServiceCheck(spec, runner).run()
    assert (result.error, result.action) == (expected_error, action)


async def test_unit_without_process_is_as_healthy_as_its_instances() -> None:
    """An example is Debian's ``postgresql.service``, whose database runs as ``postgresql@15-main.service``."""
    runner = systemctl_stub("active", "exited")
    parent_output = runner.result.output + "ConsistsOf=a.socket a@1.service a@2.service\n"
    check = ServiceCheck(mpb.ServiceMonitor(unit="a.service"), runner)
    running, stopped, dead = ("ActiveState=active", "ActiveState=inactive", "ActiveState=failed\nResult=signal")
    for instance_output, expected_error in (
        (f"{running}\n\n{stopped}", ""),
        (f"{running}\n\n{dead}", "a@2.service crashed (signal)"),
    ):
        runner.outputs = [parent_output, instance_output]
        assert (await check.run()).error == expected_error
        assert runner.argv[-2:] == ("a@1.service", "a@2.service")


async def test_service_check_is_inconclusive_when_systemd_does_not_respond() -> None:
    result = await ServiceCheck(mpb.ServiceMonitor(unit="a.service"), StubRunner("no bus\n", 1)).run()
    assert (result.error, result.inconclusive) == (english("check.systemctl_failed", error="no bus"), True)


@pytest.mark.parametrize(
    ("spec", "expected_error"),
    [
        (mpb.GroupMonitor(name="db"), ""),
        (mpb.GroupMonitor(name="db", same_node=True), english("check.group_elsewhere", name="db", node="n1")),
        (mpb.GroupMonitor(name="www", same_node=True), ""),
        (mpb.GroupMonitor(name="api", same_node=True), english("check.group_phase", name="api@n2", phase="Failed")),
        (mpb.GroupMonitor(name="off"), english("check.group_phase", name="off", phase="Stopped")),
        (mpb.GroupMonitor(name="off", phases=["Stopped"]), ""),
        (mpb.GroupMonitor(name="none"), english("check.group_missing", name="none")),
    ],
)
async def test_group_check_verifies_phase_and_node(spec: mpb.GroupMonitor, expected_error: str) -> None:
    assert (await GroupCheck(spec, FakeAgentState(), "n2").run()).error == expected_error


async def test_hasys_check_reports_failed_hasys_processes() -> None:
    assert (await StoreAndGuardCheck(mpb.HasysMonitor(), FakeAgentState()).run()).error == english(
        "check.guard_unresponsive"
    )
    store = mpb.HasysMonitor(processes=[mpb.HasysMonitor.Store])
    assert (await StoreAndGuardCheck(store, FakeAgentState()).run()).ok


# ---------------------------------------------------------------- error messages


def test_errors_are_combined_for_any_and_all() -> None:
    assert combine_errors(mpb.Any, {"a": "bad", "b": ""}).ok
    assert combine_errors(mpb.Any, {"a": "bad", "b": "worse"}).error == "bad; worse"
    assert combine_errors(mpb.All, {"a": "bad", "b": ""}).error == "bad"


@pytest.mark.parametrize("status", [0, 1])
async def test_script_result_has_no_password_from_the_output(status: int) -> None:
    script = f"echo cannot connect to postgresql://app:$SECRET@db/shop; exit {status}"
    spec = mpb.ScriptMonitor(command=["sh", "-c", script], maximum=1)
    result = await ScriptCheck(spec, SubprocessRunner(), {"SECRET": "Kq7"}).run()
    assert result.detail == "cannot connect to postgresql://(hidden)@db/shop"
