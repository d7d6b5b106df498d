"""Test ``NetlinkListener``, which cheaply detects changes of the kernel's IP addresses."""

import os
import subprocess
import threading
from collections.abc import Iterator

import pytest

from hasys.resources.virtual_ip.netlink_listener import NetlinkListener
from tests.support.lab.network import ip, private_network

pytestmark = [pytest.mark.lab, pytest.mark.skipif(os.geteuid() != 0, reason="needs root")]


@pytest.fixture
def listener() -> Iterator[NetlinkListener]:
    with private_network():
        instance = NetlinkListener()
        yield instance
        instance.close()


def test_poll_reports_change_only_when_an_address_is_added_or_deleted(listener: NetlinkListener) -> None:
    assert listener.poll_for_address_changes()
    assert not listener.poll_for_address_changes()
    for command in ("add", "del"):
        for address in ("10.9.0.7/32", "fd09::7/128"):
            ip("address", command, address, "dev", "lo")
            assert listener.poll_for_address_changes()
            assert not listener.poll_for_address_changes()


def test_address_dump_spanning_many_buffers_is_read_completely(listener: NetlinkListener) -> None:
    batch = "\n".join(f"address add 10.8.{net}.{n}/32 dev lo" for net in range(8) for n in range(1, 255))
    subprocess.run(["ip", "-batch", "-"], input=batch, text=True, check=True)
    assert listener.poll_for_address_changes()
    assert not listener.poll_for_address_changes()
    ip("address", "del", "10.8.7.254/32", "dev", "lo")
    assert listener.poll_for_address_changes()


def test_wait_returns_on_change_and_on_close() -> None:
    with private_network():
        listener = NetlinkListener()
        ip("address", "add", "10.9.0.7/32", "dev", "lo")
        assert listener.wait()
        waiter = threading.Thread(target=listener.wait)
        waiter.start()
        listener.close()
        waiter.join(5)
        assert not waiter.is_alive()
