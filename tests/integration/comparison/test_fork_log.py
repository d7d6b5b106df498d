"""The search in the ring buffers of the fork log."""

import subprocess
import sys

SEARCH = """
import mmap
from hasys.linux.fork_log import ForkLog

buffer = mmap.mmap(-1, 10 * mmap.PAGESIZE, flags=mmap.MAP_PRIVATE)
buffer.resize(9 * mmap.PAGESIZE)  # Nothing is mapped behind it now.
log = ForkLog()
log.close()
log._buffers.append(buffer)
for filler in range(256):
    buffer[:] = bytes([filler]) * len(buffer)
    assert log.parent_of(8506) == 0
"""


def test_search_does_not_read_past_the_mapping() -> None:
    assert subprocess.run([sys.executable, "-c", SEARCH], check=False).returncode == 0
