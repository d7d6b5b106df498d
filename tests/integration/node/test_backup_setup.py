"""Test which secrets a node stores for a repository, with the real restic."""

from __future__ import annotations

import shutil
from pathlib import Path
from types import SimpleNamespace
from typing import cast

import pytest

from hasys.config import NodeConfig
from hasys.model.backup_setup import Access, Envelope
from hasys.model.errors import Refused
from hasys.node.backup_setup import access, transfer
from hasys.util import backup_secrets, envelopes
from tests.support.backups.repositories import PASSPHRASE, create_repository
from tests.support.messages import pattern

pytestmark = pytest.mark.skipif(not shutil.which("restic"), reason="needs restic")


@pytest.fixture
def config(tmp_path: Path) -> NodeConfig:
    return cast(NodeConfig, SimpleNamespace(path=tmp_path / "node.yaml", run_dir=tmp_path))


def seal(config: NodeConfig, **files: str) -> Envelope:
    key = transfer.create_key(config)
    return Envelope(key, envelopes.seal(key, files))


def connect(config: NodeConfig, repository: Path, **files: str) -> Access:
    return access.connect(config, str(repository), "", seal(config, **files), create=True)


def test_an_envelope_in_the_history_cannot_be_opened_again(config: NodeConfig) -> None:
    envelope = seal(config, passphrase=PASSPHRASE)
    assert transfer.open_envelope(config, envelope) == {"passphrase": PASSPHRASE}
    for copy in (envelope, Envelope(transfer.create_key(config), envelope.sealed)):
        with pytest.raises(Refused, match=pattern("backup_setup.key_lost")):
            transfer.open_envelope(config, copy)


def test_the_passphrase_of_a_repository_is_never_replaced(config: NodeConfig, tmp_path: Path) -> None:
    repository = create_repository(tmp_path / "repository")
    with pytest.raises(Refused, match=pattern("backup_setup.passphrase_required")):
        connect(config, repository)
    name = connect(config, repository, passphrase=PASSPHRASE).secrets
    with pytest.raises(Refused, match=pattern("backup_setup.wrong_passphrase")):
        connect(config, repository, passphrase="a mistyped passphrase")
    backup_secrets.write_set(config.path, name, {"passphrase": "another one"})
    assert [connect(config, repository).secrets] == backup_secrets.list_sets(config.path, str(repository)) == [name]


@pytest.mark.parametrize("passphrase", ["short", "# The passphrase\nin the second line"])
def test_a_new_repository_needs_a_sound_passphrase(config: NodeConfig, tmp_path: Path, passphrase: str) -> None:
    with pytest.raises(Refused, match=pattern("backup_setup.weak_passphrase")):
        connect(config, tmp_path / "repository", passphrase=passphrase)


@pytest.mark.parametrize("file", ["keys/1", "data/report.txt"])
def test_no_repository_is_created_over_other_files(config: NodeConfig, tmp_path: Path, file: str) -> None:
    (path := tmp_path / "repository" / file).parent.mkdir(parents=True)
    path.touch()
    with pytest.raises(Refused, match=pattern("backup_setup.remains")):
        connect(config, tmp_path / "repository", passphrase=PASSPHRASE)
