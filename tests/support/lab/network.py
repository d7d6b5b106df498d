"""A private network namespace for the thread that runs a test."""

import ctypes
import os
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager

from tests.support.worker_threads import retire_worker_threads

CLONE_NEWNET = 0x40000000


def ip(*argv: str) -> str:
    """Run ip(8) and return its output."""
    return subprocess.run(["ip", *argv], check=True, capture_output=True, text=True).stdout


@contextmanager
def private_network() -> Iterator[None]:
    """Enter a new namespace that has eth0 (10.9.0.1/24), whose veth peer is ``far``.

    Threads and processes that are started in the block inherit the namespace.
    """
    libc = ctypes.CDLL(None, use_errno=True)
    original_namespace = os.open("/proc/thread-self/ns/net", os.O_RDONLY)
    assert libc.unshare(CLONE_NEWNET) == 0, os.strerror(ctypes.get_errno())
    try:
        retire_worker_threads()
        ip("link", "add", "eth0", "type", "veth", "peer", "name", "far")
        for link in ("lo", "eth0", "far"):
            ip("link", "set", link, "up")
        ip("address", "add", "10.9.0.1/24", "dev", "eth0")
        yield
    finally:
        assert libc.setns(original_namespace, CLONE_NEWNET) == 0
        os.close(original_namespace)
        retire_worker_threads()
