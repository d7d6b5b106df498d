"""Detect blocking calls on event loops.

A wait for a disk, a program, another machine or a sleep would stall every other task of the process. A blocking call on
the loop of an agent, a guard or a store raises ``BlockingError`` in any test that runs that code in the test process.
Reading small files that exist only in memory is allowed.
"""

from functools import cache

from blockbuster import BlockBusterFunction

from hasys.util import commands

BLOCKING_CALLS = (
    "time.sleep",
    "os.fsync",
    "os.fdatasync",
    "subprocess.Popen.wait",
    "subprocess.Popen.communicate",
    f"{commands.__name__}.Process.wait",
    f"{commands.__name__}.Process.lines",
    "socket.getaddrinfo",
)
SOCKET_CALLS = ("accept", "connect", "recv", "recvfrom", "sendall")
"""The socket methods that may block unless the socket is non-blocking."""
WATCHED_PACKAGES = [
    *(f"hasys.{part}" for part in ("api", "guard", "monitors", "reconciler", "resources", "store", "node.telemetry")),
    *(f"hasys.features.{feature}.agent" for feature in ("backups", "drills", "migration")),
]


@cache
def forbid() -> None:
    """Make blocking calls on an event loop raise for the rest of this process's lifetime."""
    socket_predicates = {
        f"socket.socket.{name}": lambda sock, *_, **__: not sock.getblocking() for name in SOCKET_CALLS
    }
    for name, is_allowed in {**dict.fromkeys(BLOCKING_CALLS, lambda *_, **__: False), **socket_predicates}.items():
        call = BlockBusterFunction(None, name, scanned_modules=WATCHED_PACKAGES, can_block_predicate=is_allowed)
        # Restore is a command with no loop of its own.
        call.can_block_in("hasys/store/backup_restore.py", "restore").activate()
