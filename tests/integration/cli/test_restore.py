"""Test ``hasys cluster backup`` and ``hasys cluster restore`` with real stores, and move no directory by hand."""

import shutil
from collections.abc import Iterator
from pathlib import Path

import pytest

from hasys.model.errors import Refused
from hasys.node.recovery.backup_keys import unpack_keys
from hasys.store.backup_restore import MAGIC, decode_backup
from hasys.v1.api_pb2 import BackupFile
from tests.proofs import proves
from tests.support.cli.fixtures import Run
from tests.support.cli.groups import apply_group, group_names
from tests.support.cli.real_cluster import RealCluster
from tests.support.messages import has_message, pattern


@pytest.fixture
def cluster(hasys: Run, tmp_path: Path) -> Iterator[RealCluster]:
    real_cluster = RealCluster(hasys, tmp_path / "c")
    real_cluster.init()
    yield real_cluster
    real_cluster.close()


@proves("K2")
@pytest.mark.slow
def test_one_file_restores_the_state_and_lost_keys(cluster: RealCluster, tmp_path: Path) -> None:
    apply_group(cluster, "kept")
    file, bare, home = tmp_path / "shop.backup", tmp_path / "bare.backup", cluster.directory
    cluster.run_ok("cluster", "backup", file, "--no-encryption")
    cluster.run_ok("cluster", "backup", bare, "--no-keys", "--no-encryption")
    names = {entry.path for entry in decode_backup(file.read_bytes()).header.files}
    assert {"ca/ca.key", "ca/lease.secret", "client/client.key", "n1/node.yaml", "n1/node.key"} <= names
    assert b"PRIVATE KEY" not in bare.read_bytes()
    apply_group(cluster, "lost")
    restore = ("cluster", "restore", "--base-dir", home, "--yes", "--node")
    rejoin = {name: ("cluster", "restore", "--rejoin", "--config", home / name / "node.yaml") for name in ("n2", "w")}
    assert has_message(cluster.run_refused(*restore, "n1", file), "backup_restore.member_running")
    assert has_message(cluster.run_ok(*rejoin["w"]), "restore.already_rejoined")

    cluster.kill("n1", "n2", "w")
    for name in ("ca", "client", "n1"):
        shutil.rmtree(home / name)
    (record := home / "n2" / "data" / "quarantine" / "entry.json").parent.mkdir(exist_ok=True)
    record.write_text("{}")
    assert has_message(cluster.run_refused(*restore, "n1", bare), "restore.keys_missing", node="n1")
    assert has_message(cluster.run_ok(*restore, "n1", file), "cli_restore.next_rejoin", names="n2, w")
    assert (home / "ca" / "ca.key").stat().st_mode & 0o777 == 0o600
    cluster.start(["n1"])
    cluster.wait_until(lambda: cluster.states().get("n1") == "Leader", "the restored member leads alone")
    for name in ("n2", "w"):
        cluster.run_ok(*rejoin[name])
    cluster.start(["n2", "w"])
    cluster.wait_until_voter("n2")
    cluster.wait_until_voter("w")
    assert group_names(cluster) == {"kept"}
    assert record.exists()
    assert list(record.parents[1].glob("journal.before-restore-*"))


@pytest.mark.slow
def test_member_that_the_backup_lacks_can_replace_one_that_stays_dead(cluster: RealCluster, tmp_path: Path) -> None:
    file, home = tmp_path / "shop.backup", cluster.directory
    cluster.run_ok("cluster", "backup", file, "--no-encryption")
    cluster.run_ok(*cluster.add_args("n4"))
    cluster.start(["n4"])
    cluster.wait_until_voter("n4")
    cluster.kill("n1", "n2", "n4", "w")
    restored = cluster.run("cluster", "restore", file, "--base-dir", home, "--yes", "--node", "n1")
    assert has_message(restored.stderr, "cli_restore.lost_members", names="n4")
    cluster.start(["n1"])
    cluster.wait_until(lambda: cluster.states().get("n1") == "Leader", "the restored member leads alone")

    rejoin = ("cluster", "restore", "--rejoin", "--config", home / "n4" / "node.yaml")
    assert has_message(cluster.run_refused(*rejoin), "restore.member_not_in_backup", node="n4")
    (home / "n4").rename(tmp_path / "n4")  # All members share one directory here, and the command creates a new n4.
    cluster.run_ok(*cluster.add_args("n4"))
    shutil.rmtree(home / "n4")
    (tmp_path / "n4").rename(home / "n4")
    cluster.run_ok(*rejoin)
    cluster.start(["n4"])
    cluster.wait_until_voter("n4")
    cluster.run_ok("node", "replace", "n2", "n4", *cluster.member_options("n4"))
    assert cluster.states() == {"n1": "Leader", "n4": "Follower", "w": "Joining"}


