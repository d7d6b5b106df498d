"""Test a directory that is replicated to a remote site (A25).

When the primary site loses power, the actual data loss must match the reported loss.
"""

import json
import re
import subprocess
from datetime import UTC, datetime

import pytest

from hasys.lab.cluster import group_of, runs
from hasys.lab.shell import until
from tests.e2e.sites.data_loss import data_loss_pattern
from tests.proofs import proves
from tests.support.lab.instrumented import Lab
from tests.support.lab.remote_site import PRIMARY_SITE_MEMBERS, start_shop, start_two_sites
from tests.support.lab.replicated_directory import PATH, DirectoryWorkload
from tests.support.messages import has_message

pytestmark = [pytest.mark.lab, pytest.mark.deep, pytest.mark.timeout(420), proves("A25")]


def start_replicated_group(lab: Lab) -> DirectoryWorkload:
    """Start the group on n1, and wait until dr1 has a consistent replica of its directory."""
    return start_shop(start_two_sites(lab))


def test_a25_remote_replica_takes_over_with_reported_data_loss(lab: Lab) -> None:
    stage = start_replicated_group(lab)
    cluster = stage.cluster
    stage.start_client()
    assert stage.replica_states() == {"n1": "Writing", "n2": "InStep", "dr1": "Following"}
    until(lambda: (stage.replica_path("dr1") / "journal").exists(), 60, "another round")
    for name in reversed(PRIMARY_SITE_MEMBERS):  # The Active goes last, so that no other node takes over in between.
        lab.power_off(name)
    config = str(cluster.folder / "dr1" / "node.yaml")
    result = cluster.on_node("dr1", "cluster", "site", "recover", "--config", config, "--yes", "--others-are-off")
    assert result.returncode == 0, result.stderr
    loss_match = re.search(data_loss_pattern("shop", "n1"), result.stderr)
    assert loss_match, result.stderr
    assert (datetime.now(UTC) - datetime.fromisoformat(f"{loss_match[1]}+00:00")).total_seconds() < 120
    cluster.wait(lambda status: runs(status, "shop", "dr1"), 60, "the group to run at dr1")
    journal_entries = [int(line) for line in (stage.replica_path("dr1") / "journal").read_text().split()]
    assert journal_entries == list(range(1, len(journal_entries) + 1)), "the journal has a gap: n1 never had this state"


@pytest.mark.usefixtures("two_may_run")
def test_a25_site_recovered_by_mistake_yields_and_resumes_replication(lab: Lab) -> None:
    stage = start_replicated_group(lab)
    cluster = stage.cluster
    lab.partition(PRIMARY_SITE_MEMBERS, ("dr1",))
    config = str(cluster.folder / "dr1" / "node.yaml")
    result = cluster.on_node("dr1", "cluster", "site", "recover", "--config", config, "--yes", "--others-are-off")
    assert result.returncode == 0, result.stderr
    write_command = ("sh", "-c", f"echo only there >{PATH}/mistake")
    until(
        lambda: not subprocess.run(cluster.machine("dr1").command(*write_command), check=False).returncode,
        60,
        "dr1 to write",
    )
    lab.heal()
    cluster.wait(lambda status: status["cluster"]["rival"], 30, "the sites to meet")
    log_file = cluster.machine("n2").root / "run/hasys/demo-n2/output/.copies.shop/directories.log"
    until(
        lambda: (
            log_file.exists() and has_message(log_file.read_text(), "directory_worker.peer_not_allowed", node="dr1")
        ),
        60,
        "n2 to refuse the rival",
    )
    cluster.hasys("cluster", "site", "yield", "busan", "--yes", timeout=240)
    assert [backup for node in ("n1", "n2") for backup in stage.replica_path(node).rglob("kept-*")] == []
    stage.start_client()
    until(lambda: stage.replica_states().get("dr1") == "Following", 120, "the copy at dr1 to follow")
    copies = sorted(stage.replica_path("dr1").rglob("mistake"))
    # One is in the whole copy, which can be put back, and one among the files that the resync has replaced.
    assert [file.read_text() for file in copies] == ["only there\n"] * 2
    assert not group_of(cluster.status(), "shop").get("divergedWrites"), "the yield was the user's choice"
    assert not (stage.replica_path("dr1") / "mistake").exists(), "it was set aside"
    cluster.hasys("switchover", "shop", "--to", "dr1", timeout=90)
    assert stage.missing("dr1") == set()


def test_a25_drill_at_remote_site_starts_from_last_consistent_state(lab: Lab) -> None:
    stage = start_replicated_group(lab)
    stage.start_client()
    report = json.loads(stage.cluster.hasys("doctor", "drill", "shop", "--node", "dr1", "-o", "json", timeout=180))
    assert report["proven"], report
    assert 0 < report["dataAge"] < 120
    assert {step["outcome"] for step in report["steps"]} == {"Ok"}
    assert stage.replica_states()["dr1"] == "Following"


def test_a25_switchover_to_remote_site_loses_no_data(lab: Lab) -> None:
    stage = start_replicated_group(lab)
    stage.start_client()
    stage.cluster.hasys("switchover", "shop", "--to", "dr1", timeout=90)
    stage.cluster.wait(lambda status: runs(status, "shop", "dr1"), 60, "the group to run at dr1")
    assert stage.missing("dr1") == set()


def test_a25_site_switchover_and_switchback_keep_directory_data(lab: Lab) -> None:
    stage = start_replicated_group(lab)
    stage.start_client()
    stage.cluster.hasys("cluster", "site", "move", "busan", "--yes", timeout=240)
    assert runs(stage.cluster.status(), "shop", "dr1")
    assert stage.missing("dr1") == set()
    until(lambda: stage.replica_states().get("n1") == "Following", 90, "the first site to follow")
    stage.cluster.hasys("cluster", "site", "move", "n1", "--yes", timeout=240)
    assert runs(stage.cluster.status(), "shop", "n1")
    assert stage.missing("n1") == set()
