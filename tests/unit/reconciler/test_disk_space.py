"""Test the warning about a nearly full disk."""

import os

import pytest

from hasys.reconciler.monitoring.disk_space import DiskSpaceWatcher
from hasys.v1 import monitors_pb2 as mpb
from tests.support.messages import has_message


def disk(blocks=1000, inodes=1000):
    return os.statvfs_result((4096, 4096, 1000, blocks, blocks, 1000, inodes, inodes, 0, 255))


@pytest.mark.parametrize(("scarce", "code"), [("blocks", "disk_space.low"), ("inodes", "disk_space.few_inodes")])
def test_shortage_is_reported_once_and_resolved_by_a_later_agent(tmp_path, scarce, code):
    events, metrics = [], mpb.NodeFigures()
    for free in (101, 99, 101, 99, 0, 1000):
        watcher = DiskSpaceWatcher(tmp_path, tmp_path, lambda *event: events.append(event))
        watcher.update(disk(**{scarce: free}))
    assert [reason for reason, _ in events] == ["DiskSpaceLow", "ProblemResolved"]
    assert has_message(events[0][1], code)
    watcher.add_metrics(metrics)
    assert metrics.state_disk.free_bytes == 4_096_000
