"""Test that ``hasys doctor`` touches no file of a frozen group, whose replicated directories block every access."""

import os
from pathlib import Path
from unittest.mock import MagicMock

import pytest

from hasys.cli.commands import doctor
from hasys.guard.protocol import Plan
from hasys.guard.state_file import PersistentState, StateFile, StoredPlan
from hasys.node.doctor import host_checks
from tests.support.messages import has_message

READERS = ("check_selinux", "check_apparmor", "check_batch_space")


@pytest.mark.parametrize("is_frozen", [False, True])
def test_checks_of_files_are_skipped(monkeypatch: pytest.MonkeyPatch, tmp_path: Path, is_frozen: bool) -> None:
    for name in [name for name in vars(doctor) if name.startswith(("check_", "_check_"))]:
        monkeypatch.setattr(doctor, name, MagicMock())
    for name in ("host_checks", "replication_ports"):
        monkeypatch.setattr(doctor, name, MagicMock())
    check_settings, check_backups = MagicMock(), MagicMock()
    monkeypatch.setattr("hasys.features.protect.checks.check_application_settings", check_settings)
    monkeypatch.setattr("hasys.features.backups.checks.check_backups", check_backups)
    plans = {"db": StoredPlan(Plan("db", 1, 1, ()), permitted=True)}
    StateFile(tmp_path).save(PersistentState(plans, frozen=frozenset(["db"] if is_frozen else [])))
    config = MagicMock(run_dir=tmp_path, etcd=None, replaced_marker=tmp_path / "replaced")
    details = [f.detail for f in doctor._run_node_checks(config) if isinstance(f, host_checks.Finding)]
    assert {check_settings.called, *(getattr(doctor, name).called for name in READERS)} == {not is_frozen}
    assert any(has_message(detail, "cli_doctor.groups_frozen", names="db") for detail in details) == is_frozen
    assert doctor.check_connectivity.called
    assert check_backups.called


def test_search_for_watchdog_holders_examines_only_devices(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    examined, stat = [], Path.stat
    monkeypatch.setattr(Path, "stat", lambda path, **options: examined.append(path) or stat(path, **options))
    with (tmp_path / "data").open("w") as data, Path("/dev/full").open("rb"):
        holders = host_checks._find_watchdog_holders(Path("/dev/full"))
        assert Path(f"/proc/{os.getpid()}/fd/{data.fileno()}") not in examined
    assert any(has_message(holder, "doctor.watchdog_holder", pid=str(os.getpid())) for holder in holders)
