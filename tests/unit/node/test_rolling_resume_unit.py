"""The unit that continues ``hasys cluster patch`` after a reboot."""

from pathlib import Path
from unittest.mock import Mock

import pytest

from hasys.cli.commands import rolling
from hasys.config.state.rolling_plan import RollingPlan
from hasys.node.installation import rolling_resume_unit
from hasys.util.commands import IdleTimeout
from tests.support.messages import has_message


@pytest.mark.parametrize(("timeout", "options"), [(IdleTimeout(3600), []), (3600.0, ["--timeout", "3600s"])])
def test_default_timeout_does_not_become_a_fixed_limit(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, timeout: float, options: list[str]
) -> None:
    monkeypatch.setattr(rolling_resume_unit, "UNIT_DIR", tmp_path)
    rolling_resume_unit.install(tmp_path, timeout)
    assert (tmp_path / rolling_resume_unit.UNIT).read_text().split("--continue")[1].split() == options


@pytest.mark.parametrize("is_local", [True, False])
def test_reboot_of_this_machine_is_not_reported_as_an_interruption(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str], is_local: bool
) -> None:
    plan = RollingPlan((), True, (), node="n1", step="reboot", job="1", resumes_at_boot=is_local)
    monkeypatch.setattr(rolling_resume_unit, "remove", Mock())
    monkeypatch.setattr(rolling, "run_with_client", Mock(side_effect=KeyboardInterrupt))
    with pytest.raises(KeyboardInterrupt):
        rolling._execute(Mock(load=lambda: plan), RollingPlan((), True, ("n1",)), 60.0)
    assert has_message(capsys.readouterr().err, "cli_rolling.advice_node") != is_local
