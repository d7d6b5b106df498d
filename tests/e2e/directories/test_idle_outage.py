"""Test the start of an idle replicated directory after all servers have lost power."""

import pytest

from hasys.lab.shell import until
from tests.support.lab.environment import lab_or_skip
from tests.support.lab.instrumented import Cluster
from tests.support.lab.replicated_directory import DirectoryWorkload, manifest, mount_node_disks

pytestmark = [pytest.mark.lab, pytest.mark.deep, pytest.mark.timeout(400)]


def test_last_active_starts_without_a_failure_while_the_standby_stays_off() -> None:
    with lab_or_skip() as lab:
        cluster = Cluster(lab, profile="wan")  # The leader waits longest for the Standby under this profile.
        cluster.start()
        mount_node_disks(cluster)
        cluster.wait_ready()
        cluster.apply(manifest(exclude=["local"]))
        workload = DirectoryWorkload(cluster, lab.record.data / "answered")
        active = workload.wait_in_sync(90)
        standby = next(name for name in cluster.nodes if name != active)
        for name in ("w", standby, active):
            lab.power_off(name)
        for name in (active, "w"):
            lab.power_on(name)
        until(lambda: ":7000" in workload.machine(active).run("ss", "-ltn"), 120, "the application to start")
        cluster.wait_running("shop", active, 60)
        events = cluster.hasys("events")
        assert "StartFailed" not in events, events
        assert workload.replica_states()[standby] != "InStep"
