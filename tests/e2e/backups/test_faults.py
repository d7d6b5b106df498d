"""Test the backups of a busy group with a share that hangs, on a spare disk, and without a majority."""

import json
from concurrent.futures import ThreadPoolExecutor

import pytest

from hasys.directories.paths import BACKUP_WORKSPACE, SPARE_DISK
from hasys.lab.cluster import CommandFailed
from hasys.lab.shell import until
from tests.support.backups.lab import backed_up_workload
from tests.support.backups.repositories import create_repository, plain_restic
from tests.support.lab.replicated_directory import PATH
from tests.support.messages import has_message, pattern

pytestmark = [pytest.mark.lab, pytest.mark.deep, pytest.mark.timeout(360)]
DEAD_SHARE = """
mkdir -p "$0/nested"; mount -t tmpfs nested "$0/nested"
exec 3<>/dev/fuse
mount -ic -t fuse -o fd=3,rootmode=40000,user_id=0,group_id=0,allow_other dead "$0"
sleep 600 >/dev/null 2>&1 &
"""
"""As on a hard NFS mount without its server, an access waits until its process is killed. Exports can be nested."""


def test_dead_share_disturbs_neither_the_service_nor_another_repository() -> None:
    with backed_up_workload() as (workload, backups), ThreadPoolExecutor() as threads:
        cluster, active = workload.cluster, workload.wait_in_sync()
        [standby] = set(cluster.nodes) - {active}
        for node in cluster.nodes:
            workload.machine(node).run("sh", "-ec", DEAD_SHARE, str(backups.path))
        attempts = [threads.submit(backups.take, node) for node in cluster.nodes]
        until(lambda: all(workload.machine(node).processes("restic") for node in cluster.nodes), 40, "restic to hang")

        cluster.hasys("switchover", "shop", timeout=60)
        assert workload.wait_in_sync() == standby
        for attempt in attempts:
            with pytest.raises(CommandFailed, match=pattern("restic.stalled")):
                attempt.result()
        before = len(workload.acknowledged())

        other = create_repository(backups.path.with_name("other"))
        passphrase = cluster.folder / active / "backup-secrets/shop/passphrase"
        cluster.hasys(
            "data", "backup", "shop", "--repository", str(other), "--passphrase-file", str(passphrase), timeout=150
        )
        assert plain_restic(other, "dump", "latest", f"{PATH}/journal")
        assert len(workload.acknowledged()) > before
        assert not workload.missing(standby)
        assert "GroupBackupFailed" in (events := cluster.hasys("events"))
        assert "FailoverStarted" not in events


def test_lone_survivor_uses_a_spare_disk_and_shows_its_backups_in_the_status() -> None:
    with backed_up_workload("alone-allowed") as (workload, backups):
        cluster, active = workload.cluster, workload.wait_in_sync()
        [standby], machine = set(cluster.nodes) - {active}, workload.machine(active)
        script = 'truncate -s 64M "$0"; mkfs.ext4 -q "$0"; mkdir -p "$1"; mount -o loop "$0" "$1"'
        machine.run("mount", "-t", "tmpfs", "private", "/var/lib")
        machine.run("sh", "-ec", script, str(machine.disk / "spare.img"), SPARE_DISK)
        cluster.wait_redundant("shop")
        workload.machine(standby).power_off()

        def read_backups() -> dict[str, str]:
            status = json.loads(cluster.on_node(active, "status", "-o", "json").stdout)
            return {} if status["cluster"]["quorum"] else status["groups"][0]["backup"]

        until(read_backups, 30, "the loss of the majority")
        machine.run(*cluster.command("data", "backup", "shop"), timeout=120)
        until(lambda: read_backups()["lastBackup"], 30, "the backup in the status")
        assert plain_restic(backups.path, "dump", "latest", f"{PATH}/journal")
        assert not (workload.replica_path(active) / BACKUP_WORKSPACE).exists()

        backups.path.rename(backups.path.with_name("away"))
        assert cluster.on_node(active, "data", "backup", "shop").returncode
        until(lambda: has_message(read_backups()["failure"], "restic.missing"), 30, "the failure in the status")
