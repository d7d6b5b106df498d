"""Continuously sample which machines use each disk and program of a group, to prove that two never do at once.

The sampler is a thread of the lab's process. It runs at normal priority, so the address probes take precedence. It
needs about 1% of a CPU, because it reads only new processes and those that belong to a group.
"""

import threading
import time
from collections import defaultdict
from collections.abc import Collection, Hashable, Iterable, Mapping
from dataclasses import dataclass, field

from hasys.lab.machine import Machine
from hasys.lab.shell import until
from hasys.lab.verdict import Hold, Overlap, together
from tests.support.lab.exclusive_resources import Disk, ExclusiveResource, ProcessTracker, Program, file_system_markers

SAMPLE_SECONDS = 0.025
"""The pause between two samples."""
GUARD_RECOVERY_SECONDS = 30.0
"""The time after which a killed or frozen guard is back and has fenced everything that it must."""


@dataclass
class UsageHistory:
    """The usage of one resource on one machine: the interval in which each marker (a process or a mount) existed."""

    ended: list[Hold] = field(default_factory=list)
    current: dict[Hashable, Hold] = field(default_factory=dict)

    def record_sample(self, began: float, finished: float, markers: Collection[Hashable]) -> None:
        """Record that exactly these markers existed at some instant between ``began`` and ``finished``."""
        # This comes first because another thread may be reading.
        self.ended += [hold for marker, hold in self.current.items() if marker not in markers]
        previous = self.current
        self.current = {
            s: Hold(previous[s].start, began) if s in previous else Hold(finished, finished) for s in markers
        }

    def holds(self) -> list[Hold]:
        """Return the intervals in which the machine used the resource."""
        return merge_intervals([*self.current.values(), *self.ended])


class HolderMonitor:
    """Samples the machines from the first call of :meth:`track` until :meth:`close`.

    The samples can still be checked after the monitor is closed.
    """

    running: list[HolderMonitor] = []  # noqa: RUF012  # Shared by the whole process.
    """The monitors that track a resource. A fixture checks them after each test, and removes the closed ones."""

    def __init__(self, machines: Mapping[str, Machine]) -> None:
        self.bystanders: Collection[str] = ()
        """The machines that run no agent and therefore need no samples."""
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
        """Add resources to the tracked set, and start sampling if necessary."""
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
        """Return every interval in which two machines used the same resource although both had a working guard."""
        overlaps = []
        for resource in self._resources:
            held = {
                name: exclude_unguarded(self._histories[resource, name].holds(), tuple(machine.struck))
                for name, machine in self._machines.items()
            }
            overlaps += [(resource, overlap) for overlap in together(held) if overlap.end > since]
        return overlaps

    def assert_never_two(self, since: float = 0.0) -> None:
        """Raise :class:`AssertionError` if two nodes used a resource at once, with the resource, nodes and duration."""
        self.wait_for_sample(since)
        overlaps = self.overlaps(since)
        if overlaps:
            raise AssertionError(
                "on two nodes at once: " + "; ".join(f"{resource}: {o}" for resource, o in overlaps[:5])
            )

    def wait_for_sample(self, since: float) -> None:
        """Wait until a sample has been taken after ``since``."""
        until(lambda: self.closed or self._sampled_at > since, 10, "a look at the disks and programs")

    def _sample_loop(self) -> None:
        while not self._stop.wait(SAMPLE_SECONDS):
            for name, machine in list(self._machines.items()):
                if name in self.bystanders:
                    continue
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
    """Return the union of the intervals, sorted and without overlaps."""
    merged: list[Hold] = []
    for hold in sorted(intervals, key=lambda h: h.start):
        if merged and hold.start <= merged[-1].end:
            merged[-1] = Hold(merged[-1].start, max(merged[-1].end, hold.end))
        else:
            merged.append(hold)
    return merged


def exclude_unguarded(held: Iterable[Hold], fault_times: Iterable[float]) -> list[Hold]:
    """Remove the periods after the machine's guard was killed or frozen, in which fencing is not guaranteed."""
    parts = list(held)
    for fault_time in fault_times:
        pairs = [
            (Hold(h.start, min(h.end, fault_time)), Hold(max(h.start, fault_time + GUARD_RECOVERY_SECONDS), h.end))
            for h in parts
        ]
        parts = [part for pair in pairs for part in pair if part.start < part.end]
    return parts
