"""D1: the Active of a DRBD volume returns from a snapshot of its disks. Run with ``make vm-test``."""

import shutil
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from hasys.lab.shell import until
from hasys.model.drbd_volume_config import from_resource_file, render_unit
from tests.e2e.vm.double_failure import cluster_with_volume, is_mounted, wait_for_mount, wait_for_redundancy
from tests.e2e.vm.drbd_cluster import PERSIST_DRBD_CONFIG, DrbdClusterEnv, status_json
from tests.e2e.vm.drbd_guests import DrbdEnv
from tests.e2e.vm.guests import NODES, SLOW_TIMEOUT
from tests.proofs import proves
from tests.support.messages import has_message

pytestmark = [
    pytest.mark.long,
    pytest.mark.timeout(1500),
    pytest.mark.filterwarnings("ignore::ResourceWarning", "ignore::pytest.PytestUnraisableExceptionWarning"),
    proves("D1"),
]
UNIT = "/etc/systemd/system/drbd-volume-data.service"
PERSIST_UNITS = "mkdir -p /state/units /etc/systemd/system; mount --bind /state/units /etc/systemd/system"


class UnitEnv(DrbdClusterEnv):
    """Guests that run the volume's unit at boot as it is on their disk, where the agent changes it."""

    def wait_boot(self, name: str) -> float:
        booted_at = DrbdEnv.wait_boot(self, name)
        self.sh(name, f"{PERSIST_DRBD_CONFIG}; {PERSIST_UNITS}")
        for command in self.sh(name, f"sed -n 's/^ExecStart=-\\?//p' {UNIT} 2>/dev/null || true").splitlines():
            self.sh(name, command)
        return booted_at

    def install_units(self, name: str) -> None:
        """Do what ``hasys install`` and ``hasys data volume create`` do under systemd."""
        plan = from_resource_file(self.sh(name, "cat /etc/drbd.d/data.res"))
        assert plan is not None
        wants = "/etc/systemd/system/multi-user.target.wants"
        script = f"cat >{UNIT}.new; mv {UNIT}.new {UNIT}; mkdir {wants}; touch {wants}/hasys-vm-{name}.service; sync"
        self.sh(name, script, stdin=render_unit(plan, plan.replica_on(name)))


@contextmanager
def cluster_with_unit(directory: Path) -> Iterator[DrbdClusterEnv]:
    with cluster_with_volume(directory, UnitEnv) as env:
        assert isinstance(env, UnitEnv)
        for name in NODES:
            env.install_units(name)
        for name in NODES:
            until(lambda name=name: "--dry-run" in env.sh(name, f"cat {UNIT}"), SLOW_TIMEOUT, "the unit", every=1.0)
        yield env


def read_pulse(env: DrbdClusterEnv, name: str) -> int:
    return int(env.sh(name, """grep -rhoE --include='volume-*.json' '"pulse": ?[0-9]+' /state | tr -dc 0-9""") or 0)


def list_disks(directory: Path, name: str) -> list[Path]:
    return [directory / f"{name}{suffix}.img" for suffix in ("", "-data")]


def take_snapshot_between_two_writes(env: DrbdClusterEnv, directory: Path, active: str) -> None:
    until(lambda: read_pulse(env, active), SLOW_TIMEOUT, "the first pulse", every=1.0)
    env.sh(active, "echo old >/srv/shop/said; sync")
    for disk in list_disks(directory, active):
        shutil.copyfile(disk, disk.with_suffix(".snapshot"))
    pulse = read_pulse(env, active)
    env.sh(active, "echo new >/srv/shop/said; sync")
    until(lambda: read_pulse(env, active) > pulse + 1, SLOW_TIMEOUT, "a later pulse", every=1.0)


def revert(directory: Path, name: str) -> None:
    for disk in list_disks(directory, name):
        shutil.copyfile(disk.with_suffix(".snapshot"), disk)


def test_d1_reverted_active_neither_serves_nor_overwrites_the_standby(tmp_path: Path) -> None:
    with cluster_with_unit(tmp_path) as env:
        active, standby = wait_for_redundancy(env)
        env.hasys("maintenance", "on", "shop", "--failover-only")  # The Active boots before a failover.
        take_snapshot_between_two_writes(env, tmp_path, active)
        env.guests[active].power_cut()
        until(lambda: "connection:StandAlone" in env.drbd_states(standby), SLOW_TIMEOUT, "the disconnection", every=1.0)
        revert(tmp_path, active)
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


def test_d1_servers_that_boot_together_keep_the_replica_that_was_not_reverted(tmp_path: Path) -> None:
    with cluster_with_unit(tmp_path) as env:
        active, standby = wait_for_redundancy(env)
        take_snapshot_between_two_writes(env, tmp_path, active)
        for name in (active, standby):
            env.guests[name].power_cut()
        revert(tmp_path, active)
        env.power_on(*NODES)
        wait_for_mount(env, standby)
        assert env.sh(standby, "cat /srv/shop/said") == "new"
        until(
            lambda: has_message(status_json(env), "replicated_volume.reverted", node=active), SLOW_TIMEOUT, "the status"
        )
        env.hasys(
            "data", "volume", "resolve", "data", "--victim", active, "--save-to", "/run/aside", timeout=SLOW_TIMEOUT
        )
        assert wait_for_redundancy(env) == (standby, active)


def test_d1_lone_reverted_server_serves_once_the_loss_is_accepted(tmp_path: Path) -> None:
    with cluster_with_unit(tmp_path) as env:
        active, standby = wait_for_redundancy(env)
        take_snapshot_between_two_writes(env, tmp_path, active)
        for name in (standby, active):
            env.guests[name].power_cut()
        revert(tmp_path, active)
        env.power_on(active)
        until(
            lambda: has_message(status_json(env), "replicated_volume.accept_revert", other=standby),
            SLOW_TIMEOUT,
            "the refusal",
            every=1.0,
        )
        assert not is_mounted(env, active)
        env.hasys("data", "volume", "resolve", "data", "--victim", standby, "--accept-loss", timeout=SLOW_TIMEOUT)
        env.hasys("failover", "shop", "--force", "--accept-loss", "--to", active, "--yes", timeout=SLOW_TIMEOUT)
        wait_for_mount(env, active)
        assert env.sh(active, "cat /srv/shop/said") == "old"

        env.power_on(standby)
        until(lambda: "connection:Connecting" in env.drbd_states(standby), SLOW_TIMEOUT, "the comparison", every=1.0)
        assert "connection:StandAlone" in env.drbd_states(active)
        env.hasys(
            "data", "volume", "resolve", "data", "--victim", standby, "--save-to", "/run/aside", timeout=SLOW_TIMEOUT
        )
        wait_for_redundancy(env)
        env.hasys("switchover", "shop", "--to", standby, timeout=SLOW_TIMEOUT)
        assert env.sh(standby, "cat /srv/shop/said") == "old"


def test_d1_crashes_without_a_revert_end_with_connected_replicas(tmp_path: Path) -> None:
    with cluster_with_unit(tmp_path) as env:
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
