"""Tests for ``hasys join`` with a real join server on loopback. A join is atomic, and a token admits one machine."""

import json
import os
import socket
import stat
import time
from pathlib import Path

import pytest
import yaml

from hasys.api.client import load_context
from hasys.config import node_yaml_parser as node_config
from hasys.node import paths as node_paths
from hasys.node.certificates.pki import common_name, organizational_unit, read_certificate
from hasys.node.certificates.renewal import read_validity
from hasys.node.membership import invitations as node_invitations
from hasys.node.membership import join
from hasys.util.files import exclusive_lock
from tests.proofs import proves
from tests.support.cli.fixtures import Run
from tests.support.cli.join_servers import JoinableCluster, join_server_pids, joinable
from tests.support.messages import has_message

__all__ = ["join_server_pids", "joinable"]

pytestmark = pytest.mark.slow


@proves("T45")
def test_join_moves_member_directory_to_token_holder(hasys: Run, joinable: JoinableCluster, tmp_path: Path) -> None:
    before = {file.name: file.read_bytes() for file in (joinable.base_dir / "n2").iterdir()}
    [token] = joinable.invite("n2")
    result = hasys("join", token, "--base-dir", tmp_path / "second")
    assert result.exit_code == 0, result.output
    assert has_message(result.stdout, "cli_join.joined", node="n2", cluster="demo")
    node_dir = tmp_path / "second" / "n2"
    assert {name: (node_dir / name).read_bytes() for name in before} == before
    assert node_config.load(node_dir).name == "n2"
    assert not (joinable.base_dir / "n2").exists()
    for file in node_dir.parent.rglob("*"):
        if file.suffix in (".key", ".secret"):
            assert stat.S_IMODE(file.stat().st_mode) == 0o600


def test_node_gets_own_admin_certificate_and_witness_uses_node_certificate(
    hasys: Run, joinable: JoinableCluster, tmp_path: Path
) -> None:
    for name, token in zip(("n2", "w"), joinable.invite("n2", "w"), strict=True):
        assert hasys("join", token, "--base-dir", tmp_path / name).exit_code == 0
    server, witness = (load_context(tmp_path / name / "client") for name in ("n2", "w"))
    assert server.servers == witness.servers
    certificates = [read_certificate(context.certificate) for context in (server, witness)]
    assert [(organizational_unit(certificate), common_name(certificate)) for certificate in certificates] == [
        ("admin", "admin-n2"),
        ("node", "w"),
    ]
    assert witness.key.resolve() == (tmp_path / "w" / "w" / "node.key")


