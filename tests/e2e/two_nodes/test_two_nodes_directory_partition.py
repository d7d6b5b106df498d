"""Test a replicated directory on two nodes that may each continue without the other.

Either an arbiter disk decides which node continues, or both nodes write.
"""

from pathlib import Path

import pytest

from hasys.lab.machine import Machine
from hasys.lab.shell import LabError, until
from tests.proofs import proves
from tests.support.lab.arbiter_disk import shared_disk
from tests.support.lab.environment import pause
from tests.support.lab.replicated_directory import DirectoryWorkload, directory_workload

pytestmark = [pytest.mark.lab, pytest.mark.deep, pytest.mark.timeout(400)]

TAKEOVER_SECONDS = 20.0
"""The time within which the other node serves: ten TTLs of 0.5 s, the start of the group and the client's timeout."""


def wait_for_writes(stage: DirectoryWorkload, timeout: float = 15) -> None:
    before = len(stage.acknowledged())
    until(lambda: len(stage.acknowledged()) > before + 100, timeout, "the client to continue")


def quarantined_files(stage: DirectoryWorkload, node: str, name: str) -> list[Path]:
    """Return the files with this name in the node's quarantine."""
    return [*stage.replica_path(node).glob(f".hasys/kept-*/{name}")]


def _is_writable(machine: Machine) -> bool:
    try:
        machine.run("touch", "/srv/new")
    except LabError:
        return False
    return True


@proves("D2", "arbiter-2", "arbiter-10")
def test_d2_arbiter_gives_group_only_to_replica_with_all_data(tmp_path: Path) -> None:
    with (
        shared_disk(tmp_path / "image") as disk,
        directory_workload("arbiter", "--arbiter", disk.device["n1"], before_start=disk.configure_nodes) as stage,
    ):
        lab = stage.cluster.lab
        assert stage.wait_in_sync() == "n1"
        lab.power_off("n1")
        wait_for_writes(stage, TAKEOVER_SECONDS)
        assert not stage.missing("n2")
        lab.power_on("n1")
        assert stage.wait_in_sync(60) == "n2"
        until(lambda: not stage.missing("n1"), 10, "n1 to have everything")
        assert not quarantined_files(stage, "n1", "*"), "nothing was confirmed there alone"
        lab.partition(["n1"], ["n2"])
        wait_for_writes(stage)
        lab.power_off("n2")
        before = len(stage.acknowledged())
        pause(TAKEOVER_SECONDS)
        assert len(stage.acknowledged()) == before, "n1 lacks what was written since the cut"
        lab.heal()
        lab.power_on("n2")
        wait_for_writes(stage, 60)
        stage.wait_in_sync(60)
        until(lambda: not stage.missing("n1") | stage.missing("n2"), 10, "both to have everything")


def test_unplugged_active_yields_although_it_holds_the_lock_and_keeps_writing(tmp_path: Path) -> None:
    with (
        shared_disk(tmp_path / "image") as disk,
        directory_workload("arbiter", "--arbiter", disk.device["n1"], before_start=disk.configure_nodes) as stage,
    ):
        assert stage.wait_in_sync() == "n1"
        first = stage.machine("n1")
        first.spawn("sh", "-c", "for i in $(seq 600); do date > /srv/log && sync /srv/log || break; sleep 0.1; done")
        wait_for_writes(stage)
        first.cable(plugged=False)
        wait_for_writes(stage, TAKEOVER_SECONDS)
        assert not stage.missing("n2")
        first.cable(plugged=True)
        assert stage.wait_in_sync(60) == "n2"
        until(lambda: not stage.missing("n1"), 10, "n1 to have everything")


@proves("D2", "alone-1")
@pytest.mark.usefixtures("two_may_run")
def test_d2_both_write_while_link_is_cut_and_loser_files_are_quarantined() -> None:
    with directory_workload("alone-allowed", bothMayWrite=True) as stage:
        lab, n1, n2 = stage.cluster.lab, stage.machine("n1"), stage.machine("n2")
        n1.run("sh", "-c", "mkdir /srv/orders; echo both > /srv/orders/invoice")
        assert stage.wait_in_sync() == "n1"
        lab.partition(["n1"], ["n2"])
        until(lambda: _is_writable(n2), TAKEOVER_SECONDS, "n2 to serve too")
        for node in (n1, n2):
            node.run("sh", "-c", f"echo {node.name} > /srv/orders/invoice; echo {node.name} > /srv/of-{node.name}")
        lab.heal()
        stage.cluster.wait_running("shop", active="n1", timeout=30)
        assert stage.wait_in_sync(60) == "n1"
        for node in ("n1", "n2"):
            assert (stage.replica_path(node) / "orders/invoice").read_text() == "n1\n"
            assert not (stage.replica_path(node) / "of-n2").exists()
        (invoice,) = quarantined_files(stage, "n2", "orders/invoice")
        assert invoice.read_text() == "n2\n"
        assert quarantined_files(stage, "n2", "of-n2")
        assert n2.run("cat", f"/srv/.hasys/{invoice.parts[-3]}/orders/invoice") == "n2\n"
        quarantine_dir = f"/srv/.hasys/{invoice.parts[-3]}"
        until(lambda: quarantine_dir in stage.cluster.hasys("events"), 10, "an event to say where")
        group = stage.cluster.group("shop")
        assert (group["redundant"], [writes["node"] for writes in group["divergedWrites"]]) == (False, ["n2"])
        stage.cluster.hasys("data", "quarantine", "resolve", "shop", "--keep", "current", "--yes")
        stage.cluster.wait(lambda status: status["groups"][0]["redundant"], 30, "redundancy")
        assert invoice.exists()
        wait_for_writes(stage)
