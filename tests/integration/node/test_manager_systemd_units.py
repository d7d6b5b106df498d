"""Tests for starting the systemd services of the web manager and the notifier."""

from __future__ import annotations

import sys
import tempfile
from pathlib import Path

import pytest

from hasys.node.installation.manager_systemd_units import SandboxedService, describe_unreadable_program
from hasys.workflows.progress import ignore_progress
from tests.support.cli.fake_systemctl import FakeSystemctl
from tests.support.messages import has_message


@pytest.mark.parametrize("running", [True, False])
def test_start_restarts_only_a_running_service(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, running: bool) -> None:
    systemctl = FakeSystemctl(tmp_path, monkeypatch)
    monkeypatch.setattr("hasys.node.installation.manager_systemd_units.UNIT_DIR", tmp_path)
    monkeypatch.setattr("hasys.node.installation.manager_systemd_units.list_program_directories", list)
    monkeypatch.setattr("hasys.util.systemd.is_active", lambda unit: running)
    service = SandboxedService("hasys-manager", "manager")
    service.start(service.render_unit(["manager", "run", "--proxy", "192.0.2.15"]), ignore_progress, ignore_progress)
    assert systemctl.calls[0] == "daemon-reload"
    assert systemctl.calls.count("restart hasys-manager.service") == int(running)


@pytest.mark.parametrize(
    ("prefix", "is_mounted"), [("/tmp/my clone/.venv", True), ("/var/tmp/venv", True), ("/tmpfs/venv", False)]
)
def test_service_sees_an_installation_that_its_private_tmp_would_hide(
    monkeypatch: pytest.MonkeyPatch, prefix: str, is_mounted: bool
) -> None:
    monkeypatch.setattr(sys, "prefix", prefix)
    lines = SandboxedService("hasys-manager", "manager").render_unit(["manager", "run"]).splitlines()
    assert (f'BindReadOnlyPaths="{prefix}"' in lines) == is_mounted


@pytest.mark.parametrize(("parent", "is_readable"), [("/tmp", True), ("/dev/shm", False)])
def test_directory_that_the_service_cannot_enter_is_named(parent: str, is_readable: bool) -> None:
    with tempfile.TemporaryDirectory(dir=parent) as private:
        (program := Path(private, "venv")).mkdir()
        program.chmod(0o755)
        obstacle = describe_unreadable_program([program])
        assert not obstacle if is_readable else has_message(obstacle, "install.program_unreadable", path=private)
        program.chmod(0o700)
        assert has_message(describe_unreadable_program([program]), "install.program_unreadable", path=str(program))
