"""The names in the certificates that hasys issues by itself."""

from __future__ import annotations

ISSUER_ROLE = "issuer"
"""The role (OU) with which a machine proves on the certificate channel that it has the CA key."""
RENEWING, FIXED = "renewing", "fixed"
"""The lifetime policies, in the ``title`` of a client's subject. Without one, only an operator renews a client."""
FIRST_FINGERPRINT = "dnQualifier"
"""The attribute in which a manager's renewed certificate states the fingerprint under which it is enrolled."""
CA_REPLACEMENT = "cluster.ca"
"""The subject under which a replacement of the CA is recorded as an unfinished command."""


def server_admin_name(server: str) -> str:
    """Return the name in the administrator's certificate that a server receives when it joins."""
    return f"admin-{server}"[:63]
