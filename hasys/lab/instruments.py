"""Handles for the running probes and address watchers of a lab, with access to their recordings."""

import os
import sys
import time
from collections import defaultdict
from collections.abc import Sequence

from hasys.lab.machine import Machine
from hasys.lab.records import Question, read
from hasys.lab.shell import LabError, until
from hasys.lab.verdict import Outage, Overlap, outage, overlaps, pauses
from hasys.linux import syscalls

_LOOKBACK_SECONDS = 10.0
"""How far before a time window to search for the last preceding response."""
_MAX_GAP_SECONDS = 0.010
"""Pauses of the watcher that are longer than this are reported as gaps in the recording."""


class Instrument:
    """A process that records requests and responses. The lab starts it, and its recording can be read at any time."""

    def __init__(self, machine: Machine, module: str, argv: Sequence[str]) -> None:
        self._name = module
        self._fd = syscalls.memfd_create(module)
        self._process = machine.spawn(sys.executable, "-m", module, str(self._fd), *argv, pass_fds=(self._fd,))

    def questions(self, since: float = 0.0) -> list[Question]:
        """Return the requests sent from the time ``since`` onward. Raises :class:`LabError` if the process has died."""
        code = self._process.poll()
        if code is not None:
            raise LabError(f"{self._name} exited with status {code}")
        return read(self._fd, since)

    def wait_answer(self, timeout: float, since: float | None = None) -> None:
        """Wait for a response to a request that was sent after ``since`` (default: now)."""
        since = time.monotonic() if since is None else since
        until(
            lambda: any(q.received for q in self.questions(since)),
            timeout,
            "a response to the client",
        )

    def outage(self, start: float, end: float | None = None) -> Outage:
        """Return the client's outage between ``start`` and ``end`` (default: now); see :mod:`hasys.lab.verdict`."""
        end = time.monotonic() if end is None else end  # before reading, which takes time
        return outage(self.questions(start - _LOOKBACK_SECONDS), start, end)

    def close(self) -> None:
        """Release the recording. The process ends with its machine."""
        os.close(self._fd)


class Probe(Instrument):
    """Measures one address (mode ``icmp``) or web server (mode ``http``) from the client."""

    def __init__(self, client: Machine, mode: str, target: str, period: float) -> None:
        super().__init__(client, "hasys.lab.probe", [mode, target, "--period", str(period)])


class Watch(Instrument):
    """Records which machines hold which addresses over time."""

    def __init__(self, observer: Machine, addresses: Sequence[str], machines: Sequence[Machine]) -> None:
        argv = ["eth0", observer.address(), observer.address6()]
        for address in addresses:
            argv += ["--address", address]
        for machine in machines:
            argv += ["--machine", machine.mac()]
        super().__init__(observer, "hasys.lab.watch", argv)
        self._addresses = list(addresses)
        self._machines = [m.name for m in machines]

    def asked(self, address: str, since: float = 0.0) -> dict[str, list[Question]]:
        """Return the requests for one address, by machine."""
        return self._by_machine(address, self.questions(since))

    def _by_machine(self, address: str, questions: Sequence[Question]) -> dict[str, list[Question]]:
        address_index = self._addresses.index(address)
        by_machine: dict[str, list[Question]] = defaultdict(list)
        for q in questions:
            if q.target >> 8 == address_index:
                by_machine[self._machines[q.target & 255]].append(q)
        return dict(by_machine)

    def holders(self, address: str) -> list[str]:
        """Return the machines that answered a request for ``address`` sent in the last 50 ms."""
        recent = self.asked(address, since=time.monotonic() - 0.05)
        return sorted(name for name, requests in recent.items() if any(q.received for q in requests))

    def last_answer(self, address: str, machine: str, since: float = 0.0) -> float | None:
        """Return the time of the machine's last response for ``address``, or None if there is none from ``since``
        onward.
        """
        times = [q.received for q in self.asked(address, since).get(machine, []) if q.received is not None]
        return max(times, default=None)

    def overlaps(self, since: float = 0.0) -> list[Overlap]:
        """Return every interval in which two machines held the same address."""
        questions = self.questions(since)
        return [o for a in self._addresses for o in overlaps(self._by_machine(a, questions))]

    def assert_never_two(self, since: float = 0.0) -> None:
        """Raise :class:`AssertionError`, with the machines and durations, if two machines ever held the same
        address.
        """
        conflicts = self.overlaps(since)
        if conflicts:
            raise AssertionError(
                "two machines held the address at the same time: " + "; ".join(map(str, conflicts[:5]))
            )

    def dark(self, since: float = 0.0) -> list[tuple[float, float]]:
        """Return the intervals of more than 10 ms in which the watcher itself sent no requests."""
        return pauses(self.questions(since), _MAX_GAP_SECONDS)
