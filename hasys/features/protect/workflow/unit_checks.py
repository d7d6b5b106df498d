"""Choose the check with which a monitor watches one unit of an application."""

from typing import Any

from hasys.model.service_protection import UnitProfile

_SMTP_PORT = 25
_IS_LISTENING = 'test -S "$0" && grep -qF "/${0##*/}" /proc/net/unix'
"""Compares only the file name, because the kernel lists the path that the server used, such as one below /var/run."""
_REQUESTS = {
    "postgresql": r"\0\0\0\10\4\322\26\60",  # GSSENCRequest, which it answers without a login or a log entry
    "redis": r"PING\r\n",
    "memcached": r"version\r\n" * 3,  # With SASL, it reacts only to the 24 bytes of a binary header.
    "mongodb": r"GET / HTTP/1.0\r\n\r\n",  # It explains that this is not its HTTP port.
}
"""For each kind of database, a request in the notation of printf. The kernel accepts connections for a frozen one.

MariaDB is asked by its own client (``check_command``), because it blocks a host that does not finish its logins.
"""
_ANSWERS_AT_PORT = 'exec 3<>"/dev/tcp/${HASYS_ADDRESS:-$0}/$1" && printf "$2" >&3 && { read -r -n 1 <&3 || true; }'
"""Waits for any reply, or for the end of the connection, which is how a server that requires TLS replies."""
_ANSWERS_AT_SOCKET = (
    f"{_IS_LISTENING} || exit 1; perl -MIO::Socket::UNIX -e 1 2>/dev/null || exit 0; exec perl -MIO::Socket::UNIX -e "
    """'$s = IO::Socket::UNIX->new($ARGV[0]) or die "$!\\n"; shutdown $s, 1; sysread $s, $_, 1' "$0\""""
)
"""Ends its side of a connection, and waits for the server to react. A shell alone cannot connect to a Unix socket."""


def choose_check(part: UnitProfile, *, has_address: bool, is_front: bool) -> dict[str, Any]:
    """Return the fields of a Monitor that select its check, or none if the state of the unit is all that is known."""
    endpoint, listener = part.local_endpoint, part.main_listener
    if part.check_command:
        return {"script": {"command": list(part.check_command)}}
    if listener is not None and listener.protocol == "tcp" and has_address and (is_front or not endpoint):
        return (ask_database(part.engine, listener.port) or _check_port(listener.port)) | {"atVirtualIP": True}
    if endpoint.startswith("/") and part.engine:
        return {"script": {"command": ["sh", "-c", _ANSWERS_AT_SOCKET, endpoint]}}
    if endpoint.startswith("/"):
        return {"script": {"command": ["sh", "-c", _IS_LISTENING, endpoint]}}
    if endpoint:
        host, _, port = endpoint.rpartition(":")
        return ask_database(part.engine, int(port), host) or _check_port(int(port), host=host)
    return {"process": {"names": [part.unsupervised_program]}} if part.unsupervised_program else {}


def ask_database(engine: str, port: int, host: str = "127.0.0.1") -> dict[str, Any]:
    """Return the fields of a Monitor that needs a reply from a database, or none for any other service."""
    if engine not in _REQUESTS:
        return {}
    command = ["bash", "-c", _ANSWERS_AT_PORT, host, str(port), _REQUESTS[engine]]
    return {"script": {"command": command}}


def _check_port(port: int, **fields: str) -> dict[str, Any]:
    if port == _SMTP_PORT:  # The children of a dead Postfix keep its port open. A greeting can wait for DNS.
        return {"tcp": {**fields, "port": port, "expect": "220"}, "timeout": "60s"}
    return {"tcp": {**fields, "port": port}}
