"""Refuse scripts that replicate a Redis which would restart without its data.

When a MASTER is lost, keepalived always promotes a BACKUP. hasys cannot without a quorum or while failover is paused,
and the replica then copies whatever the MASTER has after its restart.
"""

import os
from contextlib import suppress
from pathlib import Path

from hasys.features.migration.importing.keepalived.result import KeepalivedImport
from hasys.model.coded_messages import msg

_SERVERS = ("redis-server", "valkey-server", "keydb-server")


def block_volatile_replication(result: KeepalivedImport) -> None:
    """Add a blocker for each script that makes Redis a replica, if a server on this machine has no append-only file."""
    for pid in _find_volatile_servers()[:1] if result.replication_lines else ():
        text = msg(
            "keepalived.redis_without_aof",
            t"this script replicates Redis, and the server with process ID {pid} has no append-only file, so a MASTER "
            t"that restarts while hasys cannot fail over would erase its replica; on every node, send it "
            t"'CONFIG SET appendonly yes' and then 'CONFIG REWRITE'",
        )
        result.blockers = dict.fromkeys(result.replication_lines, text) | result.blockers


def _find_volatile_servers() -> list[int]:
    found = []
    for process in Path("/proc").glob("[0-9]*"):
        with suppress(OSError):  # The process has exited, or belongs to another user.
            is_server = (process / "comm").read_bytes().strip().decode(errors="replace") in _SERVERS
            if is_server and b"[sentinel]" not in (process / "cmdline").read_bytes() and not _has_open_log(process):
                found.append(int(process.name))
    return sorted(found)


def _has_open_log(process: Path) -> bool:
    for descriptor in (process / "fd").iterdir():
        with suppress(FileNotFoundError):  # A client has disconnected.
            if ".aof" in os.path.basename(descriptor.readlink()):
                return True
    return False
