"""Test that the code under test cannot reach the host's network from a worker thread."""

import os

import anyio
import pytest
from anyio import to_thread

from tests.support.lab.network import private_network

pytestmark = [pytest.mark.lab, pytest.mark.skipif(os.geteuid() != 0, reason="needs root")]

NAMESPACE = "/proc/thread-self/ns/net"


def test_worker_threads_follow_the_test_into_its_namespace_and_back() -> None:
    host = anyio.run(to_thread.run_sync, os.readlink, NAMESPACE)
    with private_network():
        assert anyio.run(to_thread.run_sync, os.readlink, NAMESPACE) == os.readlink(NAMESPACE) != host
    assert anyio.run(to_thread.run_sync, os.readlink, NAMESPACE) == host
