"""Test a pair whose Active loses a disk while it has a volume. DRBD is a fake, and both replicas are one image."""

import json
import sys
import time

import pytest

from hasys.lab.cluster import address_manifest, application_manifest, group_manifest
from hasys.lab.instruments import Instrument
from hasys.lab.shell import until
from hasys.model.drbd_fencing import handler_line
from tests import ROOT
from tests.support.lab import journal
from tests.support.lab.arbiter_disk import ArbiterDisk
from tests.support.lab.disks import TwoKernelDisk
from tests.support.lab.environment import lab_or_skip
from tests.support.lab.fake_drbd import FakeDrbd
from tests.support.lab.faults import disks, processes
from tests.support.lab.instrumented import Cluster
from tests.support.messages import english

pytestmark = [pytest.mark.lab, pytest.mark.deep, pytest.mark.timeout(400)]

GROUP, ADDRESS, WAIT_SECONDS = "shop", "10.77.0.101", 60.0
USE_FAKE_DRBD = """
import os, pathlib
from hasys.linux import drbd
from tests.support.lab.fake_drbd import FakeDrbdPaths
directory = pathlib.Path(__file__).with_name(os.uname().nodename)
drbd.DrbdPaths = lambda: FakeDrbdPaths(directory / "proc", directory / "block", f"{directory}/")
"""


def start_service(cluster: Cluster) -> tuple[FakeDrbd, FakeDrbd, Instrument]:
    """Start the pair and a journal on a volume. Return the DRBD of each node, and the client."""
    lab = cluster.lab
    fakes, mount_point = lab.record.data / "drbd", lab.record.data / "volume"
    for directory in (fakes, mount_point):
        directory.mkdir()
    (fakes / "sitecustomize.py").write_text(USE_FAKE_DRBD)
    cluster.start(prefix=("env", f"PYTHONPATH={fakes}:{ROOT}"))
    disk = TwoKernelDisk(lab.record.data / "disk.img", [cluster.machine(name) for name in cluster.nodes])
    lab.on_close(disk.close)
    first, second = (FakeDrbd(fakes / name, device=disk.device) for name in cluster.nodes)
    for fake in (first, second):
        fake.set(fencing=True, handler=handler_line(0))
    cluster.wait_ready(2 * WAIT_SECONDS)
    spec = {"drbdResource": "r0", "device": disk.device, "mountPoint": str(mount_point)}
    command = [sys.executable, "-ISc", journal.SERVER_SCRIPT, f"{mount_point}/journal", ADDRESS]
    cluster.apply(
        group_manifest(GROUP)
        + f"---\napiVersion: hasys/v1\nkind: ReplicatedVolume\nmetadata: {{name: data, group: {GROUP}}}\n"
        + f"spec: {json.dumps(spec)}\n"
        + address_manifest(f"{ADDRESS}/24", name="shop-ip", group=GROUP)
        + application_manifest(command, name="shop-app", group=GROUP, extra={"after": ["data", "shop-ip"]})
    )
    client = Instrument(lab.client, journal.__name__, [ADDRESS])
    lab.on_close(client.close)
    return first, second, client


def wait_in_sync(cluster: Cluster, policy: str, standby: str) -> None:
    def find_partner() -> str:
        status = json.loads(cluster.hasys("config", "get", "group", GROUP, "-o", "json"))["status"]
        return str(status.get("copies", {}).get("data", {}).get("partner", ""))

    until(lambda: find_partner() == standby, WAIT_SECONDS, f"{standby} to be in sync")
    cluster.settle(GROUP, redundant=policy != "safe", timeout=WAIT_SECONDS)


@pytest.mark.parametrize("policy", ["safe", "arbiter"])
def test_dead_backing_disk_moves_the_group_and_a_dead_system_disk_is_named_and_recovered(policy: str) -> None:
    with lab_or_skip() as lab:
        arbiter = ArbiterDisk(lab.record.data / "arbiter.img")
        lab.on_close(arbiter.close)
        options = ("--arbiter", arbiter.device["n1"]) if policy == "arbiter" else ()
        cluster = Cluster(lab, witness=None, profile="default", options=("--policy", policy, *options))
        arbiter.configure_nodes(cluster)
        first, second, client = start_service(cluster)
        wait_in_sync(cluster, policy, "n2")

        second.set(peer_disk="Diskless")
        first.set(disk="Diskless")
        cluster.wait_running(GROUP, "n2", WAIT_SECONDS)
        client.wait_answer(WAIT_SECONDS, time.monotonic())
        assert (first.role, second.role) == ("Secondary", "Primary")
        first.set(disk="UpToDate", peer_role="Primary")
        second.set(peer_disk="UpToDate")
        wait_in_sync(cluster, policy, "n1")

        broken, cause = cluster.machine("n2"), english("node_condition.disk_failed")
        with disks.failing(lab, broken, disks.SYSTEM), processes.failing(broken, "agent"):
            with processes.failing(broken, "store"):
                until(lambda: cause in cluster.on_node("n1", "status", "-o", "json").stdout, WAIT_SECONDS, "the cause")
                refusal = cluster.on_node("n1", "recover", GROUP, "--yes")
                assert refusal.returncode, refusal.stdout
                assert first.role == "Secondary"
            lab.power_off("n2")
        first.set(state=first.searching, peer_role="Unknown", peer_disk="DUnknown")
        cluster.machine("n1").run(*cluster.command("recover", "--yes"), timeout=WAIT_SECONDS)
        client.wait_answer(WAIT_SECONDS, time.monotonic())
        assert first.role == "Primary"
