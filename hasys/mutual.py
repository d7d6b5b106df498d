"""TLS between nodes: each end shows the certificate that the cluster's own authority gave it."""

from __future__ import annotations

import ssl
from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import Any

from hasys.model.errors import HasysError
from hasys.validity import is_clock_behind

_NO_CHECK_TIME = ssl.VerifyFlags(0x200000)  # X509_V_FLAG_NO_CHECK_TIME, X509_VERIFY_PARAM_set_flags(3)


class NotANodeCertificate(HasysError):
    """The certificate is no node's."""


def tls_context(ca: Path, certificate: Path, key: Path, *, server: bool) -> ssl.SSLContext:
    """Mutual TLS 1.3 within the cluster's own authority. Who the peer is, is checked by name afterwards.

    A machine without a battery for its clock boots in 1970. Every certificate "begins later" then, and none has ended:
    such a clock proves nothing, so the member takes part without it, until it is set.
    """
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER if server else ssl.PROTOCOL_TLS_CLIENT)
    context.minimum_version = ssl.TLSVersion.TLSv1_3
    context.check_hostname = False
    context.verify_mode = ssl.CERT_REQUIRED
    context.load_verify_locations(ca)
    context.load_cert_chain(certificate, key)
    if is_clock_behind(certificate):
        context.verify_flags |= _NO_CHECK_TIME
    return context


def node_name(certificate: Mapping[str, Any] | None) -> str:
    """The node's name in its certificate, as ``getpeercert`` gives it. Raises :class:`NotANodeCertificate`."""
    parts: Iterable[Any] = (certificate or {}).get("subject", ())
    subject = {key: value for part in parts for key, value in part}
    if subject.get("organizationalUnitName") != "node" or "commonName" not in subject:
        raise NotANodeCertificate(f"the certificate of {subject.get('commonName', 'nobody')} is no node's certificate")
    return str(subject["commonName"])
