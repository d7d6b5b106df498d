"""The application of the chaos test. It records a heartbeat every few milliseconds, to detect violations of S1b.

``python app.py DIRECTORY`` appends the monotonic time to DIRECTORY/<host name>, as 8 bytes of nanoseconds. All machines
of the lab share that clock, so the files show whether two instances ran at once.
"""

import socket
import struct
import sys
import time
from pathlib import Path

INTERVAL_SECONDS = 0.005
"""The pause between two heartbeats."""


def main() -> None:
    """Record heartbeats until the process is killed."""
    with (Path(sys.argv[1]) / socket.gethostname()).open("ab", buffering=0) as file:
        while True:
            file.write(struct.pack("!Q", time.monotonic_ns()))
            time.sleep(INTERVAL_SECONDS)


def read_heartbeats(file: Path, since: float) -> list[float]:
    """Return the heartbeats of one machine from ``since`` on, in monotonic seconds."""
    data = file.read_bytes() if file.exists() else b""
    complete_bytes = len(data) // 8 * 8
    return [t for (n,) in struct.iter_unpack("!Q", data[:complete_bytes]) if (t := n / 1e9) >= since]


if __name__ == "__main__":
    main()
