"""Tests for ``hasys data quarantine`` and for the commands that must not remove the quarantine index."""

import json
import shutil
import tarfile

import pytest

from hasys.cli.commands.doctor import _check_quarantine
from hasys.config import CONFIG_VARIABLE
from hasys.config.node_yaml_parser import load
from hasys.config.state.quarantine import Origin, Quarantine
from hasys.node.doctor.host_checks import WARN


@pytest.fixture
def entry(cluster_dir, tmp_path, monkeypatch):
    monkeypatch.setenv(CONFIG_VARIABLE, str(cluster_dir / "n1" / "node.yaml"))
    data = tmp_path / "orders"
    (data / "2026").mkdir(parents=True)
    (data / "2026" / "송장.txt").write_text("invoice")
    (data / "bell\a[red]").write_text("")
    origin = Origin("ReplicatedDirectory", "shop", "files", "/srv/shop", "only this replica had these files")
    return Quarantine(load(cluster_dir / "n1").quarantine_index_dir).move(origin, {"orders": data}, tmp_path / "kept")


def test_list_shows_the_entries_of_the_chosen_node_only(hasys, entry, cluster_dir):
    (listed,) = json.loads(hasys("data", "quarantine", "list", "-o", "json").stdout)
    assert (listed["id"], listed["state"], listed["group"]) == (entry.id, "Complete", "shop")
    assert (listed["location"], listed["bytes"] > 0) == (str(entry.location), True)
    assert "shop/files" in hasys("data", "quarantine", "list").stdout
    assert json.loads(hasys("data", "quarantine", "list", "-o", "json", "--config", cluster_dir / "n2").stdout) == []


def test_inspect_lists_files_and_escapes_control_characters(hasys, entry):
    output = hasys("data", "quarantine", "inspect", entry.id).stdout
    assert ("orders/2026/송장.txt" in output, "bell\\x07[red]" in output, "/srv/shop" in output) == (True, True, True)
    limited = json.loads(hasys("data", "quarantine", "inspect", entry.id, "--limit", 1, "-o", "json").stdout)
    assert ([file["bytes"] for file in limited["files"]], limited["moreFiles"]) == ([7], True)


def test_export_copies_the_data_and_overwrites_nothing(hasys, entry, tmp_path):
    assert hasys("data", "quarantine", "export", entry.id, tmp_path / "out").exit_code == 0
    exported = tmp_path / "out" / "orders" / "2026" / "송장.txt"
    assert exported.read_text() == "invoice"
    exported.write_text("corrected")
    assert hasys("data", "quarantine", "export", entry.id, tmp_path / "out").exit_code == 1
    assert (exported.read_text(), entry.location.exists()) == ("corrected", True)


def test_export_writes_a_private_archive(hasys, entry, tmp_path):
    target = tmp_path / "out.tar.gz"
    assert hasys("data", "quarantine", "export", entry.id, target, "--archive").exit_code == 0
    with tarfile.open(target) as archive:
        assert archive.extractfile(f"{entry.id}/orders/2026/송장.txt").read() == b"invoice"
    assert target.stat().st_mode & 0o077 == 0
    assert hasys("data", "quarantine", "export", entry.id, target, "--archive").exit_code == 1


def test_delete_needs_a_confirmation_and_valid_ids(hasys, entry):
    assert hasys("data", "quarantine", "delete", entry.id, text="n\n").exit_code == 1
    assert hasys("data", "quarantine", "delete", "--yes", entry.id, "../typo").exit_code == 1
    assert entry.location.exists()
    assert hasys("data", "quarantine", "delete", entry.id, text="y\n").exit_code == 0
    assert (entry.location.exists(), json.loads(hasys("data", "quarantine", "list", "-o", "json").stdout)) == (
        False,
        [],
    )


def test_data_that_was_removed_by_hand_is_shown_as_missing(hasys, entry, tmp_path):
    shutil.rmtree(entry.location)
    assert json.loads(hasys("data", "quarantine", "inspect", entry.id, "-o", "json").stdout)["state"] == "Missing"
    assert hasys("data", "quarantine", "export", entry.id, tmp_path / "out").exit_code == 1
    assert hasys("data", "quarantine", "delete", "--yes", entry.id).exit_code == 0


def test_node_with_quarantined_data_cannot_leave(hasys, entry, cluster_dir):
    result = hasys("node", "leave", "--yes", "--config", cluster_dir / "n1")
    assert (result.exit_code, entry.id in result.stderr, (cluster_dir / "n1").exists()) == (1, True, True)


def test_doctor_warns_about_quarantine_entries(entry, cluster_dir):
    assert [finding.state for finding in _check_quarantine(load(cluster_dir / "n1"))] == [WARN]
    assert list(_check_quarantine(load(cluster_dir / "n2"))) == []
