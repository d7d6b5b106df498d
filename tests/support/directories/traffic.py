"""Count the bytes that a worker exchanges with its primary, and those that it reads."""

import re
from pathlib import Path
from subprocess import check_output

from tests.support.directories.environment import Node


def connection_bytes(receiver: Node) -> int:
    """Return the bytes of a receiver's current connection in both directions, including the overhead of TLS."""
    sockets = check_output(["ss", "-Htin", "state", "established", f"sport = :{receiver.port}"], text=True)
    counts = re.findall(r"bytes_(?:acked|received):(\d+)", sockets)
    assert counts, f"{receiver.name} has no connection"
    return sum(map(int, counts))


def disk_read_bytes(node: Node, event_loop_only: bool = False) -> int:
    """Return the bytes that a worker, or only its main thread, has read from disks."""
    assert node.worker is not None
    process = Path(f"/proc/{node.worker.pid}")
    counters = (process / f"task/{process.name}" if event_loop_only else process) / "io"
    return int(dict(line.split(": ") for line in counters.read_text("ascii").splitlines())["read_bytes"])
