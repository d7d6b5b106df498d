"""Tests for the permissions of files that hold secrets, and for directories that another user could have prepared."""

import os
import re
import stat
from pathlib import Path

import pytest

from hasys.api.client import load_context
from hasys.config.node_yaml_parser import load
from hasys.guard.state_file import PersistentState, StateFile
from hasys.model.errors import ConfigRefused
from hasys.node.certificates.pki import CertificateAuthority
from hasys.store.log.file_operations import LogDirectory
from hasys.util.files import ensure_private_directory
from tests.proofs import proves
from tests.support.cli.fixtures import Run, cluster_dir, hasys  # noqa: F401  (fixtures)
from tests.support.messages import pattern


@proves("T53")
@pytest.mark.parametrize(
    ("file", "setting"), [("node.key", "tls.key"), ("node.secret", "nodeSecret"), ("lease.secret", "leaseSecret")]
)
@pytest.mark.parametrize("mode", [0o640, 0o604, 0o660])
def test_node_secret_readable_by_others_is_refused(cluster_dir: Path, file: str, setting: str, mode: int) -> None:  # noqa: F811
    load(cluster_dir / "n1")
    (cluster_dir / "n1" / file).chmod(mode)
    with pytest.raises(
        ConfigRefused, match=f"{setting}: " + pattern("private_file.accessible", path=re.compile(f".*{file}"))
    ):
        load(cluster_dir / "n1")


@proves("T54")
def test_client_key_readable_by_others_is_refused(cluster_dir: Path) -> None:  # noqa: F811
    load_context(cluster_dir / "client")
    (cluster_dir / "client" / "client.key").chmod(0o644)
    with pytest.raises(ConfigRefused, match=pattern("private_file.accessible", path=re.compile(r".*client\.key"))):
        load_context(cluster_dir / "client")


@proves("T54")
def test_ca_key_readable_by_others_is_refused(cluster_dir: Path) -> None:  # noqa: F811
    CertificateAuthority.load(cluster_dir / "ca")
    (cluster_dir / "ca" / "ca.key").chmod(0o644)
    with pytest.raises(ConfigRefused, match=pattern("private_file.accessible", path=re.compile(r".*ca\.key"))):
        CertificateAuthority.load(cluster_dir / "ca")


@proves("T55")
def test_renewed_key_is_private_and_leaves_no_temporary_file(hasys: Run, cluster_dir: Path) -> None:  # noqa: F811
    mask = os.umask(0)
    try:
        assert hasys("cluster", "cert", "renew", cluster_dir / "n1", "--ca", cluster_dir / "ca").exit_code == 0
    finally:
        os.umask(mask)
    assert stat.S_IMODE((cluster_dir / "n1" / "node.key").stat().st_mode) == 0o600
    assert [p.name for p in (cluster_dir / "n1").iterdir() if p.name.endswith((".new", ".hasys-new"))] == []


@proves("T57")
def test_journal_is_private_regardless_of_umask(tmp_path: Path) -> None:
    mask = os.umask(0)
    try:
        disk = LogDirectory(tmp_path / "data")
        disk.create("journal", b"x")
        assert disk.try_lock()
        disk.close()
    finally:
        os.umask(mask)
    assert stat.S_IMODE((tmp_path / "data").stat().st_mode) == 0o700
    assert {stat.S_IMODE(p.stat().st_mode) for p in (tmp_path / "data").iterdir()} == {0o600}


@proves("T57")
def test_existing_data_directory_is_made_private(tmp_path: Path) -> None:
    (tmp_path / "data").mkdir(mode=0o755)
    LogDirectory(tmp_path / "data").close()
    assert stat.S_IMODE((tmp_path / "data").stat().st_mode) == 0o700


@proves("T59")
def test_run_directory_is_created_private(tmp_path: Path) -> None:
    mask = os.umask(0)
    try:
        ensure_private_directory(tmp_path / "run" / "demo-n1")
        StateFile(tmp_path / "other" / "plan").save(PersistentState())
    finally:
        os.umask(mask)
    for directory in (tmp_path / "run" / "demo-n1", tmp_path / "run", tmp_path / "other"):
        assert stat.S_IMODE(directory.stat().st_mode) & 0o022 == 0, directory
    assert stat.S_IMODE((tmp_path / "run" / "demo-n1").stat().st_mode) == 0o700


@proves("T59")
def test_run_directory_that_is_symlink_or_controlled_by_others_is_refused(tmp_path: Path) -> None:
    (tmp_path / "elsewhere").mkdir()
    (tmp_path / "link").symlink_to(tmp_path / "elsewhere")
    with pytest.raises(ConfigRefused, match=pattern("private_file.directory_is_link", path=tmp_path / "link")):
        ensure_private_directory(tmp_path / "link")
    (tmp_path / "open").mkdir()
    (tmp_path / "open").chmod(0o777)
    with pytest.raises(ConfigRefused, match=pattern("private_file.directory_writable")):
        ensure_private_directory(tmp_path / "open")
    if os.geteuid() == 0:
        (tmp_path / "theirs").mkdir()
        os.chown(tmp_path / "theirs", 65534, 65534)
        with pytest.raises(ConfigRefused, match=pattern("private_file.directory_foreign_owner")):
            ensure_private_directory(tmp_path / "theirs")


@proves("T60")
def test_symlink_at_temporary_path_of_state_file_is_not_followed(tmp_path: Path) -> None:
    victim = tmp_path / "victim"
    victim.write_text("precious")
    plan = tmp_path / "plan"
    plan.with_name(".plan.hasys-new").symlink_to(victim)
    StateFile(plan).save(PersistentState())
    assert victim.read_text() == "precious"
    assert not plan.is_symlink()
