"""The names in the certificates that hasys issues by itself."""

from __future__ import annotations


def server_admin_name(server: str) -> str:
    """Return the name in the administrator's certificate that a server receives when it joins."""
    return f"admin-{server}"[:63]
