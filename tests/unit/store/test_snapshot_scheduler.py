"""Test which changes make a store take an early snapshot."""

from __future__ import annotations

from collections.abc import Callable

from hasys.store.snapshot_scheduler import SnapshotScheduler
from hasys.v1 import objects_pb2 as pb
from tests.support.store.builders import CommandLog, group, operation, vip


def test_changes_are_collected_into_one_snapshot_and_only_if_the_cluster_has_a_manager() -> None:
    log, timers = CommandLog(), list[Callable[[], None]]()
    scheduler = SnapshotScheduler(log.machine, lambda: None, lambda delay, callback: timers.append(callback))
    log.machine.subscribe(scheduler.on_change)
    log.must_put(group())
    assert not timers

    log.must_put(pb.Object(manager=pb.Manager(metadata=pb.Metadata(name="office"))))
    log.must_put(vip())
    log.assign(node="n1", epoch=1)
    timers.pop()()
    log.must_put(operation("switchover"))
    assert not timers

    log.assign(node="n2", epoch=2)
    assert len(timers) == 1
