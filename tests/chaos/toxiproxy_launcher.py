"""Provide a Toxiproxy server for tests: the real one at ``TOXIPROXY_ADDRESS`` (``HOST:PORT``) if set, or else a
fake.
"""

import os
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager

ADDRESS_VARIABLE = "TOXIPROXY_ADDRESS"


@contextmanager
def toxiproxy_server() -> Iterator[str]:
    """Yield the address of the server. The fake runs as a separate process that is terminated on exit."""
    if address := os.environ.get(ADDRESS_VARIABLE):
        yield address
        return
    argv = [sys.executable, "-m", "tests.chaos.fake_toxiproxy", "127.0.0.1:0"]
    with subprocess.Popen(argv, stdout=subprocess.PIPE, text=True) as process:
        try:
            assert process.stdout is not None
            yield process.stdout.readline().strip()
        finally:
            process.terminate()