def test_invite_and_member_here_print_json(
    hasys: Run, joinable: JoinableCluster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("hasys.node.paths.CLUSTERS_DIR", tmp_path / "etc")
    args = ("node", "here", "-o", "json")
    assert json.loads(hasys(*args).stdout) == {"members": []}
    invitation = json.loads(joinable.run("node", "invite", "n2", "--join-port", joinable.port, "-o", "json").stdout)
    base_dir = tmp_path / "etc/demo"
    assert hasys("join", invitation["tokens"]["n2"], "--base-dir", base_dir).exit_code == 0
    n2 = {"name": "n2", "cluster": "demo", "config": str(base_dir / "n2/node.yaml"), "runs": False}
    assert json.loads(hasys(*args).stdout) == {"members": [n2]}
    join.JoinMarker("token", "number", confirmed=False).write(base_dir / "n2")
    assert json.loads(hasys(*args).stdout) == {"members": []}, "an interrupted join is none yet"


@proves("T39")
def test_token_admits_one_machine_and_join_is_idempotent(hasys: Run, joinable: JoinableCluster, tmp_path: Path) -> None:
    [token] = joinable.invite("n2")
    args = ("join", token, "--base-dir", tmp_path / "second")
    assert hasys(*args).exit_code == 0
    again = hasys(*args)
    assert (again.exit_code, has_message(again.stdout, "cli_join.joined", node="n2")) == (0, True), again.output
    other = hasys("join", token, "--base-dir", tmp_path / "third")
    assert other.exit_code == 1
    assert has_message(other.stderr, "join_client.token_used")
    assert not (tmp_path / "third").exists()


@pytest.mark.parametrize("lost", ["before the folder was known", "after it"])
def test_interrupted_join_resumes_with_same_token(
    hasys: Run, joinable: JoinableCluster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, lost: str
) -> None:
    """The join is killed after it wrote the directory, either before or after the join server learned of that."""
    [token] = joinable.invite("n2")
    args = ("join", token, "--base-dir", tmp_path / "second")
    node_dir = tmp_path / "second" / "n2"

    class Killed(BaseException):
        pass

    def killed(*_: object) -> None:
        raise Killed

    with monkeypatch.context() as patched:
        if lost == "after it":
            patched.setattr(
                join.JoinMarker,
                "write",
                lambda marker, path, write=join.JoinMarker.write: killed() if marker.confirmed else write(marker, path),
            )
        else:
            patched.setattr(join, "sync_directory", lambda path: killed() if path == node_dir.parent.parent else None)
        with pytest.raises(Killed):
            hasys(*args)
    assert node_dir.exists()
    assert (joinable.base_dir / "n2").exists() == (lost != "after it")
    result = hasys(*args)
    assert result.exit_code == 0, result.output
    assert node_config.load(node_dir).name == "n2"
    assert not (joinable.base_dir / "n2").exists()


def test_full_disk_leaves_no_files_and_token_stays_valid(
    hasys: Run, joinable: JoinableCluster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    [token] = joinable.invite("n2")

    def disk_full(path: Path, *_: object) -> None:
        raise OSError(28, "No space left on device", str(path))

    with monkeypatch.context() as patched:
        patched.setattr(join, "create_and_sync_file", disk_full)
        result = hasys("join", token, "--base-dir", tmp_path / "second")
    assert (result.exit_code, has_message(result.stderr, "join.save_failed", output="No space left on device")) == (
        1,
        True,
    ), result.output
    assert not (tmp_path / "second").exists()
    assert hasys("join", token, "--base-dir", tmp_path / "second").exit_code == 0


@proves("T40")
def test_wrong_machine_gets_no_secrets(
    hasys: Run, joinable: JoinableCluster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    [token] = joinable.invite("n2")
    monkeypatch.setattr(join, "filter_local_addresses", lambda addresses: [])
    result = hasys("join", token, "--base-dir", tmp_path / "second")
    assert result.exit_code == 1
    assert has_message(result.stderr, "join.wrong_machine", member="n2", addresses="127.0.0.2")
    assert not (tmp_path / "second").exists()
    assert (joinable.base_dir / "n2" / "node.key").exists()


@pytest.mark.parametrize(("skew", "shown"), [(86_400.0, "24 hours"), (-86_400.0 * 3, "3 days")])
def test_large_clock_skew_is_reported_before_download(
    hasys: Run, joinable: JoinableCluster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, skew: float, shown: str
) -> None:
    [token] = joinable.invite("n2")
    now = time.time()
    monkeypatch.setattr("hasys.node.membership.join.time.time", lambda: now + skew)
    result = hasys("join", token, "--base-dir", tmp_path / "second")
    assert (result.exit_code, has_message(result.stderr, "join.clock_skew", skew=shown)) == (1, True), result.output
    assert not (tmp_path / "second").exists()


def test_existing_files_are_not_overwritten(hasys: Run, joinable: JoinableCluster, tmp_path: Path) -> None:
    [token] = joinable.invite("n2")
    (tmp_path / "second" / "client").mkdir(parents=True)
    result = hasys("join", token, "--base-dir", tmp_path / "second")
    assert (
        result.exit_code,
        has_message(result.stderr, "join.already_configured", path=tmp_path / "second" / "client"),
    ) == (1, True)
    assert list((tmp_path / "second").iterdir()) == [tmp_path / "second" / "client"]


def test_ca_that_leave_has_kept_is_named_and_not_overwritten(
    hasys: Run, joinable: JoinableCluster, tmp_path: Path
) -> None:
    [token], home = joinable.invite("n2"), tmp_path / "second"
    for name in ("ca", "client"):
        (home / name).mkdir(parents=True)
    assert has_message(hasys("join", token, "--base-dir", home).stderr, "join.leftover_directory", path=home)
    home.rename(tmp_path / "second.old")
    assert hasys("join", token, "--base-dir", home, "--no-ca").exit_code == 0


@proves("T39")
def test_token_is_revoked_by_newer_token_and_expires_after_an_hour(
    hasys: Run, joinable: JoinableCluster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    [first], [second] = joinable.invite("n2"), joinable.invite("n2")
    refused = hasys("join", first, "--base-dir", tmp_path / "second")
    assert (refused.exit_code, has_message(refused.stderr, "join_client.token_expired")) == (1, True)
    invitations = node_invitations.read(joinable.base_dir)
    assert 3590 < invitations.all[-1].ends - node_invitations.uptime() <= node_invitations.TOKEN_LIFETIME_SECONDS
    monkeypatch.setattr(node_invitations, "TOKEN_LIFETIME_SECONDS", 0.0)
    [third] = joinable.invite("n2")
    for token in (second, third):
        assert has_message(hasys("join", token, "--base-dir", tmp_path / "second").stderr, "join_client.token_expired")


def test_unknown_token_is_reported(hasys: Run, joinable: JoinableCluster, tmp_path: Path) -> None:
    from hasys.api.join.token import create_token

    joinable.invite("n2")
    result = hasys("join", create_token("127.0.0.1", joinable.port), "--base-dir", tmp_path / "second")
    assert (result.exit_code, has_message(result.stderr, "join_client.unknown_token", address="127.0.0.1")) == (
        1,
        True,
    ), result.output


def test_unreachable_join_server_exits_with_3_and_suggests_fix(
    hasys: Run, joinable: JoinableCluster, tmp_path: Path
) -> None:
    from hasys.api.join.token import create_token

    result = hasys("join", create_token("127.0.0.1", joinable.port), "--base-dir", tmp_path / "second")
    assert (result.exit_code, has_message(result.stderr, "join_client.server_restarted")) == (3, True)


def test_init_on_member_starts_join_server_and_prints_join_commands(
    hasys: Run, joinable: JoinableCluster, tmp_path: Path
) -> None:
    nodes = ["--node=n1=127.0.0.1", "--node=n2=240.0.0.2", "--witness=w=240.0.0.3"]
    result = hasys("init", "--cluster", "shop", *nodes, "--join-port", joinable.port)
    assert result.exit_code == 0, result.output
    for name in ("n2", "w"):
        assert any(
            f"on {name}: " in line and f"hasys join 127.0.0.1-{joinable.port}-" in line
            for line in result.stdout.splitlines()
        )
    assert (tmp_path / "etc" / "shop" / "n1" / "node.yaml").exists()
    assert yaml.safe_load((tmp_path / "etc" / "shop" / "client" / "client.yaml").read_text())["cluster"] == "shop"
    assert read_validity(tmp_path / "etc" / "shop" / "n1" / "node.crt").not_after > time.time()


@proves("T46")
def test_token_is_prompted_for_to_keep_it_out_of_process_list(
    hasys: Run, joinable: JoinableCluster, tmp_path: Path
) -> None:
    [token] = joinable.invite("n2")
    result = hasys("join", "--base-dir", tmp_path / "second", text=f"{token}\n")
    assert (result.exit_code, has_message(result.stdout, "cli_join.joined", node="n2")) == (0, True), result.output


def test_concurrent_join_is_refused(hasys: Run, joinable: JoinableCluster, tmp_path: Path) -> None:
    [token] = joinable.invite("n2")
    with exclusive_lock(tmp_path, ""):
        result = hasys("join", token, "--base-dir", tmp_path / "second")
    assert (result.exit_code, has_message(result.stderr, "join.already_running")) == (1, True), result.output


def test_join_server_dying_midway_is_reported_and_join_can_be_retried(
    hasys: Run, joinable: JoinableCluster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    [token] = joinable.invite("n2")
    save = join.JoinAttempt._save_files
    with monkeypatch.context() as patched:
        patched.setattr(join.JoinAttempt, "_save_files", lambda *args: (save(*args), joinable.kill()))
        result = hasys("join", token, "--base-dir", tmp_path / "second")
    assert result.exit_code == 3, result.output
    assert has_message(result.stderr, "join_client.connection_lost")
    again = hasys("join", token, "--base-dir", tmp_path / "second")
    assert has_message(again.stderr, "join_client.connection_refused")
    [newer] = joinable.invite("n2")
    assert hasys("join", newer, "--base-dir", tmp_path / "second").exit_code == 0


def test_join_server_inherits_no_descriptors_from_caller(joinable: JoinableCluster) -> None:
    """Otherwise a caller that reads a pipe until end of file would block for an hour."""
    read_fd, write_fd = os.pipe()
    os.set_inheritable(write_fd, True)
    with open(read_fd, "rb") as pipe:
        joinable.invite("n2")
        os.close(write_fd)
        assert pipe.read() == b""


def test_init_without_local_address_writes_nothing_to_etc(hasys: Run, tmp_path: Path) -> None:
    result = hasys("init", "--cluster", "shop", "--node=n1=240.0.0.1", "--node=n2=240.0.0.2")
    assert (result.exit_code, has_message(result.stderr, "init.no_local_address")) == (1, True)
    assert not (tmp_path / "etc").exists()


def test_init_with_out_prints_start_commands_with_and_without_systemd(hasys: Run, tmp_path: Path) -> None:
    members = "--node=n1=127.0.0.1:21411", "--node=n2=127.0.0.1:21421", "--witness=w=127.0.0.1:21431"
    output = hasys("init", "--cluster", "shop", *members, "--save-to", tmp_path / "out").stdout
    for name, verb in (("n1", "node"), ("w", "witness")):
        config = node_paths.CLUSTERS_DIR / "shop" / name / "node.yaml"
        assert f"hasys install --config {config} --start" in output
        assert f"hasys {verb} run --config {config}" in output


def test_init_checks_join_port_before_writing(hasys: Run, joinable: JoinableCluster, tmp_path: Path) -> None:
    nodes = ("--node=n1=127.0.0.1", "--node=n2=240.0.0.2")
    with socket.create_server(("127.0.0.1", joinable.port)):
        result = hasys("init", "--cluster", "shop", *nodes, "--join-port", joinable.port)
    assert (result.exit_code, has_message(result.stderr, "init.join_port_in_use")) == (1, True), result.output
    assert not (tmp_path / "etc").exists()
