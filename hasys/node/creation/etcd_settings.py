"""The connection settings for an external etcd, as ``hasys init`` receives them and member directories store them."""

import time
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from cryptography import x509
from cryptography.hazmat.primitives.serialization import load_pem_private_key
from cryptography.x509.oid import ExtendedKeyUsageOID

from hasys.config import EtcdConfig
from hasys.config.node_yaml_parser import HOST_PORT
from hasys.model.coded_messages import msg
from hasys.model.errors import ConfigRefused, Refused
from hasys.node.certificates.pki import read_certificate
from hasys.util.files import PUBLIC_MODE, create_and_sync_file

FILE_NAMES = {"ca": "etcd-ca.crt", "certificate": "etcd-client.crt", "key": "etcd-client.key"}
"""The file name for each field of node.yaml. The files lie next to node.yaml, so that ``hasys join`` transfers them."""
ETCD_PROFILE = "wan"
"""The timing profile of a cluster that uses etcd.

An etcd election takes one to two seconds, during which etcd accepts no writes. Shorter leases would expire.
"""


@dataclass(frozen=True, slots=True)
class EtcdAccess:
    """The etcd endpoints and the content of the TLS files that a client needs."""

    servers: tuple[str, ...]
    files: dict[str, str]
    """The content of each file, keyed by the name of its field in node.yaml."""
    key_prefix: str = ""
    """The prefix of the cluster's keys. If empty, it is ``/hasys/`` followed by the cluster ID."""

    def write(self, directory: Path) -> dict[str, Any]:
        """Write the TLS files into a member directory, and return the ``etcd`` section for its node.yaml."""
        for field, text in self.files.items():
            create_and_sync_file(directory / FILE_NAMES[field], text, 0o600 if field == "key" else PUBLIC_MODE)
        return {"servers": list(self.servers), **FILE_NAMES, **({"space": self.key_prefix} if self.key_prefix else {})}


def access_from_options(
    servers: Sequence[str], ca: Path | None, certificate: Path | None, key: Path | None
) -> EtcdAccess:
    """Validate the etcd options of ``hasys init`` without contacting etcd. Raises :class:`ConfigRefused`."""
    endpoints = tuple(part.strip().removeprefix("https://").rstrip("/") for text in servers for part in text.split(","))
    if not endpoints:
        raise ConfigRefused(
            msg("etcd_options.servers_required", "--store etcd requires --etcd HOST:PORT, once for each etcd server")
        )
    for server in endpoints:
        if server.startswith("http://"):
            raise ConfigRefused(
                msg(
                    "etcd_options.tls_required",
                    t"--etcd: {server}: hasys connects to etcd only over TLS; configure certificates for etcd first",
                )
            )
        if not HOST_PORT.fullmatch(server):
            raise ConfigRefused(
                msg("etcd_options.invalid_server", t"--etcd: {server!r}: expected HOST:PORT, such as 10.0.0.1:2379")
            )
    if len(set(endpoints)) != len(endpoints):
        raise ConfigRefused(msg("etcd_options.duplicate_server", "--etcd: a server is listed twice"))
    if ca is None or certificate is None or key is None:
        raise ConfigRefused(
            msg(
                "etcd_options.tls_files_required",
                "--store etcd requires --etcd-ca, --etcd-cert and --etcd-key (the same files that 'etcdctl' uses)",
            )
        )
    _check_tls_files(ca, certificate, key)
    return EtcdAccess(
        endpoints, dict(zip(FILE_NAMES, (_read_pem(file) for file in (ca, certificate, key)), strict=True))
    )


def access_from_config(etcd: EtcdConfig) -> EtcdAccess:
    """Return an existing member's etcd settings for use by a new member. Raises :class:`ConfigRefused`."""
    files = dict(zip(FILE_NAMES, map(_read_pem, (etcd.ca, etcd.certificate, etcd.key)), strict=True))
    return EtcdAccess(etcd.servers, files, etcd.space)


def _check_tls_files(ca: Path, certificate: Path, key: Path) -> None:
    """Raise :class:`ConfigRefused` if etcd would not accept these files."""
    read_certificate(ca)
    client_certificate = read_certificate(certificate)
    try:
        private_key = load_pem_private_key(key.read_bytes(), None)
    except OSError as e:
        raise ConfigRefused(f"{key}: {e.strerror}") from None
    except ValueError, TypeError:
        raise ConfigRefused(
            msg("etcd_options.invalid_key", "{path}: not an unencrypted private key in PEM format", path=key)
        ) from None
    if private_key.public_key() != client_certificate.public_key():
        raise ConfigRefused(msg("etcd_options.key_mismatch", t"{key} is not the private key of {certificate}"))
    if client_certificate.not_valid_after_utc.timestamp() < time.time():
        raise ConfigRefused(
            msg(
                "etcd_options.certificate_expired",
                "{certificate} expired on {date:%Y-%m-%d}; issue a new certificate first",
                certificate=certificate,
                date=client_certificate.not_valid_after_utc,
            )
        )
    if not _allows_client_auth(client_certificate):
        raise ConfigRefused(
            msg(
                "etcd_options.not_client_certificate",
                t"{certificate} is not a client certificate, so etcd rejects it; issue one with the key usage "
                t"clientAuth",
            )
        )


def _allows_client_auth(certificate: x509.Certificate) -> bool:
    try:
        purposes = certificate.extensions.get_extension_for_class(x509.ExtendedKeyUsage).value
    except x509.ExtensionNotFound:
        return True  # Without the extension, every usage is allowed.
    return ExtendedKeyUsageOID.CLIENT_AUTH in purposes


def _read_pem(file: Path) -> str:
    try:
        return file.read_text("ascii")
    except OSError as e:
        raise ConfigRefused(f"{file}: {e.strerror}") from None
    except ValueError:
        raise ConfigRefused(msg("etcd_options.not_pem", "{path}: not in PEM format", path=file)) from None


def check_etcd_compatibility(profile: str | None, policy: str, sites: Sequence[str]) -> None:
    """Raise :class:`Refused` for options that a cluster with its state in etcd does not support."""
    if profile not in (None, ETCD_PROFILE):
        raise Refused(
            msg(
                "etcd_options.profile_unsupported",
                "--profile {profile}: an etcd election takes longer than the leases of this profile; --store "
                "etcd requires {etcd_profile}",
                profile=profile,
                etcd_profile=ETCD_PROFILE,
            )
        )
    if policy:
        raise Refused(
            msg(
                "etcd_options.policy_unsupported",
                t"--policy {policy}: with --store etcd, the quorum of etcd decides; omit this option",
            )
        )
    if sites:
        raise Refused(
            msg(
                "etcd_options.sites_unsupported",
                "--site: a cluster that stores its state in etcd supports only one site",
            )
        )
