"""One round of the chaos test: inject the scheduled faults, wait, check, repair, and check again."""

import sys
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

from hasys.lab.cluster import address_manifest, application_manifest, group_manifest
from hasys.lab.shell import until
from tests.e2e.randomized.storm import app, checks
from tests.e2e.randomized.storm.fault_state import FaultState
from tests.e2e.randomized.storm.injector import NOTES_GROUP, FaultInjector
from tests.e2e.randomized.storm.schedule import SETTLE_SECONDS, ScheduledFault
from tests.support.lab import replicated_directory
from tests.support.lab.disks import TwoKernelDisk
from tests.support.lab.environment import GROUP, PORT, VIP, VIP6, FailoverEnv
from tests.support.lab.instrumented import Cluster, Lab, disk_manifest

RECOVERY_TIMEOUT_SECONDS = 45.0
"""The time after the repair within which every group must run and have a Standby (L4)."""
SHOP_ADDRESS = "10.77.0.105"
DISK_GROUP = "files"
"""The name of the group that has a shared disk."""
SLOW_UNMOUNT = {"unmountTimeout": "20s"}
"""A timeout that is longer than a round. A node that was frozen can then release its disk instead of self-fencing."""

Log = Callable[[str], None]


@contextmanager
def chaos_env(profile: str = "default") -> Iterator[tuple[FailoverEnv, Path]]:
    """Yield a running environment and the directory of the heartbeat files.

    One group has two addresses and an application that records heartbeats, one has a shared disk, and one has a
    replicated directory to which a client writes.
    """
    with Lab() as lab:
        heartbeat_dir = lab.record.data / "marks"
        heartbeat_dir.mkdir()
        cluster = Cluster(lab, profile=profile)
        cluster.start()
        replicated_directory.mount_node_disks(cluster)
        cluster.wait_ready()
        disk = TwoKernelDisk(lab.record.data / "disk.img", [cluster.machine(n) for n in cluster.nodes])
        lab.on_close(disk.close)
        command = (sys.executable, str(Path(app.__file__)), str(heartbeat_dir))
        cluster.apply(
            group_manifest(GROUP)
            + address_manifest(f"{VIP}/24")
            + address_manifest(f"{VIP6}/64", name="web-ip6")
            + application_manifest(command, extra={"restart": {"retries": 5, "startTime": "200ms", "backoff": "200ms"}})
            + group_manifest(NOTES_GROUP)
            + group_manifest(DISK_GROUP)
            + disk_manifest(disk.device, str(lab.record.data / DISK_GROUP), group=DISK_GROUP, extra=SLOW_UNMOUNT)
            + replicated_directory.manifest(SHOP_ADDRESS, exclude=["local"])
        )
        cluster.wait_running(DISK_GROUP)
        cluster.wait_running(GROUP)
        shop_workload(cluster).wait_in_sync()
        shop_workload(cluster).start_client(SHOP_ADDRESS)
        env = FailoverEnv(cluster, lab.watch([VIP, VIP6], cluster.nodes), lab.probe(VIP), lab.http_probe(VIP, PORT))
        env.wait_holder(cluster.wait_redundant(GROUP))
        env.probe.wait_answer(10)
        yield env, heartbeat_dir


def shop_workload(cluster: Cluster) -> replicated_directory.DirectoryWorkload:
    """Return the workload of the group that has the replicated directory."""
    return replicated_directory.DirectoryWorkload(cluster, cluster.lab.record.data / "answered")


def run_round(env: FailoverEnv, heartbeat_dir: Path, faults: list[ScheduledFault], log: Log) -> float:
    """Run one round, and return the longest outage that the client saw, in seconds.

    Raises :class:`tests.e2e.randomized.storm.checks.Violation`, or :class:`TimeoutError` if the repaired cluster does
    not recover (L4).
    """
    since = time.monotonic()
    injector = FaultInjector(env, FaultState(env.cluster.members, env.cluster.nodes))
    try:
        for fault in faults:
            _sleep(fault.delay)
            log(f"  {time.monotonic() - since:6.2f} s  {injector.inject(fault)}")
        _sleep(SETTLE_SECONDS)
        checks.check_single_holder(env, heartbeat_dir, since, guarded=not injector.state.unguarded)
        if injector.state.must_serve() and not checks.is_served(env, since):
            raise checks.Violation(
                f"L1: not served {SETTLE_SECONDS:g} s after the last fault: {checks.check_status(env)}"
            )
        if not checks.is_served(env, since):
            log(f"          not served, as may be; status: {checks.check_status(env)}")
    finally:
        injector.repair()
    active = env.cluster.wait_redundant(GROUP, RECOVERY_TIMEOUT_SECONDS)
    env.wait_holder(active)
    env.probe.wait_answer(10)
    checks.check_single_holder(env, heartbeat_dir, since, guarded=not injector.state.unguarded)
    checks.check_store_writes(env, injector.acknowledged)
    checks.check_replicas(shop_workload(env.cluster), RECOVERY_TIMEOUT_SECONDS)
    for group in (NOTES_GROUP, DISK_GROUP):
        env.cluster.wait_running(group, timeout=RECOVERY_TIMEOUT_SECONDS)
    for name in injector.acknowledged:
        env.cluster.hasys("config", "delete", "delay", name, "-g", NOTES_GROUP)
    return env.probe.outage(since).longest


def _sleep(seconds: float) -> None:
    end = time.monotonic() + seconds
    until(lambda: time.monotonic() >= end, seconds + 5, "time to pass")
