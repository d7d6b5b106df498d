"""Tests that ``hasys uninstall`` and ``hasys upgrade`` do what their older equivalents do, and nothing more."""

import json
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest.mock import AsyncMock, Mock

import pytest

from hasys.config import CONFIG_VARIABLE
from hasys.node.installation import upgrade_restart
from hasys.v1 import objects_pb2 as pb
from tests.support.cli.fixtures import Run
from tests.support.messages import has_message


@pytest.mark.parametrize(
    ("options", "answer", "is_removed"), [([], "n\n", False), ([], "y\n", True), (["--yes"], "", True)]
)
def test_uninstall_removes_only_the_units_and_only_if_confirmed(
    hasys: Run, cluster_dir: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, options: list[str], answer: str,
    is_removed: bool,
) -> None:  # fmt: skip
    monkeypatch.setattr("hasys.util.systemd.is_running", lambda: False)
    monkeypatch.setattr("hasys.cli.commands.uninstall.was_removed", AsyncMock(return_value=False))
    monkeypatch.setenv(CONFIG_VARIABLE, str(cluster_dir / "n1/node.yaml"))
    unit = tmp_path / "hasys-demo-n1.service"
    unit.touch()
    files = sorted(cluster_dir.rglob("*"))
    result = hasys("node", "uninstall", "--unit-dir", tmp_path, *options, text=answer)
    assert (result.exit_code, unit.exists()) == ((0, False) if is_removed else (1, True)), result.output
    assert sorted(cluster_dir.rglob("*")) == files


@pytest.mark.parametrize("is_member", [True, False])
def test_uninstall_mentions_majority_and_membership_only_on_a_member(
    hasys: Run, cluster_dir: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, is_member: bool
) -> None:
    monkeypatch.setattr("hasys.util.systemd.is_running", lambda: False)
    monkeypatch.setattr("hasys.cli.commands.uninstall.was_removed", AsyncMock(return_value=not is_member))
    (tmp_path / "hasys-demo-n1.service").touch()
    result = hasys("node", "uninstall", "--config", cluster_dir / "n1/node.yaml", "--unit-dir", tmp_path, text="y\n")
    assert result.exit_code == 0, result.output
    assert has_message(result.stderr, "cli_uninstall.confirm") == is_member
    assert has_message(result.stderr, "cli_uninstall.confirm_removed") != is_member
    assert has_message(result.stdout, "cli_uninstall.next_steps") == is_member


@pytest.mark.parametrize("dry_run", [True, False])
def test_upgrade_restarts_only_outdated_processes(hasys: Run, monkeypatch: pytest.MonkeyPatch, dry_run: bool) -> None:
    calls = []

    def restart(*args: Any, **options: bool) -> list[str]:
        calls.append(options)
        return ["store"]

    member = SimpleNamespace(config=SimpleNamespace(name="n1"))
    monkeypatch.setattr(upgrade_restart, "find_installed_members", lambda *args: [member])
    monkeypatch.setattr(upgrade_restart, "restart_member_after_upgrade", restart)
    result = hasys("node", "upgrade", "-o", "json", *["--dry-run"] * dry_run)
    assert json.loads(result.stdout) == {"replaced": {"n1": ["store"]}}
    assert calls == [{"needed": True, "dry_run": dry_run}]


def test_upgrade_refuses_a_group_and_the_hidden_removal_of_renew(hasys: Run, tmp_path: Path) -> None:
    result = hasys("node", "upgrade", "--unit-dir", tmp_path, "web")
    assert (result.exit_code, has_message(result.stderr, "cli_upgrade.unexpected_argument")) == (2, True)
    assert hasys("node", "upgrade", "--unit-dir", tmp_path, "--remove").exit_code == 2


@pytest.mark.parametrize("is_member", [True, False])
def test_install_remove_releases_no_partly_restored_data_of_a_member(
    hasys: Run, cluster_dir: Path, monkeypatch: pytest.MonkeyPatch, is_member: bool
) -> None:
    group = pb.Group(spec={"nodes": [{"name": "n1"}]}, status={"restore": {"unfinished": True, "phase": "Failed"}})
    monkeypatch.setattr(
        "hasys.reconciler.cluster.persistent_object_cache.read_objects", lambda _: [pb.Object(group=group)]
    )
    monkeypatch.setattr("hasys.node.restored_data.run_uncovered", lambda *_: None)
    monkeypatch.setattr("hasys.node.membership.leave.was_removed", AsyncMock(return_value=not is_member))
    monkeypatch.setattr("hasys.cli.commands.install.remove_service", remove := Mock())
    result = hasys("install", "--remove", "--config", cluster_dir / "n1")
    assert (result.exit_code, remove.called) == ((1, False) if is_member else (0, True))
    assert has_message(result.stderr, "data_restore.partly_restored") == is_member
