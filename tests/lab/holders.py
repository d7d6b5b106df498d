"""Who has which disk and program of a group: what every machine's kernel shows, all the time. Never may two have one.

A thread of the lab's process, at ordinary priority: the instruments that ask for addresses go before it. It costs about
one hundredth of a processor, for of all processes it reads only what is new or a program of a group.
"""

from __future__ import annotations

import threading
import time
from collections import defaultdict
from collections.abc import Collection, Hashable, Iterable, Mapping
from dataclasses import dataclass, field

from hasys.lab.machine import Machine
from hasys.lab.shell import until
from hasys.lab.verdict import Hold, Overlap, together
from tests.lab.things import Disk, ExclusiveResource, ProcessTracker, Program, file_system_markers

SAMPLE_SECONDS = 0.025
"""Seconds between two looks."""
GUARD_RECOVERY_SECONDS = 30.0
"""Seconds after which a guard that was killed or frozen is there again, and has ended what it should."""


@dataclass
class UsageHistory:
    """One thing on one machine: from when to when each sign of it (a process, a mount) was there."""

    ended: list[Hold] = field(default_factory=list)
    current: dict[Hashable, Hold] = field(default_factory=dict)

    def record_sample(self, began: float, finished: float, markers: Collection[Hashable]) -> None:
        """These signs, and no others, were there at some instant between asking and answer."""
        self.ended += [
            hold for marker, hold in self.current.items() if marker not in markers
        ]  # first: somebody may be reading
        previous = self.current
        self.current = {
            s: Hold(previous[s].start, began) if s in previous else Hold(finished, finished) for s in markers
        }

    def holds(self) -> list[Hold]:
        """When the machine had it."""
        return merge_intervals([*self.current.values(), *self.ended])


class HolderMonitor:
    """Looks from the first :meth:`follow` to :meth:`close`; what it saw can be judged afterwards too."""

    running: list[HolderMonitor] = []  # noqa: RUF012  of this process, for who judges after every test
    """Those that have something to look at, until they are closed and judged."""

    def __init__(self, machines: Mapping[str, Machine]) -> None:
        self._machines = machines
        self._resources: tuple[ExclusiveResource, ...] = ()
        self._histories: defaultdict[tuple[ExclusiveResource, str], UsageHistory] = defaultdict(UsageHistory)
        self._processes: dict[str, ProcessTracker] = {}
        self._stop = threading.Event()
        self._thread: threading.Thread | None = None
        self._sampled_at = 0.0

    @property
    def closed(self) -> bool:
        return self._stop.is_set()

    def track(self, resources: Iterable[ExclusiveResource]) -> None:
        """From now on also these."""
        self._resources = tuple({*self._resources, *resources})
        if self._resources and self._thread is None:
            self._thread = threading.Thread(target=self._sample_loop, name="holders", daemon=True)
            self._thread.start()
            HolderMonitor.running.append(self)

    def close(self) -> None:
        self._stop.set()
        if self._thread is not None:
            self._thread.join()

    def overlaps(self, since: float = 0.0) -> list[tuple[ExclusiveResource, Overlap]]:
        """Every time that two machines had the same disk or program, though both had a guard."""
        overlaps = []
        for resource in self._resources:
            held = {
                name: exclude_unguarded(self._histories[resource, name].holds(), tuple(machine.struck))
                for name, machine in self._machines.items()
            }
            overlaps += [(resource, overlap) for overlap in together(held) if overlap.end > since]
        return overlaps

    def assert_never_two(self, since: float = 0.0) -> None:
        """Raises :class:`AssertionError` naming what two nodes had at once, which, and for how long."""
        self.wait_for_sample(since)
        overlaps = self.overlaps(since)
        if overlaps:
            raise AssertionError(
                "on two nodes at once: " + "; ".join(f"{resource}: {o}" for resource, o in overlaps[:5])
            )

    def wait_for_sample(self, since: float) -> None:
        """Until one was begun after that moment."""
        until(lambda: self.closed or self._sampled_at > since, 10, "a look at the disks and programs")

    def _sample_loop(self) -> None:
        while not self._stop.wait(SAMPLE_SECONDS):
            for name, machine in list(self._machines.items()):
                began = time.monotonic()
                markers = self._read_markers(machine) if machine.on else {}
                finished = time.monotonic()
                for resource in self._resources:
                    self._histories[resource, name].record_sample(began, finished, markers.get(resource, ()))
            self._sampled_at = time.monotonic()

    def _read_markers(self, machine: Machine) -> dict[ExclusiveResource, Collection[Hashable]]:
        markers: dict[ExclusiveResource, Collection[Hashable]] = {}
        for disk in (resource for resource in self._resources if isinstance(resource, Disk)):
            if disk.device in machine.devices:
                markers[disk] = file_system_markers(machine.devices[disk.device])
        programs = [resource for resource in self._resources if isinstance(resource, Program)]
        if programs:
            tracker = self._processes.get(machine.name)
            if tracker is None or tracker.init != machine.init:
                tracker = self._processes[machine.name] = ProcessTracker(machine.init)
            markers |= tracker.running(programs)
        return markers


def merge_intervals(intervals: Iterable[Hold]) -> list[Hold]:
    """The times in which at least one of these lasted, in order and apart."""
    merged: list[Hold] = []
    for hold in sorted(intervals, key=lambda h: h.start):
        if merged and hold.start <= merged[-1].end:
            merged[-1] = Hold(merged[-1].start, max(merged[-1].end, hold.end))
        else:
            merged.append(hold)
    return merged


def exclude_unguarded(held: Iterable[Hold], fault_times: Iterable[float]) -> list[Hold]:
    """Without the times after the machine's guard was killed or frozen: nobody promises that what runs then ends."""
    parts = list(held)
    for fault_time in fault_times:
        pairs = [
            (Hold(h.start, min(h.end, fault_time)), Hold(max(h.start, fault_time + GUARD_RECOVERY_SECONDS), h.end))
            for h in parts
        ]
        parts = [part for pair in pairs for part in pair if part.start < part.end]
    return parts
