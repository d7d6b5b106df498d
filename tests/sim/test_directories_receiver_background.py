"""Test that a receiver stays correct while it reads objects in the background and releases them late."""

from __future__ import annotations

from collections import Counter
from typing import Any

import pytest

from hasys.directories.protocol.environment_interfaces import Callback
from hasys.directories.protocol.messages import Located
from hasys.directories.protocol.resync_receiver import LocatedObjects
from tests.sim.directories.world import Node, run_simulation


@pytest.mark.parametrize("write_back", [False, True])
def test_prefetches_may_complete_in_any_order(monkeypatch: pytest.MonkeyPatch, write_back: bool) -> None:
    start_worker, calls = Node.start_worker, Counter[str]()

    def start_with_background(node: Node, *args: Any, **options: Any) -> None:
        start_worker(node, *args, **options)
        process, rng = node.process, node.world.rng

        def prefetch(_: Located, on_done: Callback) -> bool:
            calls["prefetch"] += 1
            if delay := rng.choice((0, 0.001, 0.02, 0.3)):
                process.later(delay, on_done)
            return bool(delay)

        def release(located: LocatedObjects) -> None:
            if located.forget_some(1):
                calls["release"] += 1
                process.later(1, lambda: release(located))

        if node.receiver is not None:
            node.receiver.prefetch_located, node.receiver.release_located = prefetch, release

    monkeypatch.setattr(Node, "start_worker", start_with_background)
    for seed in range(12):
        run_simulation(seed, prepare=lambda world: setattr(world, "write_back", write_back))
    assert calls.keys() == {"prefetch", "release"}
