"""Tests for the primary's schedule of checkpoints, and its record of them when the nodes of the group change."""

from itertools import count
from unittest.mock import Mock

import pytest

from hasys.directories.protocol.checkpoints import CheckpointManager
from hasys.directories.protocol.connected_replica_state import ReplicationLimits


class Checkpoints:
    """The checkpoints of the primary n1 in a group of three nodes."""

    def __init__(self) -> None:
        numbers, self.replica = count(), Mock(node="n1")
        nodes = frozenset({"n1", "n2", "n3"})
        self.manager = CheckpointManager(
            self.replica, nodes, lambda size: next(numbers).to_bytes(size), Mock(), Mock(), Mock(), frozenset
        )

    def complete_on(self, *nodes: str) -> bytes:
        name = self.manager.open(b"", Mock())
        for node in nodes:
            self.manager.on_durable(node, name)
        return name


@pytest.mark.parametrize("returns", [False, True])
def test_log_is_truncated_past_the_checkpoint_of_a_node_that_has_left_the_group(returns: bool) -> None:
    checkpoints = Checkpoints()
    checkpoints.complete_on("n1", "n2", "n3")
    checkpoints.manager.nodes -= {"n3"}
    last = checkpoints.complete_on("n1", "n2")
    if returns:
        checkpoints.manager.nodes |= {"n3"}
        checkpoints.complete_on("n1", "n2")
    checkpoints.replica.log.drop_before.assert_called_with(last)


@pytest.mark.parametrize(("is_waiting", "expected"), [(False, [102, 107]), (True, [102, 132])])
def test_checkpoint_spares_the_first_writes_and_a_waiting_application(is_waiting: bool, expected: list[int]) -> None:
    manager, due = Checkpoints().manager, []
    for now in range(100, 135):
        manager.dirty = now > 100
        if manager.start_next_interval_if_due(now, min(now, 105), ReplicationLimits(), is_waiting):
            due.append(now)
    assert due == expected


def test_late_report_of_a_node_that_has_left_the_group_is_ignored() -> None:
    checkpoints = Checkpoints()
    checkpoints.manager.nodes -= {"n3"}
    assert not checkpoints.manager.is_durable_on("n3", checkpoints.complete_on("n3"))
