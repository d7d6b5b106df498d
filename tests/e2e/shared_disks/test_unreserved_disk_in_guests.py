"""Virtual machines fail over a shared disk without reservations only when its last holder is known to be off."""

from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest

from hasys.lab.cluster import disk_manifest, group_manifest, group_of
from hasys.lab.shell import until
from tests.proofs import proves
from tests.support.lab.arbiter_disk import shared_disk
from tests.support.lab.disks import TwoKernelDisk
from tests.support.lab.environment import lab_or_skip, pause
from tests.support.lab.instrumented import Cluster
from tests.support.messages import has_message

pytestmark = [pytest.mark.lab, pytest.mark.deep, pytest.mark.timeout(400), proves("S1b")]

SECONDS = 90
TAKEOVER_SECONDS = 30
"""More than a failover needs after a loss, including the time for an unmount."""
BECOME_GUEST = """
mkdir -p /run/class/dmi/id; echo 'VMware, Inc.' >/run/class/dmi/id/sys_vendor
for name in $(ls /sys/class | grep -vx dmi); do mount --mkdir --bind "/sys/class/$name" "/run/class/$name"; done
mount --rbind /run/class /sys/class
"""


@pytest.fixture(params=["witness", "arbiter"])
def guests(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[tuple[Cluster, TwoKernelDisk]]:
    with ExitStack() as stack:
        lab = stack.enter_context(lab_or_skip())
        if request.param == "witness":
            cluster = Cluster(lab)
        else:
            arbiter = stack.enter_context(shared_disk(tmp_path / "arbiter"))
            cluster = Cluster(lab, witness=None, options=("--policy", "arbiter", "--arbiter", arbiter.device["n1"]))
            arbiter.configure_nodes(cluster)
        cluster.start()
        cluster.wait_ready()
        machines = [cluster.machine(node) for node in cluster.nodes]
        disk = TwoKernelDisk(lab.record.data / "disk.img", machines)
        lab.on_close(disk.close)
        for machine in machines:
            machine.run("sh", "-ec", BECOME_GUEST)
        cluster.apply(group_manifest() + disk_manifest(disk.device, str(lab.record.data / "mount")))
        yield cluster, disk


def wait_for_advice(cluster: Cluster) -> None:
    until(lambda: has_message(str(cluster.group("web")), "placement.hazard_acceptance"), SECONDS, "the advice")
    assert not cluster.group("web")["redundant"]


def test_standby_mounts_only_after_a_confirmation(guests: tuple[Cluster, TwoKernelDisk]) -> None:
    cluster, disk = guests
    assert cluster.wait_running("web", timeout=SECONDS) == "n1"
    wait_for_advice(cluster)
    cluster.hasys("config", "set", "shareddisk/data", "-g", "web", "reservation=Disabled", timeout=SECONDS)
    cluster.wait_redundant("web", SECONDS)
    cluster.hasys("config", "set", "shareddisk/data", "-g", "web", "reservation=Auto", timeout=SECONDS)
    cluster.hasys("switchover", "web", timeout=SECONDS)
    cluster.wait_running("web", "n2", SECONDS)
    wait_for_advice(cluster)

    cluster.lab.power_off("n2")
    if cluster.witness:
        cluster.wait(lambda status: group_of(status, "web")["phase"] == "Blocked", SECONDS, "the group to wait")
    pause(TAKEOVER_SECONDS)
    assert disk.users() == ()
    code = "placement.lost_with_hazard" if cluster.witness else "observation.maybe_paused"
    assert has_message(cluster.on_node("n1", "status", "-o", "json").stdout, code, node="n2")
    cluster.machine("n1").run(*cluster.command("recover", "--yes"), timeout=SECONDS)
    until(lambda: disk.users() == ("n1",), SECONDS, "the mount")

    if cluster.witness:  # A new leader, which has never heard from n2, starts the group again on its last holder.
        cluster.wait_running("web", "n1", SECONDS)
        for name in ("n1", "w"):
            cluster.lab.power_off(name)
        for name in ("n1", "w"):
            cluster.lab.power_on(name)
        until(lambda: disk.users() == ("n1",), SECONDS, "the mount after a cold start")
