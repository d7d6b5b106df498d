"""Tests for showing, renewing and issuing certificates with ``hasys cluster cert``."""

import datetime
import json
import re
import stat
from pathlib import Path

import pytest
import yaml
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec

from hasys.config import node_yaml_parser as node_config
from hasys.node.certificates import pki
from hasys.node.certificates.pki import CertificateAuthority, common_name, organizational_unit, read_certificate
from tests.support.cli.fixtures import Run
from tests.support.messages import has_message, pattern


def test_show_lists_every_certificate_in_directory_with_expiry(hasys: Run, cluster_dir: Path) -> None:
    rows = json.loads(hasys("cluster", "cert", "show", cluster_dir / "n1", "-o", "json").stdout)
    assert [(row["role"], row["name"], row["state"]) for row in rows] == [
        ("authority", "demo CA", "valid"), ("node", "n1", "valid"),
    ]  # fmt: skip
    assert rows[1]["daysLeft"] == pki.LEAF_LIFETIME.days
    assert rows[1]["addresses"] == ["127.0.0.1"]


@pytest.mark.parametrize(("hours", "days"), [(730 * 24 + 1, 730), (730 * 24 - 1, 730), (3, 0), (-3, 0), (-20, -1)])
def test_days_left_are_rounded_to_nearest_day(
    hasys: Run, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, hours: int, days: int
) -> None:
    monkeypatch.setattr(pki, "LEAF_LIFETIME", datetime.timedelta(hours=hours))
    assert hasys("init", "--cluster", "c", "--node", "n1=127.0.0.1", "--save-to", tmp_path / "c").exit_code == 0
    (row,) = json.loads(hasys("cluster", "cert", "show", tmp_path / "c" / "n1" / "node.crt", "-o", "json").stdout)
    assert row["daysLeft"] == days


def test_show_without_argument_shows_the_current_context(hasys: Run, cluster_dir: Path) -> None:
    result = hasys("cluster", "cert", "show", "--context", cluster_dir / "client" / "client.yaml")
    assert result.exit_code == 0
    assert "admin" in result.stdout


