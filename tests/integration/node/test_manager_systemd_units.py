"""Tests for starting the systemd services of the web manager and the notifier."""

from __future__ import annotations

from pathlib import Path

import pytest

from hasys.node.installation.manager_systemd_units import SandboxedService
from hasys.workflows.progress import ignore_progress
from tests.support.cli.fake_systemctl import FakeSystemctl


@pytest.mark.parametrize("running", [True, False])
def test_start_restarts_only_a_running_service(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, running: bool) -> None:
    systemctl = FakeSystemctl(tmp_path, monkeypatch)
    monkeypatch.setattr("hasys.node.installation.manager_systemd_units.UNIT_DIR", tmp_path)
    monkeypatch.setattr("hasys.util.systemd.is_active", lambda unit: running)
    service = SandboxedService("hasys-manager", "manager")
    service.start(service.render_unit(["manager", "run", "--proxy", "192.0.2.15"]), ignore_progress, ignore_progress)
    assert systemctl.calls[0] == "daemon-reload"
    assert systemctl.calls.count("restart hasys-manager.service") == int(running)
