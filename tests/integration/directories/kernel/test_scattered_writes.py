"""Test that real workers converge after power losses during scattered writes to a huge sparse file."""

import os
import signal
from pathlib import Path

import pytest

from hasys.directories.protocol.intent_announcer import BUSY_REGION_MISSES
from hasys.directories.protocol.storage_interfaces import EXTENT_BYTES
from tests.support.directories.environment import Node, create_environment, fsync_files, wait_until

pytestmark = pytest.mark.skipif(os.geteuid() != 0, reason="mounting needs root")

PAGE_BYTES = 64 << 10
OFFSETS = [2 * i * EXTENT_BYTES + PAGE_BYTES for i in range(2 * BUSY_REGION_MISSES - 8)]


def read_pages(node: Node) -> list[bytes]:
    with (node.path / "image").open("rb") as file:
        return [os.pread(file.fileno(), PAGE_BYTES, offset) for offset in OFFSETS]


@pytest.mark.parametrize(("write_back", "both"), [(False, False), (True, False), (False, True)])
def test_resync_finds_the_pages_that_a_power_loss_discarded(tmp_path: Path, write_back: bool, both: bool) -> None:
    with create_environment(tmp_path, loss_timeout=2.0, direct=True, write_back=("data",) * write_back) as pair:
        n1, n2 = pair.nodes
        for node in pair.nodes:
            node.create_disk(600)
        with (n1.path / "image").open("wb") as file:
            file.truncate(1 << 40)
        pair.start()
        pair.wait_in_sync(n1, n2)
        pages = [os.urandom(PAGE_BYTES) for _ in OFFSETS]
        with (n1.path / "image").open("r+b") as file:
            for offset, page in zip(OFFSETS, pages, strict=True):
                os.pwrite(file.fileno(), page, offset)
        wait_until(lambda: read_pages(n2) == pages, "n2 has the pages")
        if both:
            n2.worker.send_signal(signal.SIGSTOP)  # It must not notice the loss of n1.
        n1.lose_power()
        if both:
            fsync_files(n2.path)
            n2.lose_power()
            n2.start()
            pair.permit(n2)
        n2.promote()
        n1.start()
        pair.wait_in_sync(n1, n2)
        assert read_pages(n1) == pages