def test_show_fails_when_a_certificate_is_expired(hasys: Run, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(pki, "LEAF_LIFETIME", -datetime.timedelta(hours=1))
    out = tmp_path / "old"
    assert hasys("init", "--cluster", "c", "--node", "n1=127.0.0.1", "--save-to", out).exit_code == 0
    result = hasys("cluster", "cert", "show", out / "n1")
    assert result.exit_code == 1
    assert "expired" in result.stdout
    assert has_message(result.stderr, "cli_cert.expired")


@pytest.mark.parametrize(("directory", "file"), [("n1", "node"), ("client", "client")])
def test_renew_keeps_subject_and_rotates_key(hasys: Run, cluster_dir: Path, directory: str, file: str) -> None:
    path = cluster_dir / directory / f"{file}.crt"
    before, key_before = read_certificate(path), path.with_suffix(".key").read_bytes()
    result = hasys("cluster", "cert", "renew", cluster_dir / directory, "--ca", cluster_dir / "ca")
    assert result.exit_code == 0, result.output
    after = read_certificate(path)
    assert after.subject == before.subject
    assert after.serial_number != before.serial_number
    assert path.with_suffix(".key").read_bytes() != key_before
    assert stat.S_IMODE(path.with_suffix(".key").stat().st_mode) == 0o600
    assert not list((cluster_dir / directory).glob(".*"))
    if directory == "n1":
        assert hasys("cluster", "cert", "show", cluster_dir / "n1", "-o", "json").stdout.count("127.0.0.1") == 1
        assert node_config.load(cluster_dir / "n1").name == "n1"


def test_renew_accepts_several_members_at_once(hasys: Run, cluster_dir: Path) -> None:
    members = [cluster_dir / name for name in ("n1", "n2", "client")]
    before = [next(member.glob("*.key")).read_bytes() for member in members]
    result = hasys("cluster", "cert", "renew", *members, "--ca", cluster_dir / "ca")
    assert result.exit_code == 0, result.output
    assert len(re.findall(pattern("cli_cert.renewed"), result.stdout)) == 3
    assert all(next(member.glob("*.key")).read_bytes() != old for member, old in zip(members, before, strict=True))


def test_renew_with_ca_of_another_cluster_is_refused(hasys: Run, cluster_dir: Path, tmp_path: Path) -> None:
    other = tmp_path / "other"
    assert hasys("init", "--cluster", "demo", "--node", "n1=127.0.0.1", "--save-to", other).exit_code == 0
    before = (cluster_dir / "n1" / "node.crt").read_bytes()
    result = hasys("cluster", "cert", "renew", cluster_dir / "n1", "--ca", other / "ca")
    assert result.exit_code == 1
    assert has_message(result.stderr, "cli_cert.other_cluster")
    assert (cluster_dir / "n1" / "node.crt").read_bytes() == before


@pytest.mark.parametrize(("options", "role"), [([], "person"), (["--user"], "person"), (["--admin"], "admin")])
def test_issue_creates_working_context_for_another_user(
    hasys: Run, cluster_dir: Path, tmp_path: Path, options: list[str], role: str
) -> None:
    out = tmp_path / "bob"
    assert (
        hasys("cluster", "cert", "issue", "bob", *options, "--ca", cluster_dir / "ca", "--save-to", out).exit_code == 0
    )
    settings = yaml.safe_load((out / "client.yaml").read_text())
    assert settings == yaml.safe_load((cluster_dir / "client" / "client.yaml").read_text())
    certificate = read_certificate(out / "client.crt")
    assert (pki.organizational_unit(certificate), pki.common_name(certificate)) == (role, "bob")
    ca = CertificateAuthority.load(cluster_dir / "ca").issued.certificate
    certificate.verify_directly_issued_by(ca)
    assert hasys("cluster", "cert", "issue", "bob", "--ca", cluster_dir / "ca", "--save-to", out).exit_code == 1


def test_issue_refuses_both_roles(hasys: Run, cluster_dir: Path, tmp_path: Path) -> None:
    result = hasys(
        "cluster",
        "cert",
        "issue",
        "bob",
        "--user",
        "--admin",
        "--ca",
        cluster_dir / "ca",
        "--save-to",
        tmp_path / "bob",
    )
    assert has_message(result.stderr, "cli_cert.user_or_admin")
    assert not (tmp_path / "bob").exists()


@pytest.mark.parametrize("text", ["since: 2026-02-31", "a: " + "[" * 5000, "cluster: [", "[]", f"a: {'9' * 5000}"])
def test_unreadable_client_settings_are_reported_in_one_line(
    hasys: Run, cluster_dir: Path, tmp_path: Path, text: str
) -> None:
    (cluster_dir / "client" / "client.yaml").write_text(text)
    result = hasys("cluster", "cert", "issue", "bob", "--ca", cluster_dir / "ca", "--save-to", tmp_path / "bob")
    assert result.exit_code == 1
    assert result.stderr.count("\n") == 1
    assert has_message(result.stderr, "cli_cert.invalid_client_settings")


@pytest.mark.parametrize("broken", [b"", b"-----BEGIN EC PRIVATE KEY-----\nAAAA\n-----END EC PRIVATE KEY-----\n"])
def test_corrupt_ca_key_is_reported_in_one_line(hasys: Run, cluster_dir: Path, broken: bytes) -> None:
    (cluster_dir / "ca" / "ca.key").write_bytes(broken)
    result = hasys("cluster", "cert", "renew", cluster_dir / "n1", "--ca", cluster_dir / "ca")
    assert result.exit_code == 1
    assert result.stderr.count("\n") == 1
    assert "ca.key" in result.stderr


@pytest.mark.parametrize("name", ["kim", "김철수"])
def test_renew_keeps_role_and_name_of_personal_certificate(
    hasys: Run, cluster_dir: Path, tmp_path: Path, name: str
) -> None:
    out = tmp_path / "own"
    assert (
        hasys("cluster", "cert", "issue", name, "--user", "--ca", cluster_dir / "ca", "--save-to", out).exit_code == 0
    )
    assert hasys("cluster", "cert", "renew", out, "--ca", cluster_dir / "ca").exit_code == 0
    certificate = read_certificate(out / "client.crt")
    assert (organizational_unit(certificate), common_name(certificate)) == ("person", name)


@pytest.mark.parametrize("name", ["a=b", "a/b", "kim\nadmin", "x" * 65])
def test_issue_refuses_name_that_is_invalid_in_a_certificate(
    hasys: Run, cluster_dir: Path, tmp_path: Path, name: str
) -> None:
    result = hasys(
        "cluster", "cert", "issue", name, "--user", "--ca", cluster_dir / "ca", "--save-to", tmp_path / "own"
    )
    assert (result.exit_code, result.stderr.count("\n")) == (1, 1), result.output
    assert not (tmp_path / "own").exists()


def test_renew_refuses_certificate_that_the_ca_did_not_sign(hasys: Run, cluster_dir: Path) -> None:
    ca = CertificateAuthority.load(cluster_dir / "ca").issued.certificate
    path = cluster_dir / "client" / "client.crt"
    genuine, other_key = read_certificate(path), ec.generate_private_key(ec.SECP256R1())
    forged = x509.CertificateBuilder(
        ca.subject, genuine.subject, other_key.public_key(), 1, ca.not_valid_before_utc, ca.not_valid_after_utc
    ).sign(other_key, hashes.SHA256())
    path.write_bytes(forged.public_bytes(serialization.Encoding.PEM))
    before = {file: file.read_bytes() for file in path.parent.iterdir()}
    result = hasys("cluster", "cert", "renew", path.parent, "--ca", cluster_dir / "ca")
    assert result.exit_code == 1
    assert has_message(result.stderr, "cli_cert.not_signed_by_ca")
    assert {file: file.read_bytes() for file in path.parent.iterdir()} == before


def test_renew_accepts_expired_certificate(hasys: Run, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    out = tmp_path / "old"
    with monkeypatch.context() as patch:
        patch.setattr(pki, "LEAF_LIFETIME", -datetime.timedelta(hours=1))
        assert hasys("init", "--cluster", "c", "--node", "n1=127.0.0.1", "--save-to", out).exit_code == 0
    assert hasys("cluster", "cert", "show", out / "n1").exit_code == 1
    assert hasys("cluster", "cert", "renew", out / "n1", "--ca", out / "ca").exit_code == 0
    assert hasys("cluster", "cert", "show", out / "n1").exit_code == 0
