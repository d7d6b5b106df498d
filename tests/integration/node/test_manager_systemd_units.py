"""Tests for starting the systemd services of the web manager and the notifier."""

import sys
import tempfile
from pathlib import Path

import pytest

from hasys.node.installation.manager_systemd_units import SandboxedService, describe_unreadable_program, render_mounts
from hasys.workflows.progress import ignore_progress
from tests.support.cli.fake_systemctl import FakeSystemctl
from tests.support.messages import has_message


@pytest.mark.parametrize("running", [True, False])
def test_start_restarts_only_a_running_service(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, running: bool) -> None:
    systemctl = FakeSystemctl(tmp_path, monkeypatch)
    monkeypatch.setattr("hasys.node.installation.manager_systemd_units.UNIT_DIR", tmp_path)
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


def test_service_sees_only_the_installation_below_a_directory_that_it_cannot_enter() -> None:
    with tempfile.TemporaryDirectory(dir="/dev/shm") as private:
        programs = [Path(private, name) for name in ("venv", "hasys")]
        mounts = [f'BindReadOnlyPaths="{path}"' for path in programs]
        assert render_mounts(programs).splitlines() == [f'TemporaryFileSystem="{private}:ro"', *mounts]
        Path(private).chmod(0o755)
        assert render_mounts(programs) == ""


def test_unreadable_installation_is_named(tmp_path: Path) -> None:
    tmp_path.chmod(0o755)
    assert not describe_unreadable_program([tmp_path])
    tmp_path.chmod(0o700)
    assert has_message(describe_unreadable_program([tmp_path]), "install.program_unreadable", path=str(tmp_path))
