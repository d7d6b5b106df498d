"""``hasys manager alerts`` on a server that has the notifier of a lost web manager."""

from pathlib import Path
from unittest.mock import Mock

import pytest

from hasys.manager.commands.alert_setup import AlertSetup
from hasys.manager.v1 import manager_pb2 as pb
from tests.support.messages import has_message


@pytest.mark.parametrize(
    ("is_installed", "known", "warns"), [(True, ["n1"], True), (True, ["n2"], False), (False, [], False)]
)
def test_notifier_that_the_manager_does_not_know_is_reported(
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
    is_installed: bool,
    known: list[str],
    warns: bool,
) -> None:
    monkeypatch.setattr("hasys.util.systemd.UNIT_DIR", tmp_path)
    monkeypatch.setattr("hasys.manager.commands.alert_setup._load_authority", Mock())
    if is_installed:
        (tmp_path / "hasys-notifier.service").touch()
    setup = Mock(_select_nodes=list, _test_manager=list)
    setup._local.name = "n2"
    setup._call.return_value = pb.AlertSetupResponse(contacts=["kim@example.com"], notifiers=known)
    AlertSetup.apply(setup, None, yes=True)
    assert has_message(capsys.readouterr().err, "alert_setup.former_notifier") == warns
