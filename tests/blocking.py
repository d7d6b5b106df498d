"""No loop waits: a disk, a program, another machine or a sleep would keep every other task of its process waiting.

Whoever waits in the loop of an agent, a guard or a store gets a ``BlockingError``, in each test whose loop runs that
code in the process of the test. Small files that only memory holds may be read.
"""

from __future__ import annotations

from blockbuster import BlockBusterFunction

BLOCKING_CALLS = (
    "time.sleep",
    "os.fsync",
    "os.fdatasync",
    "subprocess.Popen.wait",
    "subprocess.Popen.communicate",
    "socket.getaddrinfo",
)
SOCKET_CALLS = ("accept", "connect", "recv", "recvfrom", "sendall")
"""What a socket does at once, or after a wait unless it was told not to."""
WATCHED_PACKAGES = [
    f"hasys.{part}" for part in ("api", "guard", "monitors", "reconciler", "resources", "store", "telemetry")
]


def forbid() -> None:
    """From now on, in this process."""
    socket_predicates = {
        f"socket.socket.{name}": lambda sock, *_, **__: not sock.getblocking() for name in SOCKET_CALLS
    }
    for name, is_allowed in {**dict.fromkeys(BLOCKING_CALLS, lambda *_, **__: False), **socket_predicates}.items():
        call = BlockBusterFunction(None, name, scanned_modules=WATCHED_PACKAGES, can_block_predicate=is_allowed)
        call.can_block_in("hasys/store/restore.py", "restore").activate()  # a command, with no loop of its own
