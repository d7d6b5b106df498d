"""The names in the certificates that hasys issues by itself."""

import re

ISSUER_ROLE = "issuer"
"""The role (OU) with which a machine proves on the certificate channel that it has the CA key."""
RENEWING, FIXED = "renewing", "fixed"
"""The lifetime policies, in the ``title`` of a client's subject. Without one, only an operator renews a client."""
FIRST_FINGERPRINT = "dnQualifier"
"""The attribute in which a manager's renewed certificate states the fingerprint under which it is enrolled."""
CA_REPLACEMENT = "cluster.ca"
"""The subject under which a replacement of the CA is recorded as an unfinished command."""
TUNNEL_SERVER_NAME = "tunnel.hasys"
"""The name in the ClientHello that distinguishes the API tunnel from a consensus connection."""
FIRST_CA = "first"
"""The ID of the CA that ``hasys init`` created."""


def ca_id(serial_number: str) -> str:
    """Return the ID of the CA whose subject has this ``serialNumber``. It is safe in a file name and a host name."""
    return serial_number if re.fullmatch("[0-9a-f]{16}", serial_number) else FIRST_CA


def retired_identity_file(ca: str) -> str:
    """Return the name of the file, next to a member's certificate, with its identity under the CA of this ID."""
    return f"retired-ca-{ca_id(ca)}.pem"


def server_admin_name(server: str) -> str:
    """Return the name in the administrator's certificate that a server receives when it joins."""
    return f"admin-{server}"[:63]
