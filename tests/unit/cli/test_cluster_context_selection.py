"""Tests for how a command chooses its cluster when no context is given."""

import os
from pathlib import Path

import pytest

from hasys.node import paths as node_paths
from tests.support.cli.fixtures import Run
from tests.support.messages import has_message


@pytest.fixture(autouse=True)
def as_root(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("os.geteuid", lambda: 0)


def write_settings(cluster: str) -> Path:
    """Write client settings where they are located on a member, and return their path."""
    directory = node_paths.CLUSTERS_DIR / cluster / "client"
    directory.mkdir(parents=True)
    file = directory / "client.yaml"
    file.write_text(f"cluster: {cluster}\nservers: ['127.0.0.1:1']\n")
    return file


def test_root_on_member_uses_the_local_cluster(hasys: Run) -> None:
    file = write_settings("shop")
    assert f"{file.parent}/ca.crt" in hasys("status").stderr


def test_context_can_come_from_a_process_substitution(hasys: Run, tmp_path: Path) -> None:
    reader, writer = os.pipe()
    with open(reader):
        with open(writer, "w") as pipe:
            pipe.write(f"servers: ['127.0.0.1:1']\ntls: {{ca: {tmp_path}/own.crt}}\n")
        for _ in range(2):  # A command reads its context for each connection, and again to explain a failure.
            assert f"{tmp_path}/own.crt" in hasys("config", "get", "groups", "--context", f"/dev/fd/{reader}").stderr


def test_context_is_not_guessed_when_machine_has_two_clusters(hasys: Run) -> None:
    write_settings("shop"), write_settings("mill")
    stderr = hasys("status").stderr
    assert has_message(stderr, "context.not_selected")
    assert "export HASYS_CONTEXT=" in stderr


def test_fresh_installation_suggests_init_and_join(hasys: Run, monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    monkeypatch.chdir(tmp_path)
    stderr = hasys("status").stderr
    assert has_message(stderr, "context.no_cluster")
    assert "hasys init" in stderr
    assert "hasys join TOKEN" in stderr


def test_user_settings_take_precedence(hasys: Run, tmp_path: Path) -> None:
    write_settings("shop")
    user_settings = tmp_path / "config" / "hasys" / "client.yaml"
    user_settings.parent.mkdir(parents=True)
    user_settings.write_text("cluster: own\nservers: ['127.0.0.1:1']\n")
    assert f"{user_settings.parent}/ca.crt" in hasys("status").stderr


@pytest.mark.parametrize("root_only", [True, False])
def test_non_root_user_is_advised_to_use_sudo(hasys: Run, monkeypatch: pytest.MonkeyPatch, root_only: bool) -> None:
    if root_only:  # The packages create the directory this way.
        node_paths.CLUSTERS_DIR.mkdir()
        monkeypatch.setattr("hasys.cli.cluster_context_selection.os.access", lambda path, mode: False)
    else:
        write_settings("shop")
    monkeypatch.setattr("os.geteuid", lambda: 1000)
    assert has_message(hasys("status").stderr, "context.needs_root", clusters_dir=node_paths.CLUSTERS_DIR)
