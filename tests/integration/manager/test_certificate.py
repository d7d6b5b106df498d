"""Tests that the web UI's certificate is acceptable to browsers and is reloaded without a restart."""

from __future__ import annotations

import ssl
from datetime import timedelta
from pathlib import Path

import pytest
from cryptography import x509

from hasys.manager import certificate
from hasys.manager.certificate import CertificateReloader, ensure_certificate
from hasys.util.certificate_validity import read_validity


def load_certificate(directory: Path) -> x509.Certificate:
    return x509.load_pem_x509_certificate((directory / "page.crt").read_bytes())


def presented_certificate(context: ssl.SSLContext) -> x509.Certificate:
    """Perform an in-memory TLS handshake and return the certificate that the server presents."""
    to_server, to_client = ssl.MemoryBIO(), ssl.MemoryBIO()
    client_context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    client_context.check_hostname, client_context.verify_mode = False, ssl.CERT_NONE
    client = client_context.wrap_bio(to_client, to_server, server_hostname="localhost")
    server = context.wrap_bio(to_server, to_client, server_side=True)
    for side in (client, server, client, server):
        try:
            side.do_handshake()
        except ssl.SSLWantReadError:
            continue
    der = client.getpeercert(binary_form=True)
    assert der is not None
    return x509.load_der_x509_certificate(der)


def test_certificate_meets_apple_lifetime_limit_and_names_this_host(tmp_path: Path) -> None:
    ensure_certificate(tmp_path)
    validity = read_validity(tmp_path / "page.crt")
    assert validity.not_after - validity.not_before <= 825 * 86400
    names = load_certificate(tmp_path).extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    assert "localhost" in names.get_values_for_type(x509.DNSName)
    assert "127.0.0.1" in map(str, names.get_values_for_type(x509.IPAddress))


@pytest.mark.parametrize("lifetime", [timedelta(days=3650), timedelta(days=30)])
def test_certificate_is_recreated_when_lifetime_is_too_long_or_ends_soon(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, lifetime: timedelta
) -> None:
    with monkeypatch.context() as patch:
        patch.setattr(certificate, "LIFETIME", lifetime)
        ensure_certificate(tmp_path)
    old = load_certificate(tmp_path)
    ensure_certificate(tmp_path)
    new = load_certificate(tmp_path)
    assert new != old
    ensure_certificate(tmp_path)
    assert load_certificate(tmp_path) == new


def test_reloader_loads_new_certificate_and_ignores_invalid_one(tmp_path: Path) -> None:
    files = ensure_certificate(tmp_path)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(*files)
    reloader = CertificateReloader(context, files, self_signed=False)
    files[0].unlink()
    reloader.reload()
    ensure_certificate(tmp_path)
    reloader.reload()
    new = load_certificate(tmp_path)
    assert presented_certificate(context) == new
    files[0].write_text("half a file")
    reloader.reload()
    assert presented_certificate(context) == new
