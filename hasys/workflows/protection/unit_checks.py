"""Choose the check with which a monitor watches one unit of an application."""

from __future__ import annotations

from typing import Any

from hasys.model.service_protection import UnitProfile

_SMTP_PORT = 25
_IS_LISTENING = 'test -S "$0" && grep -qF "/${0##*/}" /proc/net/unix'
"""Compares only the file name, because the kernel lists the path that the server used, such as one below /var/run."""


def choose_check(part: UnitProfile, *, has_address: bool, is_front: bool) -> dict[str, Any]:
    """Return the fields of a Monitor that select its check, or none if the state of the unit is all that is known."""
    endpoint, listener = part.local_endpoint, part.main_listener
    if part.check_command:
        return {"script": {"command": list(part.check_command)}, "timeout": "10s"}
    if listener is not None and listener.protocol == "tcp" and has_address and (is_front or not endpoint):
        return _check_port(listener.port) | {"atVirtualIP": True}
    if endpoint.startswith("/"):
        return {"script": {"command": ["sh", "-c", _IS_LISTENING, endpoint]}}
    if endpoint:
        host, _, port = endpoint.rpartition(":")
        return _check_port(int(port), host=host)
    return {"process": {"names": [part.unsupervised_program]}} if part.unsupervised_program else {}


def _check_port(port: int, **fields: str) -> dict[str, Any]:
    if port == _SMTP_PORT:  # The children of a dead Postfix keep its port open. A greeting can wait for DNS.
        return {"tcp": {**fields, "port": port, "expect": "220"}, "timeout": "60s"}
    return {"tcp": {**fields, "port": port}}
