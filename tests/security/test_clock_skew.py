"""Tests for members with a wrong clock, such as one that boots in 1970, when no certificate is valid yet."""

from __future__ import annotations

import datetime
import ssl
import time
from pathlib import Path

import pytest

from hasys.node.certificates.pki import CertificateAuthority
from hasys.store.log.connections import certificate_validity_advice, tls_context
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


def test_expired_certificate_is_rejected_when_clock_is_plausible(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    issuer = CertificateAuthority.create("shop", "shop-1")
    client = tls_context(*write_tls_files(tmp_path / "n1", issuer, "n1"), server=False)
    monkeypatch.setattr("hasys.node.certificates.pki.LEAF_LIFETIME", datetime.timedelta(seconds=-1))
    server = tls_context(*write_tls_files(tmp_path / "n2", issuer, "n2"), server=True)
    with pytest.raises(ssl.SSLCertVerificationError, match="has expired"):
        handshake(server, client)


def test_both_ends_describe_certificate_date_error(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    issuer = CertificateAuthority.create("shop", "shop-1")
    server = tls_context(*write_tls_files(tmp_path / "w", issuer, "w"), server=True)
    monkeypatch.setattr("hasys.node.certificates.pki.LEAF_LIFETIME", datetime.timedelta(seconds=-1))
    client = tls_context(*write_tls_files(tmp_path / "n1", issuer, "n1"), server=False)
    to_server, to_client = ssl.MemoryBIO(), ssl.MemoryBIO()
    client_end, server_end = (
        client.wrap_bio(to_client, to_server),
        server.wrap_bio(to_server, to_client, server_side=True),
    )
    with pytest.raises(ssl.SSLWantReadError):
        client_end.do_handshake()
    with pytest.raises(ssl.SSLWantReadError):
        server_end.do_handshake()
    client_end.do_handshake()  # With TLS 1.3 the client finishes before the server has checked its certificate.
    with pytest.raises(ssl.SSLError) as refusal:
        server_end.do_handshake()
    assert starts_with_message(certificate_validity_advice(refusal.value), "store_transport.peer_certificate_expired")
    with pytest.raises(ssl.SSLError) as alert:
        client_end.read(1)
    assert starts_with_message(certificate_validity_advice(alert.value), "store_transport.own_certificate_expired")
    assert certificate_validity_advice(ConnectionResetError()) == certificate_validity_advice(None) == ""
