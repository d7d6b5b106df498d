"""The unit that continues ``hasys rolling`` after a reboot."""

from __future__ import annotations

from pathlib import Path

import pytest

from hasys.node.installation import rolling_resume_unit
from hasys.util.commands import IdleTimeout


@pytest.mark.parametrize(("timeout", "options"), [(IdleTimeout(3600), []), (3600.0, ["--timeout", "3600s"])])
def test_default_timeout_does_not_become_a_fixed_limit(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, timeout: float, options: list[str]
) -> None:
    monkeypatch.setattr(rolling_resume_unit, "UNIT_DIR", tmp_path)
    rolling_resume_unit.install(tmp_path, timeout)
    assert (tmp_path / rolling_resume_unit.UNIT).read_text().split("--continue")[1].split() == options
