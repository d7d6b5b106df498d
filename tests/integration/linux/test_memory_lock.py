"""Tests for freezing long-lived objects so that the garbage collector does not scan them repeatedly."""

import gc
import weakref
from collections.abc import Iterator

import pytest

from hasys.linux import memory_lock
from tests.proofs import proves


class LongLived:
    """An object that stays in memory for a long time."""


@pytest.fixture
def busy(monkeypatch: pytest.MonkeyPatch) -> Iterator[list[bool]]:
    """Freeze survivors as for a large heap, and yield a list whose last item determines whether the process is busy."""
    monkeypatch.setattr(memory_lock, "SMALL_HEAP_OBJECTS", 0)
    states = [True]
    with memory_lock.freeze_gc_survivors(lambda: states[-1]):
        yield states


def make_cycle() -> weakref.ref[LongLived]:
    """Create a reference cycle that only the garbage collector can free, and return a weak reference to it."""
    instance = LongLived()
    instance.itself = instance  # type: ignore[attr-defined]
    return weakref.ref(instance)


@proves("L3")
@pytest.mark.usefixtures("busy")
def test_survivors_of_full_collection_are_not_rescanned_and_are_freed_when_dropped() -> None:
    survivors = [LongLived() for _ in range(1000)]
    reference = weakref.ref(survivors[0])
    gc.collect()
    assert not any(isinstance(tracked, LongLived) for tracked in gc.get_objects())
    survivors.clear()
    assert reference() is None


@pytest.mark.usefixtures("busy")
def test_cycle_created_after_freeze_is_collected() -> None:
    gc.collect()
    reference = make_cycle()
    gc.collect()
    assert reference() is None


def test_frozen_cycle_is_collected_when_process_becomes_idle(busy: list[bool]) -> None:
    survivor = LongLived()
    survivor.itself = survivor  # type: ignore[attr-defined]
    reference = weakref.ref(survivor)
    gc.collect()
    del survivor
    gc.collect()
    assert reference() is not None
    busy.append(False)
    gc.collect()
    assert reference() is None