@pytest.mark.parametrize("path", ["/x", "../x", "ca/..", "n1/data/journal", "ca"])
def test_file_of_a_backup_cannot_leave_the_cluster_directory(tmp_path: Path, path: str) -> None:
    with pytest.raises(Refused, match=pattern("backup_keys.invalid_path")):
        unpack_keys([BackupFile(path=path)], tmp_path)
    assert not list(tmp_path.iterdir())


@pytest.mark.slow
def test_encrypted_backup_needs_its_passphrase(cluster: RealCluster, tmp_path: Path) -> None:
    file, right, wrong, short = (tmp_path / name for name in ("shop.backup", "right", "wrong", "short"))
    for path, text in ((right, "correct horse battery\n"), (wrong, "another passphrase"), (short, "short")):
        path.write_text(text)
    assert has_message(
        cluster.run_refused("cluster", "backup", file, "--passphrase-file", short), "backup_file.short_passphrase"
    )
    cluster.run_ok("cluster", "backup", file, "--passphrase-file", right)
    assert b"PRIVATE KEY" not in file.read_bytes()

    restore = ("cluster", "restore", file, "--ca-only", "--base-dir", tmp_path / "new")
    assert has_message(cluster.run_refused(*restore), "backup_file.encrypted")
    assert has_message(cluster.run_refused(*restore, "--passphrase-file", wrong), "backup_file.wrong_passphrase")
    cluster.run_ok(*restore, "--passphrase-file", right)
    assert (tmp_path / "new/ca/ca.key").read_bytes() == (cluster.directory / "ca/ca.key").read_bytes()
    file.write_bytes(file.read_bytes()[:10])
    assert has_message(cluster.run_refused(*restore, "--passphrase-file", right), "backup_file.wrong_passphrase")


@pytest.mark.slow
def test_backup_asks_for_a_passphrase_on_a_terminal(
    cluster: RealCluster, hasys: Run, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("hasys.cli.backup_passphrase.is_interactive", lambda: True)
    file, line = tmp_path / "shop.backup", " 서버 밖에 보관하는 긴 암호 문구\n"
    cluster.run_ok("cluster", "backup", file, text=2 * line)
    assert b"PRIVATE KEY" not in file.read_bytes()

    (tmp_path / "passphrase").write_text(line, "utf-8")
    for home, options in (("typed", []), ("read", ["--passphrase-file", tmp_path / "passphrase"])):
        result = hasys(
            "cluster",
            "restore",
            file,
            "--ca-only",
            "--base-dir",
            tmp_path / home,
            *options,
            text="" if options else line,
        )
        assert result.exit_code == 0, result.output
        assert (tmp_path / home / "ca/ca.key").read_bytes() == (cluster.directory / "ca/ca.key").read_bytes()


@pytest.mark.parametrize(
    ("options", "typed", "code"),
    [
        ([], None, "cli_backup.passphrase_required"),
        (["--no-keys"], None, "cli_backup.passphrase_required"),
        (["--no-encryption", "--passphrase-file=x"], None, "cli_backup.passphrase_or_plain"),
        ([], "short\nshort\n", "cli_backup.typed_too_short"),
        ([], "correct horse battery\ncorrect horse batter\n", "cli_backup.typed_differently"),
    ],
)
def test_backup_without_a_sound_passphrase_keeps_the_earlier_file(
    hasys: Run, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, options: list[str], typed: str | None, code: str
) -> None:
    monkeypatch.setattr("hasys.cli.backup_passphrase.is_interactive", lambda: typed is not None)
    (file := tmp_path / "shop.backup").write_bytes(MAGIC)
    result = hasys("cluster", "backup", file, *options, text=typed)
    assert result.exit_code != 0
    assert has_message(result.stderr, code)
    assert file.read_bytes() == MAGIC


def test_backup_does_not_replace_another_kind_of_file(hasys: Run, tmp_path: Path) -> None:
    (file := tmp_path / "passphrase").write_text("correct horse battery")
    assert has_message(hasys("cluster", "backup", file, "--passphrase-file", file).stderr, "cli_backup.other_file")
    assert file.read_text() == "correct horse battery"
