"""Arguments of ``hasys protect`` keep the meaning that they had for scripts in version 0.3.0."""

from importlib import import_module
from pathlib import Path
from unittest.mock import Mock

import pytest
from click.testing import CliRunner

from hasys.model.unit_status import UnitStatus

command = import_module("hasys.features.protect.commands.protect")


@pytest.fixture
def inspect(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> Mock:
    """End the command where it would inspect the machine."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr("os.geteuid", lambda: 0)
    monkeypatch.setattr("hasys.features.protect.steps.services.generated.offers.resolve", lambda _: [])
    monkeypatch.setattr(command, "show_unit", lambda _: UnitStatus({"ActiveState": "active"}))
    monkeypatch.setattr(command, "_inspect", mock := Mock(side_effect=SystemExit(0)))
    return mock


def test_skipped_directory_may_have_the_name_of_a_unit(inspect: Mock, tmp_path: Path) -> None:
    (tmp_path / "nginx").mkdir()
    assert CliRunner().invoke(command.protect, "nginx --skip nginx --dry-run").exit_code == 0
    assert [str(tmp_path.resolve() / "nginx")] in inspect.call_args.args
    assert CliRunner().invoke(command.protect, "nginx mariadb --skip nginx --dry-run").exit_code == 2


@pytest.mark.parametrize(("options", "expected"), [("", True), ("--skip report", False)])
def test_file_of_a_job_rules_out_the_module(
    inspect: Mock, monkeypatch: pytest.MonkeyPatch, tmp_path: Path, options: str, expected: bool
) -> None:
    (tmp_path / "report").touch()
    monkeypatch.setattr("hasys.model.scheduled_jobs.is_job_name", lambda name: name.endswith("/report"))
    assert CliRunner().invoke(command.protect, f"nginx {options} --dry-run").exit_code == 0
    assert inspect.call_args.kwargs["allows_module"] is expected
