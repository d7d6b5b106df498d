"""Test which changes make a store take an early snapshot."""

from collections.abc import Callable

from hasys.store.snapshot_scheduler import EVENT_DELAY_SECONDS, MIN_DELAY_SECONDS, SnapshotScheduler
from hasys.v1 import objects_pb2 as pb
from hasys.v1.store_pb2 import Mutation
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


def test_events_are_collected_for_longer_and_do_not_delay_a_change() -> None:
    log, delays = CommandLog(), list[float]()
    log.must_put(pb.Object(manager=pb.Manager(metadata=pb.Metadata(name="office"))))
    log.machine.subscribe(SnapshotScheduler(log.machine, lambda: None, lambda delay, _: delays.append(delay)).on_change)
    for reason in ("MonitorFailed", "MonitorRecovered"):
        assert log.apply(Mutation(record=pb.Event(reason=reason))).done
    log.must_put(group())
    assert delays == [EVENT_DELAY_SECONDS, MIN_DELAY_SECONDS]
