"""Tests that the web UI's certificate is acceptable to browsers and is reloaded without a restart."""

import ssl
from datetime import timedelta
from pathlib import Path

import pytest
from click.testing import CliRunner
from cryptography import x509

from hasys.manager import certificate
from hasys.manager.certificate import CertificateReloader, ensure_certificate
from hasys.manager.commands.manager_install_and_link import install
from hasys.manager.data_directory import DataDirectory
from hasys.manager.server import ManagerSettings, serve
from hasys.model.errors import ConfigRefused
from hasys.node.installation.manager_systemd_units import SandboxedService
from hasys.util.certificate_validity import read_validity
from tests.support.certs import issue, make_ca
from tests.support.ports import free_port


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


@pytest.fixture
def mismatched_files(tmp_path: Path) -> tuple[Path, Path]:
    """Return a certificate and the key of another certificate."""
    first, second = (issue(make_ca(), tmp_path / name, name) for name in ("first", "second"))
    return first.certificate, second.key


def test_reloader_keeps_serving_when_only_the_certificate_was_replaced(
    tmp_path: Path, mismatched_files: tuple[Path, Path]
) -> None:
    files = ensure_certificate(tmp_path)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(*files)
    reloader = CertificateReloader(context, files, self_signed=False)
    old = load_certificate(tmp_path)
    mismatched_files[0].replace(files[0])
    reloader.reload()
    assert presented_certificate(context) == old


@pytest.mark.anyio
async def test_manager_names_the_files_that_it_cannot_use(tmp_path: Path, mismatched_files: tuple[Path, Path]) -> None:
    settings = ManagerSettings(DataDirectory(tmp_path / "data"), "127.0.0.1", free_port(), certificate=mismatched_files)
    with pytest.raises(ConfigRefused, match=r"first/node\.crt with .*second/node\.key"):
        await serve(settings, print)


def test_install_leaves_the_service_alone_if_the_key_does_not_match(
    mismatched_files: tuple[Path, Path], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(SandboxedService, "start", lambda *_: pytest.fail("the service was restarted"))
    options = ["--certificate", str(mismatched_files[0]), "--key", str(mismatched_files[1])]
    assert isinstance(CliRunner().invoke(install, ["--start", *options]).exception, ConfigRefused)


def test_unit_keeps_symbolic_links_that_a_renewal_redirects(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    for name, file in zip(("live.crt", "live.key"), ensure_certificate(tmp_path), strict=True):
        (tmp_path / name).symlink_to(file)
    monkeypatch.chdir(tmp_path)
    unit = CliRunner().invoke(install, ["--certificate", "live.crt", "--key", "live.key"]).output
    assert f"LoadCredential=page.crt:{tmp_path}/live.crt\nLoadCredential=page.key:{tmp_path}/live.key\n" in unit
