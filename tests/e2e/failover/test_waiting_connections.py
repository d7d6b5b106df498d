"""Test that no client is refused while a service that listens late moves to another node (J9)."""

import socket
import sys
import threading
from collections import Counter
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

import pytest

from hasys.lab.cluster import address_manifest, application_manifest, group_manifest
from hasys.lab.shell import enter_netns
from tests.proofs import proves
from tests.support.lab.environment import lab_or_skip
from tests.support.lab.instrumented import Cluster, Lab

pytestmark = [pytest.mark.lab, pytest.mark.timeout(180)]

ADDRESSES, PORT = ("10.77.0.100", "fd77::100"), 8000
SERVER = f"""
import signal, socket, sys, time
time.sleep(1.5)
listener = socket.create_server(("::", {PORT}), family=socket.AF_INET6, dualstack_ipv6=True, backlog=1000)
signal.signal(signal.SIGTERM, lambda *_: (listener.close(), time.sleep(0.5), sys.exit()))
while True:
    listener.accept()[0].close()
"""
"""A server that listens only after hasys counts it as started, and stops listening before it exits."""


def connect(address: str) -> str:
    try:
        socket.create_connection((address, PORT), timeout=60).close()
    except OSError as e:
        return type(e).__name__
    return "connected"


@contextmanager
def connecting_clients(lab: Lab) -> Iterator[Counter[str]]:
    """Open a connection to each address every 0.1 s during the block, and count the outcomes when it ends."""
    outcomes, stop = Counter[str](), threading.Event()

    def run() -> None:
        with ThreadPoolExecutor(400, initializer=enter_netns, initargs=(lab.client.netns,)) as pool:
            attempts = []
            while not stop.wait(0.1):
                attempts += [pool.submit(connect, address) for address in ADDRESSES]
        outcomes.update(attempt.result() for attempt in attempts)

    thread = threading.Thread(target=run)
    thread.start()
    try:
        yield outcomes
    finally:
        stop.set()
        thread.join()


@pytest.mark.deep
@pytest.mark.parametrize("option", ["", ", virtualMAC: auto"], ids=["own MAC", "virtual MAC"])
@proves("J9")
def test_j9_no_connection_is_refused_in_a_switchover_or_after_a_power_loss(option: str) -> None:
    with lab_or_skip() as lab:
        cluster = Cluster(lab)
        cluster.start()
        cluster.wait_ready()
        cluster.apply(
            group_manifest()
            + address_manifest(f"{ADDRESSES[0]}/24{option}")
            + address_manifest(f"{ADDRESSES[1]}/64{option}", "web-ip6")
            + application_manifest([sys.executable, "-c", SERVER], extra={"after": ["web-ip", "web-ip6"]})
        )
        cluster.wait_settled("web")
        with connecting_clients(lab) as outcomes:
            cluster.hasys("switchover", "web")
            active = cluster.wait_settled("web")
        assert list(outcomes) == ["connected"]
        with connecting_clients(lab) as outcomes:
            lab.power_off(active)
            cluster.wait_running("web", next(node for node in cluster.nodes if node != active))
        assert outcomes["connected"]
        assert not outcomes["ConnectionRefusedError"]
