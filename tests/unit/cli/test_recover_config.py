"""``hasys recover`` on a server with a node.yaml that cannot be loaded."""

from pathlib import Path
from unittest.mock import Mock

import pytest

from hasys.cli.commands.recover import command
from hasys.node.config_discovery import find_own_member
from tests.support.cli.fixtures import Run
from tests.support.messages import has_message


@pytest.fixture
def recovery(cluster_dir: Path, monkeypatch: pytest.MonkeyPatch) -> Mock:
    """Act as root on a machine with the files of n1 and n2, and return the replacement of the recovery."""
    (cluster_dir / "w" / "node.yaml").unlink()
    (cluster_dir / "n2" / "node.yaml").write_text("members: [")
    monkeypatch.setenv("HASYS_CONTEXT", str(cluster_dir / "client"))
    monkeypatch.setattr("hasys.portable.host.is_administrator", lambda: True)
    monkeypatch.setattr(command, "_run", replacement := Mock())
    return replacement


def test_file_of_another_member_is_not_needed(hasys: Run, recovery: Mock) -> None:
    result = hasys("recover")
    assert (result.exit_code, result.output) == (0, "")
    assert recovery.call_args.args[0].name == "n1"


def test_foreign_node_yaml_beside_copied_settings_is_ignored(hasys: Run, recovery: Mock, tmp_path: Path) -> None:
    for file in (tmp_path / "config/hasys/client.yaml", tmp_path / "config/other/node.yaml"):
        file.parent.mkdir(parents=True)
        file.write_text("cluster: demo\n")
    assert find_own_member(tmp_path / "config/hasys/client.yaml") is None


@pytest.mark.parametrize("content", [b"members: [", b"", b"- 1", b"\0" * 64, b"\xff\xfd"], ids=range(5))
def test_client_settings_suffice(hasys: Run, recovery: Mock, cluster_dir: Path, content: bytes) -> None:
    (file := cluster_dir / "n1" / "node.yaml").write_bytes(content)
    result = hasys("recover")
    assert (result.exit_code, str(file) in result.stderr) == (0, True), result.output
    assert recovery.call_args.args[0] is None


@pytest.mark.parametrize("option", ["--standalone", "--config={}"])
def test_file_that_is_needed_is_reported(hasys: Run, recovery: Mock, cluster_dir: Path, option: str) -> None:
    (file := cluster_dir / "n1" / "node.yaml").write_text("members: [")
    result = hasys("recover", option.format(file))
    assert result.exit_code != 0
    assert has_message(result.stderr, "node_config.invalid_yaml")
    assert not recovery.called
