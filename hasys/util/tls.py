"""Mutual TLS between nodes, in which each side presents a certificate issued by the cluster's CA."""

import ssl
from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import Any

from hasys.model import key_generation
from hasys.model.certificate_names import ca_id
from hasys.model.coded_messages import msg
from hasys.model.errors import HasysError
from hasys.util.files import check_regular

NO_CHECK_TIME = ssl.VerifyFlags(0x200000)  # X509_V_FLAG_NO_CHECK_TIME, X509_VERIFY_PARAM_set_flags(3)


class NotANodeCertificate(HasysError):
    """The certificate does not belong to a node."""


def cluster_protocol(cluster_id: str) -> str:
    """Return the ALPN protocol name with which a member names its cluster when it connects to a consensus port.

    A shared witness selects the cluster by this name before the handshake. Other servers ignore it.
    """
    return f"hasys:{cluster_id}"


def tls_context(ca: Path, certificate: Path, key: Path, *, server: bool) -> ssl.SSLContext:
    """Return a context for mutual TLS 1.3 with the cluster's CA. The caller checks the peer's name afterwards.

    Validity periods are ignored. A member's identity ends with its membership, and a wrong clock must not end it.
    """
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER if server else ssl.PROTOCOL_TLS_CLIENT)
    context.minimum_version = ssl.TLSVersion.TLSv1_3
    context.check_hostname = False
    context.verify_mode = ssl.CERT_REQUIRED
    for file in (ca, certificate, key):
        check_regular(file)
    context.load_verify_locations(ca)
    context.load_cert_chain(certificate, key)
    context.verify_flags |= NO_CHECK_TIME
    return context


def node_name(certificate: Mapping[str, Any] | None) -> str:
    """Return the node name in a certificate from ``getpeercert``. Raise :class:`NotANodeCertificate` if it has none."""
    subject = _subject(certificate)
    if subject.get("organizationalUnitName") != "node" or "commonName" not in subject:
        raise NotANodeCertificate(
            msg(
                "peer_certificate.not_a_node",
                "the certificate of {name} is not a node certificate",
                name=subject.get("commonName", "(unnamed)"),
            )
        )
    return str(subject["commonName"])


def peer_role(certificate: Mapping[str, Any] | None) -> str:
    """Return the role in a certificate from ``getpeercert``."""
    return _subject(certificate).get("organizationalUnitName", "")


def peer_key_generation(certificate: Mapping[str, Any] | None) -> int:
    """Return the key generation (:mod:`hasys.model.key_generation`) of a certificate from ``getpeercert``."""
    return key_generation.parse(_subject(certificate).get(key_generation.SUBJECT_ATTRIBUTE, ""))


def peer_ca_id(certificate: Mapping[str, Any] | None) -> str:
    """Return the ID of the CA that has issued a certificate from ``getpeercert``."""
    return ca_id(_subject(certificate, "issuer").get("serialNumber", ""))


def _subject(certificate: Mapping[str, Any] | None, field: str = "subject") -> dict[str, str]:
    parts: Iterable[Any] = (certificate or {}).get(field, ())
    return {key: value for part in parts for key, value in part}
