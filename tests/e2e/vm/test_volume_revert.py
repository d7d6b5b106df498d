"""D1: the Active of a DRBD volume returns from a snapshot of its disks. Run with ``make vm-test``."""

import shutil
from pathlib import Path

import pytest

from hasys.lab.shell import until
from tests.e2e.vm.double_failure import cluster_with_volume, wait_for_mount, wait_for_redundancy
from tests.e2e.vm.drbd_cluster import DrbdClusterEnv, status_json
from tests.e2e.vm.guests import NODES, SLOW_TIMEOUT
from tests.proofs import proves
from tests.support.messages import has_message

pytestmark = [
    pytest.mark.long,
    pytest.mark.timeout(1500),
    pytest.mark.filterwarnings("ignore::ResourceWarning", "ignore::pytest.PytestUnraisableExceptionWarning"),
    proves("D1"),
]


def read_pulse(env: DrbdClusterEnv, name: str) -> int:
    return int(env.sh(name, """grep -rhoE --include='volume-*.json' '"pulse": ?[0-9]+' /state | tr -dc 0-9""") or 0)


def test_d1_reverted_active_neither_serves_nor_overwrites_the_standby(tmp_path: Path) -> None:
    with cluster_with_volume(tmp_path) as env:
        active, standby = wait_for_redundancy(env)
        env.hasys("maintenance", "on", "shop", "--failover-only")  # The Active boots before a failover.
        until(lambda: read_pulse(env, active), SLOW_TIMEOUT, "the first pulse", every=1.0)
        env.sh(active, "echo old >/srv/shop/said; sync")
        disks = [tmp_path / f"{active}{suffix}.img" for suffix in ("", "-data")]
        for disk in disks:
            shutil.copyfile(disk, disk.with_suffix(".snapshot"))
        pulse = read_pulse(env, active)
        env.sh(active, "echo new >/srv/shop/said; sync")
        until(lambda: read_pulse(env, active) > pulse + 1, SLOW_TIMEOUT, "a later pulse", every=1.0)
        env.guests[active].power_cut()
        until(lambda: "connection:StandAlone" in env.drbd_states(standby), SLOW_TIMEOUT, "the disconnection", every=1.0)
        for disk in disks:
            shutil.copyfile(disk.with_suffix(".snapshot"), disk)
        env.power_on(active)
        until(lambda: "connection:StandAlone" in env.drbd_states(active), SLOW_TIMEOUT, "the comparison", every=1.0)
        env.hasys("maintenance", "off", "shop", "--failover-only")
        wait_for_mount(env, standby)
        assert env.sh(standby, "cat /srv/shop/said") == "new"
        until(
            lambda: has_message(status_json(env), "replicated_volume.reverted", node=active), SLOW_TIMEOUT, "the status"
        )

        env.hasys(
            "data", "volume", "resolve", "data", "--victim", active, "--save-to", "/run/aside", timeout=SLOW_TIMEOUT
        )
        wait_for_redundancy(env)
        env.hasys("switchover", "shop", "--to", active, timeout=SLOW_TIMEOUT)
        assert env.sh(active, "cat /srv/shop/said") == "new"


def test_d1_crashes_without_a_revert_end_with_connected_replicas(tmp_path: Path) -> None:
    with cluster_with_volume(tmp_path) as env:
        active, standby = wait_for_redundancy(env)
        until(lambda: all(read_pulse(env, name) for name in NODES), SLOW_TIMEOUT, "the first pulses", every=1.0)
        env.sh(active, "echo kept >/srv/shop/said; sync")
        env.guests[active].power_cut()
        wait_for_mount(env, standby)
        assert env.sh(standby, "cat /srv/shop/said") == "kept"
        env.power_on(active)
        assert wait_for_redundancy(env) == (standby, active)

        for name in (active, standby):
            env.guests[name].power_cut()
        env.power_on(*NODES)
        active, standby = wait_for_redundancy(env)
        env.hasys("switchover", "shop", "--to", standby, timeout=SLOW_TIMEOUT)
        assert env.sh(standby, "cat /srv/shop/said") == "kept"
        assert not has_message(status_json(env), "replicated_volume.reverted")
