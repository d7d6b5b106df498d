"""Extend the connection timeouts of members to one minute.

Without KVM and on a busy host, a TLS handshake in a guest can take that long.
``python -m tests.e2e.vm.patient ARGS...`` runs ``hasys ARGS...`` with these timeouts.
"""

import sys

from hasys.store.log import peer_connection_acceptor, transport

TIMEOUT_SECONDS = 60.0
CLIENT_FACTOR = 10.0
"""The factor by which the command's own connection timeouts are extended."""


def extend_timeouts() -> None:
    peer_connection_acceptor.HANDSHAKE_TIMEOUT_SECONDS = transport.CONNECT_TIMEOUT_SECONDS = TIMEOUT_SECONDS


if __name__ == "__main__":
    from hasys.api.client.rpc_caller import ServerPool
    from hasys.cli.main import app

    extend_timeouts()
    ServerPool._timeout_scale = lambda _: CLIENT_FACTOR
    app(sys.argv[1:], prog_name="hasys")
