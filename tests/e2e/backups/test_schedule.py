"""Test the agent's backups of a busy group, from a mass change to the loss of a node."""

import os
from pathlib import Path

import pytest

from hasys.lab.cluster import CommandFailed
from hasys.lab.shell import until
from tests.support.backups.lab import backed_up_workload
from tests.support.backups.repositories import plain_restic
from tests.support.lab.replicated_directory import PATH, manifest

pytestmark = pytest.mark.lab
FILL = f"for n in $(seq 30); do head -c 99 /dev/urandom > {PATH}/page$n; done"


@pytest.mark.timeout(280)  # Backups have a low priority, so a busy machine slows them down greatly.
def test_backups_raise_alerts_and_continue_on_a_lone_survivor(tmp_path: Path) -> None:
    with backed_up_workload("alone-allowed") as (workload, backups):
        cluster, active = workload.cluster, workload.wait_in_sync()
        [standby] = set(cluster.nodes) - {active}
        cluster.apply(manifest(exclude=["local"], bothMayWrite=True))  # It predates the backups.
        workload.machine(active).run("sh", "-c", FILL)
        (workload.replica_path(standby) / "local/pid").touch()
        intact = backups.take(standby)
        workload.machine(active).run("sh", "-c", FILL)

        away = backups.path.rename(backups.path.with_name("away"))
        with pytest.raises(CommandFailed):
            backups.take(standby)
        away.rename(backups.path)
        damaged = backups.take(active)
        assert (damaged.mass_changes, damaged.last_intact) == ((PATH,), intact.id)
        reasons = ("GroupBackupFailed", "MassChangeDetected")
        until(lambda: all(map(cluster.hasys("events").count, reasons)), 20, "the alerts")

        backups.configure(every="10s")
        cluster.wait_redundant("shop")
        workload.machine(active).power_off()
        before, seen = len(workload.acknowledged()), {intact.id, damaged.id}
        until(lambda: len(workload.acknowledged()) > before + 1, 30, "the survivor to serve")
        acknowledged = workload.acknowledged()

        def has_survivors_writes() -> bool:
            if not (new := {name for name in os.listdir(backups.path / "snapshots") if name.isalnum()} - seen):
                return False
            seen.update(new)
            plain_restic(backups.path, "restore", "latest", "--no-lock", "--include", PATH, "--target", tmp_path)
            return acknowledged <= set(map(int, (tmp_path / "srv/journal").read_text().split()))

        until(has_survivors_writes, 150, "a backup without a leader")
        assert not [*tmp_path.glob("srv/.hasys"), *tmp_path.glob("srv/local/*")]
        assert intact.exclusions(PATH) == ["local"]
        last = backups.snapshots()[-1]
        assert (last.node, last.mass_changes) == (standby, ())
