"""The TLS certificate of the web interface: self-signed or provided by the user, and reloaded when it changes."""

import asyncio
import datetime
import ipaddress
import logging
import socket
import ssl
from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from pathlib import Path

from cryptography import x509
from cryptography.exceptions import UnsupportedAlgorithm
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

from hasys.model.coded_messages import msg
from hasys.model.errors import ConfigRefused
from hasys.portable.sockets import interface_addresses
from hasys.util.certificate_validity import EXPIRY_WARNING_SECONDS, read_validity
from hasys.util.files import read_or_empty, replace_files

log = logging.getLogger("hasys.manager")

LIFETIME = datetime.timedelta(days=820)
"""macOS and iOS reject a certificate that is valid for more than 825 days, even if the user trusts it."""
RELOAD_INTERVAL_SECONDS = 3600.0
"""How often the certificate files are checked for changes."""


class CertificateReloader:
    """Loads a changed certificate into the server's TLS context without a restart."""

    def __init__(
        self,
        context: ssl.SSLContext,
        files: tuple[Path, Path],
        *,
        self_signed: bool,
        names: Callable[[], Sequence[str]] = tuple,
    ) -> None:
        """Watch ``files``, the certificate and its key.

        A ``self_signed`` certificate is renewed before it expires, and when it lacks one of the ``names``.
        """
        self._names = names
        self._context = context
        self._files = files
        self._self_signed = self_signed
        self._loaded_mtimes = self._mtimes()

    async def run(self) -> None:
        """Check for a new certificate periodically until cancelled."""
        while True:
            await asyncio.sleep(RELOAD_INTERVAL_SECONDS)
            await asyncio.to_thread(self.reload)

    def reload(self) -> None:
        """Load the certificate if its files have changed. An invalid one is logged, and the old one stays in use."""
        try:
            if self._self_signed:
                ensure_certificate(self._files[0].parent, self._names())
            if (mtimes := self._mtimes()) != self._loaded_mtimes:
                self._loaded_mtimes = mtimes
                check_certificate(*self._files)  # A failed load would leave the context without a key.
                self._context.load_cert_chain(*self._files)
                log.info("loaded the new TLS certificate from %s", self._files[0])
        except (OSError, ConfigRefused) as error:  # includes ssl.SSLError
            log.error("cannot load %s, keeping the previous TLS certificate: %s", self._files[0], error)

    def _mtimes(self) -> list[int]:
        return [file.stat().st_mtime_ns for file in self._files]


def check_certificate(certificate: Path, key: Path) -> None:
    """Raise ``ConfigRefused`` unless a TLS server can use this certificate with this key."""
    try:
        ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER).load_cert_chain(certificate, key, password="")
    except OSError as error:  # includes ssl.SSLError
        raise ConfigRefused(
            msg(
                "manager_server.certificate_unusable",
                "cannot use {certificate} with {key}: {error}; give a PEM certificate and its unencrypted key",
                certificate=certificate,
                key=key,
                error=error.strerror or error,
            )
        ) from None


def ensure_certificate(directory: Path, hosts: Sequence[str] = ()) -> tuple[Path, Path]:
    """Return the paths of a self-signed certificate and its key in ``directory``, creating them if necessary.

    The certificate is valid for this machine and for the names and addresses in ``hosts``.
    """
    certificate, key = directory / "page.crt", directory / "page.key"
    if not (_is_usable(certificate, key) and all(is_valid_for(certificate, host) for host in hosts)):
        certificate_pem, key_pem = _create_self_signed(hosts)
        replace_files({certificate: (certificate_pem, 0o644), key: (key_pem, 0o600)})
    return certificate, key


def is_valid_for(certificate: Path, host: str) -> bool:
    """Return whether a PEM certificate names this host or address, directly or by a wildcard."""
    try:
        extensions = x509.load_pem_x509_certificate(read_or_empty(certificate)).extensions
        names = extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    except ValueError, x509.ExtensionNotFound:
        return False
    return _to_general_name(host) in names or _to_general_name(f"*.{host.partition('.')[2]}") in names


def _is_usable(certificate: Path, key: Path) -> bool:
    """Return whether the certificate fits the key, is not about to expire, and has a lifetime that browsers accept.

    Earlier versions created certificates with a longer lifetime. Those are replaced.
    """
    try:
        check_certificate(certificate, key)
        serialization.load_pem_private_key(key.read_bytes(), None)  # OpenSSL checks only the key's public part.
        period = read_validity(certificate)
    except ConfigRefused, ValueError, UnsupportedAlgorithm:
        return False
    now = datetime.datetime.now(datetime.UTC).timestamp()
    return (
        period.not_after - now > EXPIRY_WARNING_SECONDS
        and period.not_after - period.not_before <= LIFETIME.total_seconds()
    )


def _create_self_signed(hosts: Sequence[str]) -> tuple[bytes, bytes]:
    """Return a new certificate and its private key, both in PEM format."""
    key = ec.generate_private_key(ec.SECP256R1())
    host = socket.gethostname()
    name = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, host[:64])])
    not_before = datetime.datetime.now(datetime.UTC) - datetime.timedelta(days=1)
    names = list(dict.fromkeys(map(_to_general_name, (host, "localhost", *_local_addresses(), *hosts))))
    certificate = (
        x509.CertificateBuilder()
        .subject_name(name)
        .issuer_name(name)
        .public_key(key.public_key())
        .serial_number(x509.random_serial_number())
        .not_valid_before(not_before)
        .not_valid_after(not_before + LIFETIME)
        .add_extension(x509.SubjectAlternativeName(names), critical=False)
        .add_extension(x509.BasicConstraints(ca=False, path_length=None), critical=True)
        .add_extension(x509.ExtendedKeyUsage([ExtendedKeyUsageOID.SERVER_AUTH]), critical=False)
        .sign(key, hashes.SHA256())
    )
    key_pem = key.private_bytes(
        serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
    )
    return certificate.public_bytes(serialization.Encoding.PEM), key_pem


def _local_addresses() -> Iterable[str]:
    """Return the addresses of this machine, so that a browser that trusts the certificate accepts each of them."""
    addresses: list[str] = []
    with suppress(OSError):  # a sandbox may forbid netlink
        addresses = [address for address in interface_addresses() if not ipaddress.ip_address(address).is_link_local]
    return dict.fromkeys(("127.0.0.1", "::1", *addresses))


def _to_general_name(host: str) -> x509.GeneralName:
    try:
        return x509.IPAddress(ipaddress.ip_address(host))
    except ValueError:
        return x509.DNSName(host if host.isascii() else host.encode("idna").decode("ascii"))
