"""Test that a receiver stays correct while it reads and truncates in the background, and releases objects late."""

from collections import Counter
from contextlib import suppress
from functools import cache, partial
from typing import Any

import pytest

from hasys.directories.protocol import receiver
from hasys.directories.protocol.changes import Attributes, AttributesChanged, Written
from hasys.directories.protocol.environment_interfaces import Callback
from hasys.directories.protocol.messages import Located
from hasys.directories.protocol.resync_receiver import LocatedObjects
from hasys.directories.protocol.storage_interfaces import ApplyError, ObjectStore, TouchedRange
from tests.sim.directories.scripted import ScriptedWorld
from tests.sim.directories.world import Node, run_simulation


@pytest.mark.parametrize("write_back", [False, True])
def test_background_work_may_complete_in_any_order(monkeypatch: pytest.MonkeyPatch, write_back: bool) -> None:
    start_worker, calls = Node.start_worker, Counter[str]()

    def start_with_background(node: Node, *args: Any, **options: Any) -> None:
        start_worker(node, *args, **options)
        process, rng = node.process, node.world.rng

        def prefetch(message: Located | Written, on_done: Callback) -> bool:
            calls[type(message).__name__] += 1
            if delay := rng.choice((0, 0.001, 0.02, 0.3)):
                process.later(delay, on_done)
            return bool(delay)

        def start_truncation(objects: ObjectStore, change: AttributesChanged, on_done: Callback) -> Callback:
            @cache
            def truncate() -> None:
                calls["truncation"] += 1
                with suppress(ApplyError):
                    objects.apply(AttributesChanged(change.id, Attributes(size=change.attributes.size)))

            # A disk that is this slow is a fault, and the replicas are compared only after all faults have ended.
            delay = rng.choice((0.001, 0.02, 0.3, 8 if node.world.faults_enabled else 0.3))
            process.later(delay, truncate)
            process.later(delay + 0.01, on_done)
            return truncate

        def release(located: LocatedObjects) -> None:
            if located.forget_some(1):
                calls["release"] += 1
                process.later(1, lambda: release(located))

        def call_soon(callback: Callback) -> None:
            calls["handshake"] += 1
            process.later(rng.choice((0, 0.05)), callback)

        if node.receiver is not None:
            node.receiver.prefetch, node.receiver.release_located = prefetch, release
            node.receiver.start_truncation = partial(start_truncation, node.receiver.replica.objects)
            node.receiver.call_soon = call_soon

    monkeypatch.setattr(Node, "start_worker", start_with_background)
    monkeypatch.setattr(receiver, "RELEASES_PER_STEP", 1)
    for seed in range(12):
        run_simulation(seed, prepare=lambda world: setattr(world, "write_back", write_back))
    assert calls.keys() == {"Located", "Written", "truncation", "release", "handshake"}


def test_truncation_ends_before_its_receiver_becomes_the_primary() -> None:
    world, events = ScriptedWorld(), list[str]()
    world.create("file")
    world.write("file", "abcdefgh")
    standby, id = world.nodes["n2"].receiver, world.object_id("file")
    assert standby is not None
    standby.start_truncation = lambda *_: partial(events.append, "waited")
    assert not world.submit((TouchedRange(id, 4, 4),), AttributesChanged(id, Attributes(size=4)), id)
    assert (events, world.read_text("file", "n2")) == ([], "abcdefgh")
    standby.stop("promoted")
    assert (events, world.read_text("file", "n2")) == (["waited"], "abcd")
