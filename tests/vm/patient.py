"""Members that give each other a minute to connect: without KVM, beside other work, a guest takes so long to encrypt.

``python -m tests.vm.patient WORDS...`` is ``hasys WORDS...`` with that patience.
"""

from __future__ import annotations

import sys

from hasys.store.raft import accepting, transport

TIMEOUT_SECONDS = 60.0
CLIENT_FACTOR = 10.0
"""The factor by which the command's own connection timeouts are extended."""


def extend_timeouts() -> None:
    accepting.HANDSHAKE_TIMEOUT_SECONDS = transport.CONNECT_TIMEOUT_SECONDS = TIMEOUT_SECONDS


if __name__ == "__main__":
    from hasys.api.client.calling import ServerPool
    from hasys.cli.main import app

    extend_timeouts()
    ServerPool._timeout_scale = lambda _: CLIENT_FACTOR
    app(sys.argv[1:], prog_name="hasys")
