"""Tests for members with a wrong clock, such as one that boots in 1970, when no certificate is valid yet."""

import datetime
import ssl
import time
from pathlib import Path

import pytest

from hasys.node.certificates.pki import CertificateAuthority
from hasys.store.log.connections import describe_refusal, tls_context
from hasys.util.certificate_validity import read_validity
from tests.support.messages import starts_with_message


def write_tls_files(path: Path, issuer: CertificateAuthority, name: str) -> tuple[Path, Path, Path]:
    path.mkdir()
    issued = issuer.issue_node_certificate(name, ["192.0.2.1"])
    files = path / "ca.crt", path / "node.crt", path / "node.key"
    for file, content in zip(
        files, (issuer.issued.certificate_pem, issued.certificate_pem, issued.key_pem), strict=True
    ):
        file.write_bytes(content)
    return files


def handshake(server: ssl.SSLContext, client: ssl.SSLContext) -> None:
    """Perform a TLS handshake in memory. Raise ``ssl.SSLError`` if either end rejects the other."""
    to_server, to_client = ssl.MemoryBIO(), ssl.MemoryBIO()
    ends = [client.wrap_bio(to_client, to_server), server.wrap_bio(to_server, to_client, server_side=True)]
    for _ in range(3):
        for end in ends:
            try:
                end.do_handshake()
            except ssl.SSLWantReadError:
                continue


def test_clock_before_own_certificate_does_not_lock_member_out(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    # All certificates become valid in a year.
    monkeypatch.setattr("hasys.node.certificates.pki._BACKDATE", datetime.timedelta(days=-365))
    issuer = CertificateAuthority.create("shop", "shop-1")
    server = tls_context(*write_tls_files(tmp_path / "w", issuer, "w"), server=True)
    client = tls_context(*write_tls_files(tmp_path / "n1", issuer, "n1"), server=False)
    handshake(server, client)


def test_certificates_are_backdated_by_years_to_tolerate_wrong_clocks(tmp_path: Path) -> None:
    """A clock may be years ahead when the cluster is created, or behind later. The API must still accept the result."""
    _, certificate, _ = write_tls_files(tmp_path / "n1", CertificateAuthority.create("shop", "shop-1"), "n1")
    assert read_validity(certificate).not_before < time.time() - 9 * 365 * 86_400


def test_slow_clock_at_cluster_creation_does_not_shorten_certificate_lifetime(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    now = time.time() + 3 * 365 * 86_400
    monkeypatch.setattr("hasys.node.certificates.pki._current_time_lower_bound", lambda: now)
    ca, certificate, _ = write_tls_files(tmp_path / "n1", CertificateAuthority.create("shop", "shop-1"), "n1")
    assert read_validity(certificate).not_after > now + 700 * 86_400
    assert read_validity(ca).not_after > now + 3600 * 86_400


@pytest.mark.parametrize("expired", ["n1", "n2"])
def test_expired_certificate_does_not_lock_member_out(tmp_path: Path, expired: str) -> None:
    """The end that refuses it could not tell whether its own clock is ahead."""
    issuer, files = CertificateAuthority.create("shop", "shop-1"), {}
    for name in ("n1", "n2"):
        with pytest.MonkeyPatch.context() as patch:
            if name == expired:
                patch.setattr("hasys.node.certificates.pki.LEAF_LIFETIME", datetime.timedelta(seconds=-1))
            files[name] = write_tls_files(tmp_path / name, issuer, name)
    handshake(tls_context(*files["n1"], server=True), tls_context(*files["n2"], server=False))


def test_certificate_of_another_ca_is_refused_with_a_reason(tmp_path: Path) -> None:
    ours, theirs = (CertificateAuthority.create(name, f"{name}-1") for name in ("shop", "mail"))
    client = tls_context(*write_tls_files(tmp_path / "n1", ours, "n1"), server=False)
    server = tls_context(*write_tls_files(tmp_path / "n2", theirs, "n2"), server=True)
    with pytest.raises(ssl.SSLCertVerificationError) as refusal:
        handshake(server, client)
    assert starts_with_message(describe_refusal(refusal.value), "store_transport.other_ca")
    assert describe_refusal(ConnectionResetError()) == describe_refusal(None) == ""
