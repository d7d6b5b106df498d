"""Test the installation of Debian packages with the debconf answers of the Active."""

from collections.abc import Sequence
from pathlib import Path
from types import SimpleNamespace

import pytest

from hasys.features.protect.steps.preparation import apt
from hasys.features.protect.steps.preparation.blueprint import Package, Software
from hasys.util import commands
from tests.support.messages import english

ANSWERS = {
    "chat": ("chat chat/user string admin\n", "chat chat/host string example.com\n"),
    "web": ("web web/tls boolean true\n",),
    "installed": ("installed installed/name string x\n",),
}


@pytest.mark.parametrize("statuses", [[0], [100, 0], [100, 100]])
def test_dropped_answers_are_reported(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, statuses: list[int]) -> None:
    remaining, lines = iter(statuses), list[str]()

    def run(argv: Sequence[str], **_: object) -> SimpleNamespace:
        return SimpleNamespace(status=next(remaining) if argv[0] == "apt-get" else 0)

    monkeypatch.setattr(commands, "run", run)
    monkeypatch.setattr(apt, "_POLICY_FILE", tmp_path / "policy-rc.d")
    blueprint, new = SimpleNamespace(software=Software(answers=ANSWERS)), ("chat", "web")
    is_installed = apt.install([Package(name, "1") for name in new], new, blueprint, tmp_path, lines.append)
    assert is_installed == (statuses[-1] == 0)
    assert lines == ([english("preparation.answers_dropped", names="chat")] if statuses[0] else [])
