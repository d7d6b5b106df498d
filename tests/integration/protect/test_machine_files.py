"""The files of the machine that a preparation edits are in the quarantine before anything changes them."""

from pathlib import Path
from unittest.mock import AsyncMock, Mock

import pytest

from hasys.comparison.examination import Fact
from hasys.config.state.quarantine import Quarantine
from hasys.features.protect.steps.preparation import directory_service, machine_settings, standby
from hasys.features.protect.steps.preparation.blueprint import Blueprint
from hasys.model.preparation import Needs
from hasys.model.service_protection import Findings
from tests.support.surveyed_files import write

pytestmark = pytest.mark.anyio


async def test_quarantine_has_the_files_from_before_the_packages(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    old = {"nsswitch.conf": "passwd: files\n", "locale.gen": "# none\n"}
    etc = write(tmp_path / "etc", old)
    monkeypatch.setattr(directory_service, "NSSWITCH_FILE", f"{etc}/nsswitch.conf")
    monkeypatch.setattr(machine_settings, "_LOCALE_LIST", etc / "locale.gen")
    for module, name in ((directory_service, "systemctl"), (directory_service, "commands"), (machine_settings, "_run")):
        monkeypatch.setattr(module, name, Mock())
    settings = {"locale:ko_KR.utf8": {"value": "installed"}}
    blueprint = Blueprint(Needs("web", "n1"), settings=settings, user_lookup=("passwd: ldap",))
    config = Mock(data_dir=tmp_path, quarantine_index_dir=tmp_path / "index")
    (tmp_path / "preparation").mkdir()

    class Gap(standby.Gap):
        lookup = directory_service.LookupPlan(blueprint, "n2", (), connects=True)
        accounts, files, fingerprint = Mock(created=()), Mock(), ""

        def __init__(self, *_: object) -> None:
            self._config, self._blueprint, self._examiner = config, blueprint, Mock(examine=lambda *_, **__: Fact())
            self.unfinished, self.packages, self.new_packages = standby.Unfinished(), [Mock()], []

        def find_blockers(self) -> tuple[list[str], Findings]:
            return [], Findings()

    monkeypatch.setattr(standby, "Gap", Gap)
    monkeypatch.setattr(standby, "uses_apt", lambda: False)
    preparation = standby.Preparation(config, blueprint, Mock(), print)
    monkeypatch.setattr(preparation, "_change_accounts", Mock())
    monkeypatch.setattr(preparation, "_copy", AsyncMock())
    # The script of libnss-ldapd edits the file too.
    monkeypatch.setattr(preparation, "_install", lambda _: write(etc, {"nsswitch.conf": "passwd: files ldap\n"}))
    await preparation.run("", "")
    assert all((etc / name).read_text() != text for name, text in old.items())
    entries = Quarantine(tmp_path / "index").entries()
    assert {path.name: path.read_text() for entry in entries for path in entry.location.rglob("*.*")} == old
