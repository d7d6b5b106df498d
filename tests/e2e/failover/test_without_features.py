"""Test an installation from which hasys/features and hasys/manager were deleted."""

from pathlib import Path

import pytest

from hasys.lab.cluster import CommandFailed
from hasys.lab.shell import until
from tests import ROOT
from tests.support.lab import replicated_directory
from tests.support.lab.instrumented import Cluster, Lab
from tests.support.messages import has_message

pytestmark = [pytest.mark.lab, pytest.mark.timeout(240)]


def install_base(directory: Path) -> tuple[str, ...]:
    """Return the prefix for a command that runs from a package without the features."""
    (directory / "hasys").mkdir(parents=True)
    for entry in (ROOT / "hasys").iterdir():
        if entry.name not in ("features", "manager", "__pycache__"):
            (directory / "hasys" / entry.name).symlink_to(entry)
    return "env", "--chdir=/", f"PYTHONPATH={directory}"


def test_cluster_starts_fails_over_shows_its_status_and_recovers(lab: Lab) -> None:
    base, cluster = install_base(lab.record.data / "base"), Cluster(lab)

    def run(node: str, *argv: str, feed: str | None = None) -> str:
        return cluster.machine(node).run(*base, *cluster.command(*argv), feed=feed, timeout=120)

    cluster.start(prefix=base)
    replicated_directory.mount_node_disks(cluster)
    cluster.wait_ready()
    lab.sync_disks()
    run("n1", "apply", "-f", "-", feed=replicated_directory.manifest(exclude=["local"]))
    workload = replicated_directory.DirectoryWorkload(cluster, lab.record.data / "answered")
    active = workload.wait_in_sync()
    (standby,) = set(cluster.nodes) - {active}
    workload.start_client()

    def wait_for_writes() -> None:
        count = len(workload.acknowledged())
        until(lambda: len(workload.acknowledged()) > count + 1, 30, "the client to write")

    wait_for_writes()
    with pytest.raises(CommandFailed) as refusal:  # This client has every feature, so the answer is the agent's.
        cluster.hasys("doctor", "drill", "shop")
    assert has_message(str(refusal.value), "features.missing", name="drills")
    assert has_message(run(active, "help", "--all"), "help_summary.protect")

    lab.power_off(active)
    cluster.wait_running("shop", standby)
    wait_for_writes()
    status = run(standby, "status")
    assert any("shop" in line and standby in line for line in status.splitlines()), status

    lab.power_off("w")
    until(lambda: not cluster.machine(standby).processes(replicated_directory.SERVER_SCRIPT), 30, "the lease to end")
    output = run(standby, "recover", "--yes", "--config", str(cluster.folder / standby / "node.yaml"))
    assert has_message(output, "recover.nodes_off", names=f"{active}, w")
    wait_for_writes()
    assert not workload.missing(standby)
